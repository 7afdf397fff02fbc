//! Citations as the `annotations` of chat completions and of the Responses API.

use serde_json::{Value, json};

use crate::conversation::{CITATIONS_MAX, Citation, Source};
use crate::json_view::Json;

/// Reads one annotation or a list. Passages count from the start of the annotated text.
pub(super) fn read(annotations: Json<'_>) -> impl Iterator<Item = Citation> {
    annotations
        .one_or_many()
        .take(CITATIONS_MAX)
        .filter_map(|annotation| {
            let nested = Some(annotation.at("url_citation")).filter(|it| it.is_set());
            let fields = nested.unwrap_or(annotation);
            let [start, end, point] = fields
                .pick(["start_index", "end_index", "index"])
                .map(Json::index);
            let end = end.or(point).unwrap_or(0);
            Some(Source::read(fields)?.cited_for(start.unwrap_or(end)..end))
        })
}

/// `None` for a document, which chat completions cannot cite.
pub(super) fn for_chat(citation: &Citation) -> Option<Value> {
    Some(json!({"type": "url_citation", "url_citation": url_citation(citation)?}))
}

pub(super) fn for_responses(citation: &Citation) -> Value {
    let Some(mut fields) = url_citation(citation) else {
        return json!({
            "type": "file_citation",
            "file_id": citation.source.file_id.as_deref().unwrap_or_default(),
            "filename": citation.source.title,
            "index": citation.span.end,
        });
    };
    fields["type"] = "url_citation".into();
    fields
}

fn url_citation(Citation { source, span }: &Citation) -> Option<Value> {
    let url = source.url.as_ref()?;
    Some(
        json!({"url": url, "title": source.title, "start_index": span.start, "end_index": span.end}),
    )
}
