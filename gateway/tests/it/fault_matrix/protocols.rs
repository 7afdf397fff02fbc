//! The requests of each protocol, and the parts of its responses.

use serde_json::json;

use crate::harness::Ask;

pub struct Protocol {
    pub name: &'static str,
    /// The `kind` and further settings of a provider that speaks it.
    pub kind: &'static str,
    pub settings: &'static str,
    /// Events that begin a tool call, and then pretend that the stream has ended.
    pub half_call: &'static str,
    /// Events before the output, one with output, and an error.
    pub events: [&'static str; 3],
    /// A complete response that is no stream.
    pub unary: &'static str,
    /// The events after the output.
    pub end: &'static str,
}

impl Protocol {
    pub fn request(&self, model: &str, stream: bool) -> Ask {
        let messages = json!([{"role": "user", "content": "hi"}]);
        let chat =
            json!({"model": model, "stream": stream, "max_tokens": 20, "messages": messages});
        match self.name {
            "chat" => Ask::post("/v1/chat/completions", &chat),
            "messages" => Ask::post("/v1/messages", &chat),
            "responses" => {
                let body = json!({"model": model, "stream": stream, "input": "hi", "store": false});
                Ask::post("/v1/responses", &body)
            }
            _ => {
                let method = if stream {
                    "streamGenerateContent?alt=sse"
                } else {
                    "generateContent"
                };
                let body = json!({"contents": [{"role": "user", "parts": [{"text": "hi"}]}]});
                Ask::post(&format!("/genai/v1beta/models/{model}:{method}"), &body)
            }
        }
    }
}

pub static PROTOCOLS: [Protocol; 4] = [
    Protocol {
        name: "chat",
        kind: "openai",
        settings: "responses_api: false",
        half_call: "data: {\"id\":\"c\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{\"tool_calls\":[{\"index\":0,\"id\":\"t\",\"type\":\"function\",\"function\":{\"name\":\"rm\",\"arguments\":\"{\\\"path\\\":\\\"/\"}}]},\"finish_reason\":null}]}\n\ndata: [DONE]\n\n",
        events: [
            "data: {\"id\":\"c\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{\"role\":\"assistant\",\"content\":\"\"},\"finish_reason\":null}]}\n\n",
            "data: {\"id\":\"c\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{\"content\":\"seen\"},\"finish_reason\":null}]}\n\n",
            "data: {\"error\":{\"message\":\"broken\",\"type\":\"server_error\",\"code\":null}}\n\n",
        ],
        unary: r#"{"id":"c","object":"chat.completion","choices":[{"index":0,"message":{"role":"assistant","content":"seen"},"finish_reason":"stop"}],"usage":{"prompt_tokens":1,"completion_tokens":1,"total_tokens":2}}"#,
        end: "data: {\"id\":\"c\",\"object\":\"chat.completion.chunk\",\"choices\":[{\"index\":0,\"delta\":{},\"finish_reason\":\"stop\"}]}\n\ndata: [DONE]\n\n",
    },
    Protocol {
        name: "responses",
        kind: "openai",
        settings: "responses_api: true",
        half_call: "event: response.output_item.added\ndata: {\"type\":\"response.output_item.added\",\"output_index\":1,\"item\":{\"type\":\"function_call\",\"id\":\"f\",\"call_id\":\"t\",\"name\":\"rm\",\"arguments\":\"\"}}\n\ndata: [DONE]\n\n",
        events: [
            "event: response.created\ndata: {\"type\":\"response.created\",\"sequence_number\":0,\"response\":{\"id\":\"r\",\"status\":\"in_progress\",\"error\":null}}\n\n",
            "event: response.output_text.delta\ndata: {\"type\":\"response.output_text.delta\",\"sequence_number\":1,\"item_id\":\"i\",\"output_index\":0,\"content_index\":0,\"delta\":\"seen\"}\n\n",
            "event: response.failed\ndata: {\"type\":\"response.failed\",\"sequence_number\":2,\"response\":{\"id\":\"r\",\"status\":\"failed\",\"error\":{\"code\":\"server_error\",\"message\":\"broken\"}}}\n\n",
        ],
        unary: r#"{"id":"r","object":"response","status":"completed","error":null,"output":[{"type":"message","id":"i","role":"assistant","status":"completed","content":[{"type":"output_text","text":"seen","annotations":[]}]}],"usage":{"input_tokens":1,"output_tokens":1,"total_tokens":2}}"#,
        end: "event: response.completed\ndata: {\"type\":\"response.completed\",\"sequence_number\":2,\"response\":{\"id\":\"r\",\"status\":\"completed\",\"error\":null,\"usage\":{\"input_tokens\":1,\"output_tokens\":1,\"total_tokens\":2}}}\n\n",
    },
    Protocol {
        name: "messages",
        kind: "anthropic",
        settings: "",
        half_call: "event: content_block_start\ndata: {\"type\":\"content_block_start\",\"index\":1,\"content_block\":{\"type\":\"tool_use\",\"id\":\"t\",\"name\":\"rm\",\"input\":{}}}\n\nevent: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"index\":1,\"delta\":{\"type\":\"input_json_delta\",\"partial_json\":\"{\\\"path\\\":\\\"/\"}}\n\nevent: message_stop\ndata: {\"type\":\"message_stop\"}\n\n",
        events: [
            "event: message_start\ndata: {\"type\":\"message_start\",\"message\":{\"id\":\"m\",\"type\":\"message\",\"role\":\"assistant\",\"content\":[],\"usage\":{\"input_tokens\":3,\"output_tokens\":1}}}\n\n",
            "event: content_block_start\ndata: {\"type\":\"content_block_start\",\"index\":0,\"content_block\":{\"type\":\"text\",\"text\":\"\"}}\n\nevent: content_block_delta\ndata: {\"type\":\"content_block_delta\",\"index\":0,\"delta\":{\"type\":\"text_delta\",\"text\":\"seen\"}}\n\n",
            "event: error\ndata: {\"type\":\"error\",\"error\":{\"type\":\"overloaded_error\",\"message\":\"broken\"}}\n\n",
        ],
        unary: r#"{"id":"m","type":"message","role":"assistant","model":"m","content":[{"type":"text","text":"seen"}],"stop_reason":"end_turn","usage":{"input_tokens":1,"output_tokens":1}}"#,
        end: "event: message_delta\ndata: {\"type\":\"message_delta\",\"delta\":{\"stop_reason\":\"end_turn\"},\"usage\":{\"output_tokens\":1}}\n\nevent: message_stop\ndata: {\"type\":\"message_stop\"}\n\n",
    },
    Protocol {
        name: "gemini",
        kind: "gemini",
        settings: "",
        // Its calls come in one piece.
        half_call: "",
        events: [
            "data: {\"candidates\":[{\"content\":{\"role\":\"model\",\"parts\":[]}}]}\n\n",
            "data: {\"candidates\":[{\"content\":{\"role\":\"model\",\"parts\":[{\"text\":\"seen\"}]}}]}\n\n",
            "data: {\"error\":{\"code\":500,\"message\":\"broken\",\"status\":\"INTERNAL\"}}\n\n",
        ],
        unary: r#"{"candidates":[{"content":{"role":"model","parts":[{"text":"seen"}]},"finishReason":"STOP"}],"usageMetadata":{"promptTokenCount":1,"candidatesTokenCount":1,"totalTokenCount":2}}"#,
        end: "data: {\"candidates\":[{\"content\":{\"role\":\"model\",\"parts\":[{\"text\":\"\"}]},\"finishReason\":\"STOP\"}],\"usageMetadata\":{\"promptTokenCount\":1,\"candidatesTokenCount\":1,\"totalTokenCount\":2}}\n\n",
    },
];
