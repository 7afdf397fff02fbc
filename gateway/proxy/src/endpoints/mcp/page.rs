//! Pages of a merged list.
//!
//! A cursor is the last name of the page before, so any node can go on, also after a change.

use std::collections::BTreeMap;

/// Most entries of a page.
const PAGE: usize = 500;

/// Entries by the names that clients use. Of two with the same name, the first one counts.
#[derive(Debug)]
pub(super) struct MergedList<T>(BTreeMap<String, T>);

impl<T> MergedList<T> {
    pub(super) fn new() -> Self {
        MergedList(BTreeMap::new())
    }

    pub(super) fn add(&mut self, name: String, entry: T) {
        self.0.entry(name).or_insert(entry);
    }

    /// All entries, in the order of their names.
    pub(super) fn into_values(self) -> Vec<T> {
        self.0.into_values().collect()
    }

    /// Returns the entries after `cursor`, and the next cursor if there are more.
    pub(super) fn page(self, cursor: Option<String>) -> (Vec<T>, Option<String>) {
        let is_earlier = |name: &String| cursor.as_ref().is_some_and(|cursor| name <= cursor);
        let mut rest = self.0.into_iter().skip_while(|(name, _)| is_earlier(name));
        let (mut names, entries): (Vec<String>, Vec<T>) = rest.by_ref().take(PAGE).unzip();
        let next = rest.next().and_then(|_| names.pop());
        (entries, next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_every_entry_once() {
        for count in [0, 1, PAGE, PAGE + 1, 2 * PAGE + 7] {
            let list = || {
                let mut list = MergedList::new();
                for number in (0..count).rev() {
                    list.add(format!("{number:05}"), number);
                    list.add(format!("{number:05}"), usize::MAX);
                }
                list
            };
            let (mut all, mut next) = list().page(None);
            while let Some(cursor) = next {
                let (page, after) = list().page(Some(cursor));
                assert!(!page.is_empty());
                all.extend(page);
                next = after;
            }
            assert_eq!(all, (0..count).collect::<Vec<_>>());
        }
        let (page, next) = MergedList::<()>::new().page(Some("x".into()));
        assert!(page.is_empty() && next.is_none());
    }
}
