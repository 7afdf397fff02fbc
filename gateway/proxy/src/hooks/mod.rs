//! The governance hooks that `request_filter` runs.
//!
//! Each hook is an `async fn(&mut ServerSession, &mut ProxyRequest) -> HookResult`. It lets the request
//! continue, responds itself, or returns the error for the client. To add one, write it in a file of
//! this directory and list it in [`HOOKS`]. Every request allocates the future of a hook, so box what
//! few requests await.

use futures_util::future::BoxFuture;
use gateway_protocol::ApiOperation;
use pingora_core::protocols::http::ServerSession;

use crate::intake::route::RequestTarget;
use crate::state::in_place;
use crate::state::request::ProxyRequest;
use crate::state::request_error::{Flow, RequestError};
mod cache;
mod cache_key;
mod content;
mod end_user;
mod endpoints;
mod guardrails;
pub(crate) mod head;
mod limits;
mod prompt;
mod routing;
mod virtual_key;

macro_rules! hook {
    ($applies_to:ident, $hook:path) => {
        Hook {
            applies_to: AppliesTo::$applies_to,
            // Boxed, so that a request holds memory only for the hook that is running.
            run: |session, request| in_place::pinned(|| $hook(session, request)),
        }
    };
}

/// In the order in which they run. Cheap refusals come first, and no body is read without a valid key.
const HOOKS: &[Hook] = &[
    hook!(All, head::cors_preflight),
    hook!(All, head::shed_load),
    hook!(All, head::validate),
    hook!(All, virtual_key::authenticate),
    hook!(NoModel, endpoints::serve),
    hook!(Realtime, content::read_handshake),
    hook!(ModelBody, content::read_body),
    hook!(ModelBody, end_user::identify),
    hook!(ModelBody, endpoints::run_tools),
    hook!(ModelBody, prompt::expand),
    hook!(ModelBody, content::parse),
    hook!(ModelBody, routing::find_stored_objects),
    hook!(Model, routing::apply_rules),
    hook!(Content, guardrails::check_request),
    hook!(Content, cache::look_up),
    hook!(Model, limits::reserve),
];

pub(crate) type HookResult = Result<Flow, RequestError>;

struct Hook {
    applies_to: AppliesTo,
    run: for<'a> fn(&'a mut ServerSession, &'a mut ProxyRequest) -> BoxFuture<'a, HookResult>,
}

enum AppliesTo {
    All,
    /// Lists, stored objects, batches, MCP and the Responses WebSocket.
    NoModel,
    /// Both of the following.
    Model,
    /// A request to a model that has a body.
    ModelBody,
    /// The handshake of a realtime session.
    Realtime,
    /// A request to a model whose key has guardrails, a cache or a content log.
    Content,
}

/// Runs the hooks. `Flow::Continue` means that the request is admitted and goes to a provider.
pub(crate) async fn run(session: &mut ServerSession, request: &mut ProxyRequest) -> HookResult {
    let has_model = matches!(request.target, RequestTarget::Upstream(_));
    let is_realtime = request.ctx.endpoint == Some(ApiOperation::Realtime);
    for hook in HOOKS {
        let applies = match hook.applies_to {
            AppliesTo::All => true,
            AppliesTo::NoModel => !has_model,
            AppliesTo::Model => has_model,
            AppliesTo::ModelBody => has_model && !is_realtime,
            AppliesTo::Realtime => is_realtime,
            AppliesTo::Content => {
                has_model
                    && request
                        .ctx
                        .caller
                        .as_ref()
                        .is_some_and(|it| it.content.is_some())
            }
        };
        if applies && (hook.run)(session, request).await? == Flow::Responded {
            return Ok(Flow::Responded);
        }
    }
    Ok(Flow::Continue)
}
