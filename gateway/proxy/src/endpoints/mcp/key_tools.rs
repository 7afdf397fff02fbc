//! The tools of a virtual key for requests to models.

use std::iter::zip;

use futures_util::future::BoxFuture;
use gateway_mcp::CallOptions;
use gateway_mcp::endpoint::Backend;
use gateway_protocol::conversation::{
    Content, Media, MediaKind, MediaSource, Part, Tool, ToolCall, ToolKind, ToolResult,
};
use gateway_protocol::{ApiOperation, ClientProtocol};
use http::HeaderMap;
use policy::ChatTools;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CallToolResult, ContentBlock, JsonObject,
    ResourceContents,
};
use serde_json::Value;
use serde_json::value::to_raw_value;

use super::gateway_server::GatewayServer;
use crate::state::context::{CallContext, RequestContext};

/// The types of images that providers commonly accept.
const IMAGES: [&str; 5] = [
    "image/png",
    "image/jpeg",
    "image/jpg",
    "image/gif",
    "image/webp",
];

/// The tools of a caller.
pub(crate) trait ToolRunner: Send + Sync {
    /// Their names, descriptions and parameters.
    fn tools(&self) -> &[Tool];

    /// Most rounds with calls.
    fn max_rounds(&self) -> u32;

    /// Runs a call. What goes wrong is the result.
    fn call<'a>(&'a self, call: &'a ToolCall) -> BoxFuture<'a, ToolResult>;
}

/// The tools that Tyr adds to a request.
pub(crate) struct KeyTools {
    server: Box<GatewayServer>,
    options: ChatTools,
    tools: Vec<Tool>,
}

impl KeyTools {
    /// Returns the tools of the caller's key; `None` if its requests get none.
    pub(crate) async fn for_request(ctx: &RequestContext, headers: &HeaderMap) -> Option<Self> {
        let options = ctx.caller.as_ref()?.key.tools.as_ref()?.chat?;
        let call = CallContext {
            endpoint: ApiOperation::Mcp,
            protocol: ClientProtocol::OpenAi,
            ..ctx.call().ok()?
        };
        let server = Box::new(GatewayServer::new(call, headers.clone(), None));
        let tools = Box::pin(server.tools()).await.into_values();
        let tools: Vec<Tool> = tools.into_iter().map(tool).collect();
        (!tools.is_empty()).then_some(KeyTools {
            server,
            options,
            tools,
        })
    }
}

impl ToolRunner for KeyTools {
    fn tools(&self) -> &[Tool] {
        &self.tools
    }

    fn max_rounds(&self) -> u32 {
        self.options.max_rounds
    }

    fn call<'a>(&'a self, call: &'a ToolCall) -> BoxFuture<'a, ToolResult> {
        Box::pin(async {
            let (content, is_error) = match Box::pin(run(&self.server, call)).await {
                Ok(result) => (
                    parts(result.content, result.structured_content),
                    result.is_error == Some(true),
                ),
                Err(why) => (vec![Content::Text(why.into()).into()], true),
            };
            ToolResult {
                call_id: call.id.clone(),
                content,
                is_error,
            }
        })
    }
}

/// Returns the result, or the reason why there is none, which the model learns.
async fn run(server: &GatewayServer, call: &ToolCall) -> Result<CallToolResult, String> {
    let arguments = serde_json::from_slice::<JsonObject>(&gateway_protocol::to_unicode(
        call.arguments.as_bytes(),
    ));
    let arguments = arguments.map_err(|error| format!("invalid arguments: {error}"))?;
    let params = CallToolRequestParams::new(call.name.clone()).with_arguments(arguments);
    let server = server.as_new_request();
    let server = server.ok_or("the virtual key is not valid any more")?;
    match server.call_tool(params, CallOptions::default()).await {
        Ok(CallToolResponse::Complete(result)) => Ok(result),
        Ok(_) => Err("the tool asks for input, which this request cannot give".to_owned()),
        Err(error) => Err(error.message.into_owned()),
    }
}

fn tool(tool: rmcp::model::Tool) -> Tool {
    Tool {
        name: tool.name.into_owned(),
        description: tool.description.map(Into::into),
        kind: ToolKind::Function {
            parameters: to_raw_value(&tool.input_schema).ok(),
            strict: None,
        },
        cache: None,
    }
}

