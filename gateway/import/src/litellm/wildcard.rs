//! Entries of `model_list` whose names have a `*`: `openai/*`.
//!
//! They become patterns in `models` of a provider, which serves what the price list has.

use super::LiteLlmImport;
use super::entry::{LeftOut, ModelListEntry, Target};
use crate::names::{INVALID_MODEL, is_model};

/// A pattern that clients use, and the provider that serves it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wildcard<'a> {
    /// As clients write it: `openai/*`, `claude-*` or `*`.
    pub(super) public: &'a str,
    pub(super) provider: usize,
}

impl<'a> LiteLlmImport<'a> {
    /// Adds the pattern of an entry to its provider.
    pub(super) fn wildcard(
        &mut self,
        entry: &ModelListEntry<'a>,
        target: &Target<'a>,
    ) -> Result<(), LeftOut<'a>> {
        let pattern = target.upstream.as_str();
        if !is_model(&pattern.replace('*', "x")) {
            return Err((entry.node, INVALID_MODEL.to_owned()));
        }
        let Some(prefix) = prefix(entry.name, pattern) else {
            let why = "Tyr cannot give other names to models of a pattern; add an entry for each";
            return Err((entry.node, why.to_owned()));
        };
        let source = (!prefix.is_empty()).then_some(prefix);
        let pattern = match target.vendor.kind() {
            // The other models of Vertex AI have other endpoints.
            "gemini" if pattern == "*" => {
                let why =
                    "Tyr serves the Gemini models of this entry; add an entry for each other one";
                self.notes.at(&entry.node.at, why);
                "gemini-*"
            }
            _ => pattern,
        };
        let is_elsewhere = target
            .vendor
            .base_url
            .is_some_and(|url| url.starts_with("https://") && url != target.url);
        if is_elsewhere {
            let why = format!(
                "at this address, the pattern serves at most the models that the price list has for `{}`, at \
                 their prices; add an entry for each other one",
                target.source
            );
            self.notes.at(&entry.node.at, why);
        }
        let provider = self.place(entry, target, source);
        let key = self.credential(entry, target, provider);
        let plan = &mut self.plan.providers[provider];
        plan.keys[key].models = None;
        if !plan.models.iter().any(|known| known == pattern) {
            plan.models.push(pattern.to_owned());
        }
        self.wildcards.push(Wildcard {
            public: entry.name,
            provider,
        });
        if let Some(info) = entry.info {
            info.mark_read(&["id"]);
        }
        self.limits(entry, provider, None);
        Ok(())
    }

    /// Returns the full name of a model that only a pattern serves.
    pub(super) fn by_wildcard(&self, name: &str) -> Option<String> {
        let covers = |wildcard: &&Wildcard<'_>| {
            let (start, end) = wildcard.public.split_once('*').unwrap_or_default();
            name.len() >= start.len() + end.len() && name.starts_with(start) && name.ends_with(end)
        };
        let mut all = self.wildcards.iter();
        let found = all.find(covers)?;
        let provider = &self.plan.providers[found.provider].name;
        let own = name.strip_prefix(provider.as_str());
        Some(if own.is_some_and(|rest| rest.starts_with('/')) {
            name.to_owned()
        } else {
            format!("{provider}/{name}")
        })
    }
}

/// Returns the provider in a client's pattern, or an empty text if it has only the name of
/// the model. `None` if clients use other names than the provider.
fn prefix<'n>(public: &'n str, pattern: &str) -> Option<&'n str> {
    if public == "*" || public == pattern {
        return Some("");
    }
    let prefix = public.strip_suffix(pattern)?.strip_suffix('/')?;
    (!prefix.is_empty() && !prefix.contains(['/', '*'])).then_some(prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_keep_their_names() {
        for (public, pattern, expected) in [
            ("openai/*", "*", Some("openai")),
            ("my-openai/*", "*", Some("my-openai")),
            ("*", "*", Some("")),
            ("claude-*", "claude-*", Some("")),
            ("anthropic/claude-*", "claude-*", Some("anthropic")),
            ("gpt-*", "*", None),
            ("a/b/*", "*", None),
            ("chat", "*", None),
        ] {
            assert_eq!(prefix(public, pattern), expected, "{public} {pattern}");
        }
    }
}
