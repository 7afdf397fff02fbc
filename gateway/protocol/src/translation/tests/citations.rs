//! Citations between every pair of protocols. The text is "Grüß. Süß.", and its second word is cited.

use ApiOperation::{ChatCompletions, Converse, GenerateContent, Messages, Responses};
use proptest::prelude::*;
use serde_json::json;

use super::*;

const URL: &str = "https://example.com/a";

fn chat(text: &str, start: usize, end: usize) -> Value {
    let citation = json!({"url": URL, "title": "T", "start_index": start, "end_index": end});
    let annotations = json!([{"type": "url_citation", "url_citation": citation}]);
    json!({"choices": [{"message": {"content": text, "annotations": annotations}}]})
}

fn gemini() -> Value {
    let segment = json!({"startIndex": 8, "endIndex": 14, "text": "Süß."});
    let metadata = json!({
        "groundingChunks": [{"web": {"uri": URL, "title": "T"}}],
        "groundingSupports": [{"segment": segment, "groundingChunkIndices": [0]}],
    });
    let content = json!({"parts": [{"text": "Grüß. Süß."}]});
    json!({"candidates": [{"content": content, "groundingMetadata": metadata, "finishReason": "STOP"}]})
}

fn samples() -> Vec<(ApiOperation, Value)> {
    let chat = chat("Grüß. Süß.", 6, 10);
    let chunks =
        json!([{"choices": [{"delta": chat["choices"][0]["message"], "finish_reason": "stop"}]}]);
    let annotation = json!({"url": URL, "title": "T", "start_index": 0, "end_index": 4});
    let parts = json!([{"text": "Grüß. "}, {"text": "Süß.", "annotations": [annotation]}]);
    let items = json!([
        {"type": "response.output_text.delta", "content_index": 0, "delta": "Grüß. "},
        {"type": "response.output_text.delta", "content_index": 1, "delta": "Süß."},
        {"type": "response.output_text.annotation.added", "annotation": annotation},
        {"type": "response.completed", "response": {}},
    ]);
    let page = json!({"type": "web_search_result_location", "url": URL, "title": "T"});
    let first = json!({"type": "text", "text": "Grüß. "});
    let blocks = json!([first, {"type": "text", "text": "Süß.", "citations": [page]}]);
    let deltas = json!([
        {"type": "message_start", "message": {"content": [first]}},
        {"type": "content_block_start", "content_block": {"type": "text"}},
        {"type": "content_block_delta", "delta": {"citation": page}},
        {"type": "content_block_delta", "delta": {"text": "Süß."}},
        {"type": "message_stop"},
    ]);
    let web = json!({"title": "T", "location": {"web": {"url": URL}}});
    let quoted = json!({"citationsContent": {"content": [{"text": "Süß."}], "citations": [web]}});
    let output = json!({"message": {"content": [{"text": "Grüß. "}, quoted]}});
    let frames = json!([
        {"event": "messageStart"},
        {"event": "contentBlockDelta", "contentBlockIndex": 0, "delta": {"text": "Grüß. "}},
        {"event": "contentBlockStop"},
        {"event": "contentBlockDelta", "contentBlockIndex": 1, "delta": {"citation": web}},
        {"event": "contentBlockDelta", "contentBlockIndex": 1, "delta": {"text": "Süß."}},
        {"event": "messageStop", "stopReason": "end_turn"},
    ]);
    vec![
        (ChatCompletions, chat),
        (ChatCompletions, chunks),
        (
            Responses,
            json!({"output": [{"type": "message", "content": parts}]}),
        ),
        (Responses, items),
        (Messages, json!({"content": blocks})),
        (Messages, deltas),
        (GenerateContent, gemini()),
        (GenerateContent, json!([gemini()])),
        (
            Converse,
            json!({"output": output, "stopReason": "end_turn"}),
        ),
        (Converse, frames),
    ]
}

#[test]
fn every_client_gets_the_source_and_the_passage() {
    for (from, sent) in samples() {
        for to in CALLERS {
            let response = received(&between(from, to), &sent);
            assert_eq!(calls_and_text(&response).concat(), "Grüß. Süß.");
            let [citation] = &response.citations[..] else {
                panic!("{to:?} of {sent}: {response:?}");
            };
            assert_eq!(citation.source.url.as_deref(), Some(URL));
            assert_eq!(citation.source.title, "T");
            let is_whole_block = to == Messages && response.parts.len() == 1;
            let start = if is_whole_block { 0 } else { 6 };
            assert_eq!(citation.span, start..10, "{to:?} of {sent}");
        }
    }
}