/// The result as the model gets it.
fn parts(content: Vec<ContentBlock>, structured: Option<Value>) -> Vec<Part> {
    let structured = structured.filter(|structured| !is_repeated(structured, &content));
    let structured = structured.map(|structured| Content::Text(structured.to_string().into()));
    let content = content.into_iter().map(part).chain(structured);
    content.map(Part::from).collect()
}

/// Servers should send a structured result as text too. Their SDKs wrap one that is no object in
/// `result`, and send a text for each item of a list.
fn is_repeated(structured: &Value, content: &[ContentBlock]) -> bool {
    let says = |block: &ContentBlock, value: &Value| {
        block.as_text().is_some_and(|it| {
            *value == it.text || it.text.parse::<Value>().is_ok_and(|read| read == *value)
        })
    };
    let has = |value| content.iter().any(|block| says(block, value));
    let has_each = |items: &Vec<Value>| {
        items.len() == content.len() && zip(content, items).all(|(block, item)| says(block, item))
    };
    let only_field = structured.as_object().filter(|fields| fields.len() == 1);
    let wrapped = only_field.and_then(|fields| fields.get("result"));
    has(structured) || wrapped.is_some_and(|it| has(it) || it.as_array().is_some_and(has_each))
}

fn part(block: ContentBlock) -> Content {
    match block {
        ContentBlock::Text(text) => Content::Text(text.text.into()),
        ContentBlock::Image(image) => binary(image.mime_type, image.data),
        ContentBlock::Audio(audio) => binary(audio.mime_type, audio.data),
        ContentBlock::Resource(it) => match it.resource {
            ResourceContents::TextResourceContents { text, .. } => Content::Text(text.into()),
            ResourceContents::BlobResourceContents {
                uri,
                mime_type,
                blob,
                ..
            } => binary(mime_type.unwrap_or(uri), blob),
            other => Content::Text(serde_json::to_string(&other).unwrap_or_default().into()),
        },
        ContentBlock::ResourceLink(link) => Content::Text(link.uri.into()),
        other => Content::Text(serde_json::to_string(&other).unwrap_or_default().into()),
    }
}

/// Returns an image, or else a note. A provider would refuse other media with the whole request,
/// after the tool has run, and would bill base64 as text.
fn binary(media_type: String, data: String) -> Content {
    if !IMAGES.contains(&&*media_type) {
        return Content::Text(format!("[{media_type}: cannot be shown]").into());
    }
    Content::Media(Media {
        kind: MediaKind::Image,
        source: MediaSource::Inline { media_type, data },
        name: None,
        detail: None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_model_gets_all_that_it_can_read_once() {
        let text = |text: &str| json!({"type": "text", "text": text});
        let media = |kind, media_type| json!({"type": kind, "mimeType": media_type, "data": ""});
        let rows = Some(json!({"rows": 2}));
        let list = Some(json!({"result": ["a", 2]}));
        for (content, structured, expected) in [
            (json!([]), &rows, &[r#"{"rows":2}"#][..]),
            (json!([text("two")]), &rows, &["two", r#"{"rows":2}"#]),
            (json!([text(r#"{"rows": 2}"#)]), &rows, &[r#"{"rows": 2}"#]),
            (json!([text("a")]), &Some(json!({"result": "a"})), &["a"]),
            (json!([text("a"), text("2")]), &list, &["a", "2"]),
            (
                json!([text("two")]),
                &list,
                &["two", r#"{"result":["a",2]}"#],
            ),
            (
                json!([media("image", "image/svg+xml"), media("audio", "audio/wav")]),
                &None,
                &[
                    "[image/svg+xml: cannot be shown]",
                    "[audio/wav: cannot be shown]",
                ],
            ),
        ] {
            let texts = expected.iter().map(|text| Content::Text((*text).into()));
            let expected: Vec<Part> = texts.map(Part::from).collect();
            let content = serde_json::from_value(content).unwrap();
            assert_eq!(parts(content, structured.clone()), expected);
        }
        let image = serde_json::from_value(media("image", "image/png")).unwrap();
        assert!(matches!(part(image), Content::Media(_)));
    }

    #[test]
    fn a_binary_resource_is_a_picture_or_a_note() {
        let read = |media_type: &str| {
            let resource = json!({"uri": "repo://a", "mimeType": media_type, "blob": "AAAA"});
            part(serde_json::from_value(json!({"type": "resource", "resource": resource})).unwrap())
        };
        assert!(matches!(read("image/png"), Content::Media(_)));
        let note = "[application/pdf: cannot be shown]".to_owned();
        assert_eq!(read("application/pdf"), Content::Text(note.into()));
    }
}
