//! The pages of lists.

use crate::response::ApiError;

const DEFAULT_SIZE: usize = 100;
const MAX_SIZE: usize = 1_000;

/// Returns the size of a page. A limit out of range is an error; it is not adjusted silently.
pub(crate) fn page_size(limit: Option<usize>) -> Result<usize, ApiError> {
    match limit.unwrap_or(DEFAULT_SIZE) {
        size @ 1..=MAX_SIZE => Ok(size),
        _ => Err(ApiError::invalid(format!(
            "limit must be between 1 and {MAX_SIZE}"
        ))),
    }
}

/// Returns the first `size` items, and the cursor of the last one if more follow.
pub(crate) fn take_page<T, C>(
    items: impl IntoIterator<Item = T>,
    size: usize,
    cursor_of: impl FnOnce(&T) -> C,
) -> (Vec<T>, Option<C>) {
    let mut items = items.into_iter();
    let page: Vec<T> = items.by_ref().take(size).collect();
    let next = items.next().and(page.last()).map(cursor_of);
    (page, next)
}
