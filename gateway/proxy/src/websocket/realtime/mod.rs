//! Realtime sessions: a WebSocket to the provider's own endpoint.
//!
//! A session is admitted and sent to a provider like a request (`open`), and stays in flight until
//! it ends. Its messages pass unmodified in both directions (`relay`). Each response is a request of
//! its own for limits, usage records and metrics (`responses`).

mod relay;
mod responses;
mod transcripts;

use bytes::Bytes;
use gateway_protocol::Endpoint;
use gateway_protocol::request::{BodyReader, OutputModality};
use http::header::{self, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_EXTENSIONS, SEC_WEBSOCKET_PROTOCOL};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use pingora::http::RequestHeader;
use pingora_core::protocols::http::ServerSession;
use relay::Relay;
use responses::Responses;

use super::handshake::{self, is_handshake};
use crate::admit::{self, AdmissionRequest};
use crate::attempt::{self, OutgoingRequest, UpstreamResponse};
use crate::auth::{CallerIdentity, KEY_PARAMETERS};
use crate::context::RequestContext;
use crate::error_reply::{ErrorReason, ErrorReply};
use crate::pipeline::invalid_body;
use crate::relay as http_relay;
use crate::request_error::RequestError;
use crate::rule_input::RuleInput;
use crate::translate::ParsedRequest;

/// The subprotocol of sessions.
const PROTOCOL: &str = "realtime";
/// Subprotocols that select an earlier version of the events.
const VERSION_PREFIX: &str = "openai-beta.";
/// The subprotocol with which web pages send a key, because they cannot set headers.
const KEY_PREFIX: &str = "openai-insecure-api-key.";

/// What a client asks for.
struct Handshake {
    model: String,
    /// The other parameters.
    query: Option<String>,
    /// For the provider.
    headers: HeaderMap,
    /// The subprotocol to confirm.
    protocol: Option<&'static str>,
}

/// Serves a session to its end.
pub(crate) async fn serve_session(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    caller: CallerIdentity,
) -> Result<(), RequestError> {
    let asked = Handshake::read(session.req_header())?;
    let answer = open(session, ctx, &caller, &asked).await?;
    match answer.parts.status {
        StatusCode::SWITCHING_PROTOCOLS => {}
        status if status.is_success() => return Err(not_a_socket(&answer).into()),
        // The provider's error.
        _ => return http_relay::relay(session, ctx, answer).await,
    }
    let (refused, active) = (not_a_socket(&answer), answer.active);
    let head = Response::from_parts(answer.parts, ());
    let provider = upgraded(head, &asked.headers).await.ok_or(refused)?;
    if let Some(account) = &mut ctx.account {
        account.begin_session(active);
    }
    let id = ctx.origin.request_id.clone();
    let client = handshake::accept(session, &id, asked.protocol).await?;
    let responses = Responses::new(ctx, caller, asked.headers);
    let mut responses = responses.ok_or(RequestError::Abort)?;
    let mut relay = Relay::new(client.stream, provider, &ctx.services).await;
    let ending = relay.run(&mut responses).await;
    // Before the connections are closed, so that the client can open another session at once.
    if let Some(account) = &mut ctx.account {
        account.settle(ending.end);
    }
    relay.close(ending).await;
    Ok(())
}

/// Admits the session and opens it at a provider.
async fn open(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    caller: &CallerIdentity,
    asked: &Handshake,
) -> Result<UpstreamResponse, RequestError> {
    let body = serde_json::json!({"model": asked.model, "stream": true}).to_string();
    let body = Bytes::from(body);
    let reader = BodyReader {
        endpoint: Endpoint::Realtime,
        named: None,
        form: None,
        max_depth: ctx.live.bounds.max_json_depth,
    };
    let mut facts = reader.facts(&body).map_err(invalid_body)?;
    // Sessions speak unless they are told not to.
    facts.answer = OutputModality::Audio;
    facts.has_media = true;
    facts.prompt_bytes = 0;
    let request = AdmissionRequest {
        endpoint: Endpoint::Realtime,
        body: &body,
        facts: &facts,
        input: RuleInput {
            headers: &asked.headers,
            query: asked.query.as_deref(),
        },
        holder: None,
    };
    let plan = admit::admit(session, ctx, caller.clone(), &request).await?;
    let outgoing = OutgoingRequest {
        endpoint: Endpoint::Realtime,
        body: &body,
        facts: &facts,
        client_headers: &asked.headers,
        query: asked.query.as_deref(),
        plan: &plan,
        held_at: None,
        parsed: ParsedRequest::new(&ctx.live.bounds),
    };
    attempt::send_with_failover(session, ctx, &outgoing).await
}

/// Returns the connection to the provider; `None` if it has not accepted the client's key.
async fn upgraded(head: Response<()>, client: &HeaderMap) -> Option<TokioIo<Upgraded>> {
    let expected = handshake::accepted(handshake::key(client).ok()?);
    let accepted = head.headers().get(SEC_WEBSOCKET_ACCEPT)?;
    if accepted.as_bytes() != expected.as_bytes() {
        return None;
    }
    hyper::upgrade::on(head).await.ok().map(TokioIo::new)
}

