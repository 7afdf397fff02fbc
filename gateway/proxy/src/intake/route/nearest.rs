//! Suggests the path that was probably meant by one that does not exist: with the version twice, below an
//! unknown prefix, with a slash at its end, or misspelled.

/// Endings of the existing paths, and what each stands for below `/v1/`.
/// Whatever comes before the ending is ignored.
const ENDS: [(&[&str], &str); 25] = [
    (&["chat", "completions"], "chat/completions"),
    (&["chat"], "chat/completions"),
    (&["completions"], "completions"),
    (&["embeddings"], "embeddings"),
    (&["responses"], "responses"),
    (&["messages", "count_tokens"], "messages/count_tokens"),
    (&["count_tokens"], "messages/count_tokens"),
    (&["messages"], "messages"),
    (&["models"], "models"),
    (&["usage"], "usage"),
    (&["moderations"], "moderations"),
    (&["images", "generations"], "images/generations"),
    (&["images", "edits"], "images/edits"),
    (&["images", "variations"], "images/variations"),
    (&["audio", "speech"], "audio/speech"),
    (&["speech"], "audio/speech"),
    (&["audio", "transcriptions"], "audio/transcriptions"),
    (&["transcriptions"], "audio/transcriptions"),
    (&["audio", "translations"], "audio/translations"),
    (&["translations"], "audio/translations"),
    (&["rerank"], "rerank"),
    (&["files"], "files"),
    (&["messages", "batches"], "messages/batches"),
    (&["batches"], "batches"),
    (&["realtime"], "realtime"),
];

/// Longest segment that is compared, in bytes.
const SEGMENT_MAX: usize = 32;

/// Largest edit distance between a segment and the correct one.
const TYPOS_MAX: usize = 2;

/// The existing path that is most similar to `path`, which must not have a protocol's prefix.
pub(super) fn nearest(path: &str) -> Option<String> {
    let mut segments: Vec<&str> = path.rsplit('/').filter(|one| !one.is_empty()).collect();
    segments.truncate(2);
    segments.reverse();
    let distances = ENDS.iter().filter_map(|(end, name)| {
        let from = segments.len().checked_sub(end.len())?;
        let pairs = end.iter().zip(&segments[from..]);
        let apart: Option<Vec<usize>> = pairs.map(|(right, given)| typos(right, given)).collect();
        Some((apart?.iter().sum::<usize>(), end.len(), name))
    });
    // Of two equally similar endings, the longer one is more specific.
    match distances.min_by_key(|(apart, len, _)| (*apart, usize::MAX - len)) {
        Some((_, _, name)) => Some(format!("/v1/{name}")),
        None if segments.first() == Some(&"models") => Some("/v1/models/{id}".to_owned()),
        None => None,
    }
}

/// The edit distance from `right` to `given`; `None` if it is too large.
fn typos(right: &str, given: &str) -> Option<usize> {
    if given.len() > SEGMENT_MAX {
        return None;
    }
    let apart = strsim::levenshtein(right, &given.to_ascii_lowercase());
    (apart <= TYPOS_MAX && apart * 2 < right.len()).then_some(apart)
}
