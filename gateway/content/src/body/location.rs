//! Names the place of a value in a document, for a refusal. It quotes no content.

use gateway_protocol::json_index::JsonIndex;

/// Returns the top-level field and item at an offset, such as `messages[3]`, or the line of JSON Lines.
pub(super) fn describe(document: &[u8], offset: usize) -> Option<String> {
    let Ok(index) = JsonIndex::new(document) else {
        let line = memchr::memchr_iter(b'\n', &document[..offset]).count() + 1;
        return Some(format!("line {line}"));
    };
    let mut fields = index.root(document)?.fields();
    let (name, value) = fields.find(|(_, value)| value.range().contains(&offset))?;
    // A client may invent a field, and its name may be sensitive.
    let name = name.string().ok().filter(|name| {
        name.len() <= 24
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
    })?;
    Some(
        match value
            .items()
            .position(|item| item.range().contains(&offset))
        {
            Some(position) => format!("{name}[{position}]"),
            None => name.into_owned(),
        },
    )
}