fn not_a_socket(answer: &UpstreamResponse) -> ErrorReply {
    let provider = &answer.upstream.config.name;
    let message = format!("provider '{provider}': it has not opened a WebSocket");
    ErrorReply::new(ErrorReason::UpstreamFailed, message)
}

/// Turns a request with the client's headers into a handshake.
pub(crate) fn make_handshake<B>(request: &mut Request<B>) {
    *request.method_mut() = Method::GET;
    let headers = request.headers_mut();
    headers.remove(header::CONTENT_TYPE);
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(header::UPGRADE, HeaderValue::from_static("websocket"));
}

/// Adds the header `authorization` if the key is in a subprotocol.
pub(crate) fn move_key(head: &mut RequestHeader) {
    let bearer = protocols(&head.headers)
        .find_map(|name| name.strip_prefix(KEY_PREFIX))
        .map(|key| format!("Bearer {key}"));
    if let Some(bearer) = bearer {
        // What came in a header is valid in another one.
        let _ = head.append_header(header::AUTHORIZATION, bearer);
    }
}

/// The subprotocols that a client offers.
fn protocols(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let lists = headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    let lists = lists.filter_map(|list| list.to_str().ok());
    lists.flat_map(|list| list.split(',')).map(str::trim)
}

impl Handshake {
    fn read(head: &RequestHeader) -> Result<Self, ErrorReply> {
        if !is_handshake(&head.method, &head.headers) {
            return Err(invalid(
                "this path is a WebSocket: send 'upgrade: websocket'",
                None,
            ));
        }
        handshake::key(&head.headers)?;
        let (model, query) = read_query(head.uri.query().unwrap_or_default())?;
        let offered = protocols(&head.headers);
        let passed = |name: &&str| *name == PROTOCOL || name.starts_with(VERSION_PREFIX);
        let offered: Vec<&str> = offered.filter(passed).collect();
        let mut headers = head.headers.clone();
        // The gateway has checked the page.
        headers.remove(header::ORIGIN);
        headers.remove(SEC_WEBSOCKET_EXTENSIONS);
        headers.remove(SEC_WEBSOCKET_PROTOCOL);
        if let Ok(passed) = HeaderValue::from_str(&offered.join(", "))
            && !offered.is_empty()
        {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, passed);
        }
        Ok(Handshake {
            model,
            query,
            headers,
            protocol: offered.contains(&PROTOCOL).then_some(PROTOCOL),
        })
    }
}

/// Returns the model and the other parameters.
fn read_query(query: &str) -> Result<(String, Option<String>), ErrorReply> {
    let mut models = Vec::new();
    let mut others = form_urlencoded::Serializer::new(String::new());
    for (name, value) in form_urlencoded::parse(query.as_bytes()) {
        match &*name.to_ascii_lowercase() {
            "model" => models.push(value.into_owned()),
            // Transcripts have no responses, and calls may belong to others.
            "intent" if value == "transcription" => {
                return Err(invalid(
                    "transcription sessions are not supported",
                    Some("intent"),
                ));
            }
            name if KEY_PARAMETERS.contains(&name) => {}
            "call_id" => return Err(invalid("calls are not supported", Some("call_id"))),
            _ => {
                others.append_pair(&name, &value);
            }
        }
    }
    // Azure may choose the model by it.
    let mut all = form_urlencoded::parse(query.as_bytes());
    let is_other = |value: &str| !models.iter().any(|model| model == value);
    if all.any(|(name, value)| name.eq_ignore_ascii_case("deployment") && is_other(&value)) {
        return Err(invalid(
            "`deployment` must be the same as `model`",
            Some("deployment"),
        ));
    }
    let others = Some(others.finish()).filter(|others| !others.is_empty());
    match <[String; 1]>::try_from(models) {
        Ok([model]) if !model.is_empty() => Ok((model, others)),
        _ => Err(invalid(
            "name one model: /v1/realtime?model=…",
            Some("model"),
        )),
    }
}

fn invalid(message: &str, param: Option<&str>) -> ErrorReply {
    ErrorReply::new(ErrorReason::InvalidRequest, message).param(param)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_query_names_one_model() {
        for (query, expected) in [
            ("model=a", Some(("a", None))),
            ("x=1&model=a%2Fb&y=%20", Some(("a/b", Some("x=1&y=+")))),
            ("model=a&api-key=k&Key=k", Some(("a", None))),
            ("model=", None),
            ("model=a&model=b", None),
            ("", None),
            ("model=a&intent=transcription", None),
            ("model=a&call_id=rtc_1", None),
            ("model=a&deployment=b", None),
            ("model=a&Deployment=b", None),
            ("model=a&Model=b", None),
            ("model=a&Call_Id=rtc_1", None),
            ("model=a&deployment=a", Some(("a", Some("deployment=a")))),
        ] {
            let read = read_query(query).ok();
            let expected =
                expected.map(|(model, others)| (model.to_owned(), others.map(str::to_owned)));
            assert_eq!(read, expected, "{query}");
        }
    }
}
