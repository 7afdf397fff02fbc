//! The state that Pingora passes from one phase of a request to the next.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use gateway_protocol::request::{PathModel, PromptChain, RequestFacts};
use gateway_protocol::{ApiOperation, coding_agent};
use http::HeaderMap;
use policy::RouteDecision;

use crate::endpoints::objects::ObjectHolder;
use crate::intake::route::RequestTarget;
use crate::provider::translate::UpstreamPlan;
use crate::reply::error_reply::ErrorReply;
use crate::routing::affinity::{self, Conversation};
use crate::settlement::account::RequestAccount;
use crate::settlement::guard::RequestGuard;
use crate::state::context::{CallContext, RequestContext};
use crate::state::in_place;

/// One request to the data port.
pub struct ProxyRequest {
    pub(crate) ctx: RequestContext,
    pub(crate) target: RequestTarget,
    pub(crate) model: ModelRequest,
    /// The account of a request to a model; `None` until it is admitted.
    pub(crate) account: Option<Box<RequestAccount>>,
    /// Settles and reports a request that has no `account`, such as a refused request or a cache hit.
    pub(crate) guard: Option<Box<RequestGuard>>,
}

/// What the hooks find out about a request to a model, in the order in which they run. It is freed as soon as
/// a provider responds, because a stream may last for minutes.
#[derive(Default)]
pub(crate) struct ModelRequest {
    pub path_model: Option<PathModel>,
    pub body: Bytes,
    /// The body before any guardrail changed it. Set only if the guardrails depend on the provider.
    pub unchecked_body: Option<Bytes>,
    /// The headers and the query for routing rules and providers.
    pub headers: HeaderMap,
    pub query: Option<String>,
    pub facts: Option<RequestFacts>,
    /// The provider account that has the stored objects which the request refers to.
    pub holder: Option<ObjectHolder>,
    /// The request's conversation, whose turns all go to the same upstream. It is computed only if there are
    /// several upstreams; an inner `None` means that one is drawn at random.
    pub affinity: OnceLock<Option<Conversation>>,
    pub route: Option<RouteDecision>,
    pub plan: Option<UpstreamPlan>,
    /// Set if the response may be cached.
    pub cache_fill: Option<Box<crate::content::cache::CacheFill>>,
}

impl ProxyRequest {
    pub(crate) fn new(ctx: RequestContext) -> Box<Self> {
        in_place::boxed(|| ProxyRequest {
            ctx,
            target: RequestTarget::Unknown { nearest: None },
            model: ModelRequest::default(),
            account: None,
            guard: None,
        })
    }

    pub(crate) fn endpoint(&self) -> Result<ApiOperation, ErrorReply> {
        self.ctx.endpoint.ok_or_else(ErrorReply::internal)
    }

    /// Returns the guard of the request, if it has one.
    pub(crate) fn guard(&mut self) -> Option<&mut RequestGuard> {
        let admitted = self.account.as_mut().map(|account| &mut account.guard);
        admitted.or(self.guard.as_deref_mut())
    }

    /// Settles the request if it is still open.
    pub(crate) fn settle(&mut self) {
        if let Some(account) = &mut self.account {
            account.settle(account.guard.end);
        }
        if let Some(guard) = self.guard() {
            guard.settle();
        }
    }

    /// Settles the request, and reports it.
    pub(crate) fn finish(&mut self) {
        self.settle();
        if let Some(guard) = self.guard() {
            guard.finish();
        }
    }
}

impl ModelRequest {
    /// Returns the conversation that keeps the request at one upstream. Only the first call classifies it.
    pub(crate) fn find_affinity(&self, call: &CallContext) -> Option<Conversation> {
        *self.affinity.get_or_init(|| {
            let mut upstreams = call.live.upstreams.iter();
            if call.endpoint.is_input_only()
                || upstreams.all(|it| it.config.session_header.is_none())
            {
                return None;
            }
            let session = affinity::session(&call.live, |name| self.headers.get(name));
            let agent = session.and_then(|_| coding_agent::agent_id(&self.headers));
            let facts = self.facts.as_ref()?;
            let body = facts.index.root(&self.body)?;
            // A short prompt is hashed only here, where several upstreams make that worth its cost.
            let chain = facts.chain.clone();
            let chain = chain.or_else(|| PromptChain::new(body).map(Arc::new));
            let (rates, now) = (&call.services.conversations, call.services.clock.now());
            rates.classify(body, chain.as_deref(), session, agent, now)
        })
    }

    /// Returns what parsing has found in the body. Fails only in a hook that runs before the body is parsed.
    pub(crate) fn facts(&self) -> Result<&RequestFacts, ErrorReply> {
        self.facts.as_ref().ok_or_else(ErrorReply::internal)
    }
}

impl std::fmt::Debug for ProxyRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omit the body and the headers, which contain prompts and keys.
        f.debug_struct("ProxyRequest")
            .field("origin", &self.ctx.origin)
            .finish_non_exhaustive()
    }
}
