//! Citations of other providers.
//!
//! Clients return them with the conversation, and Anthropic refuses those that it did not make. So
//! they have a mark, by which they are removed from requests.

use serde_json::{Value, json};

use crate::JsonObject;
use crate::conversation::Source;
use crate::json_view::Json;

const MARK: &str = "tyr.citation";

pub(super) fn write(source: &Source) -> Value {
    match &source.url {
        Some(url) => json!({
            "type": "web_search_result_location",
            "url": url,
            "title": source.title,
            "cited_text": source.excerpt,
            "encrypted_index": MARK,
        }),
        None => json!({
            "type": "char_location",
            "document_title": source.title,
            "cited_text": source.excerpt,
            "document_index": 0,
            "start_char_index": 0,
            "end_char_index": 0,
            "file_id": MARK,
        }),
    }
}

/// Returns the body of a request without marked citations; `None` if it has none.
pub(crate) fn without_foreign_citations(body: &[u8]) -> Option<String> {
    memchr::memmem::find(body, MARK.as_bytes())?;
    JsonObject::edited(std::str::from_utf8(body).ok()?, |request| {
        request.edit_items("messages", |messages| {
            for message in messages {
                message.edit_items("content", |blocks| {
                    blocks.iter_mut().for_each(remove_marked)
                });
            }
        });
    })
}

fn remove_marked(block: &mut JsonObject<'_>) {
    let citations = Json(block.value("citations").unwrap_or_default().as_bytes());
    let marks = citations
        .items()
        .flat_map(|it| it.pick(["encrypted_index", "file_id"]));
    if marks.map(Json::word).any(|mark| mark == MARK) {
        block.take("citations");
    }
}