#[test]
fn openai_counts_characters_and_gemini_bytes() {
    let (chat, gemini) = (chat("Grüß. Süß.", 6, 10), gemini());
    let written = |from, to, sent: &Value| {
        sent_to_client(&between(from, to), sent)
            .parse::<Value>()
            .unwrap()
    };
    let at = "/choices/0/message/annotations";
    assert_eq!(
        written(GenerateContent, ChatCompletions, &gemini).pointer(at),
        chat.pointer(at)
    );
    let at = "/candidates/0/groundingMetadata";
    assert_eq!(
        written(ChatCompletions, GenerateContent, &chat).pointer(at),
        gemini.pointer(at)
    );
}

#[test]
fn a_repeated_list_of_sources_arrives_once_even_after_a_call() {
    let chunk = |delta: Value| {
        json!({
            "citations": [URL, "https://b.example"],
            "search_results": [{"url": URL, "title": "T"}],
            "choices": [{"delta": delta, "finish_reason": "stop"}],
        })
    };
    let call = json!({"tool_calls": [{"function": {"name": "f"}}]});
    let sent = json!([chunk(json!({"content": "a[1][2]"})), chunk(call)]);
    for to in CALLERS {
        let citations = received(&between(ChatCompletions, to), &sent).citations;
        let titles: Vec<_> = citations.iter().map(|it| &*it.source.title).collect();
        assert_eq!(titles, ["T", ""], "{to:?}");
    }
}

#[test]
fn documents_are_cited_where_the_protocol_has_them() {
    let file = json!({"type": "file_citation", "file_id": "f", "filename": "a.pdf", "index": 1});
    let parts = json!([{"text": "a", "annotations": [file]}]);
    let sent = json!({"output": [{"type": "message", "content": parts}]});
    for to in CALLERS {
        let citation = received(&between(Responses, to), &sent).citations.pop();
        let title = citation.map(|it| it.source.title);
        assert_eq!(title.as_deref(), (to != ChatCompletions).then_some("a.pdf"));
    }
}

#[test]
fn passages_follow_the_text_that_filters_leave() {
    let mut translation = between(ChatCompletions, Responses);
    translation.caller.wants_json = true;
    translation.stop = StopFilter::take_from(&mut vec!["END".to_owned()], 0, |_| true);
    for (sent, expected) in [
        (chat("```json\n[12]\n```", 9, 11), Some(1..3)),
        (chat("abENDcd", 1, 7), Some(1..2)),
        (chat("abENDcd", 5, 7), None),
        (chat("abEN", 1, 4), Some(1..4)),
    ] {
        let citation = received(&translation, &sent).citations.pop();
        assert_eq!(citation.map(|it| it.span), expected, "{sent}");
    }
}

#[test]
fn anthropic_gets_back_only_its_own_citations() {
    let written = sent_to_client(&between(ChatCompletions, Messages), &chat("a", 0, 1));
    let foreign = written.parse::<Value>().unwrap()["content"][0].take();
    let own = json!({"type": "text", "text": "b", "citations": [{"encrypted_index": "Ep"}]});
    let request =
        |block: &Value| json!({"messages": [{"content": "hi"}, {"content": [block, own]}]});
    let cleaned =
        |block: &Value| without_foreign_citations(Messages, request(block).to_string().as_bytes());
    let expected = request(&json!({"type": "text", "text": "a"}));
    assert_eq!(
        cleaned(&foreign).unwrap().parse::<Value>().unwrap(),
        expected
    );
    assert_eq!(cleaned(&own), None);
}

proptest! {
    #[test]
    fn any_offsets_give_a_passage_inside_the_text(
        text in "[aü🦊]{1,6}",
        start in 0..9_usize,
        end in prop_oneof![0..9_usize, Just(usize::MAX)],
    ) {
        let last = end.min(text.chars().count());
        for to in [ChatCompletions, Responses, GenerateContent] {
            let response = received(&between(ChatCompletions, to), &chat(&text, start, end));
            prop_assert_eq!(&response.citations[0].span, &(start.min(last)..last));
        }
    }
}
