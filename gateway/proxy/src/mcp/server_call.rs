//! A request to an MCP server: its admission, its settlement, and what is reported of it.
//!
//! It counts as one request on the limits of the caller and of the server, and costs the price of the
//! tool. If it is dropped, it is settled as a request whose client has left.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::{Basis, EndReason, UsageRecord};
use gateway_config::live::LiveConfig;
use gateway_mcp::{McpError, ToolRedaction};
use gateway_net::clock;
use gateway_protocol::{ClientProtocol, Endpoint};
use gateway_telemetry::FinishedRequest;
use gateway_telemetry::otlp::{self, Content, RequestExporter, TraceContext};
use gateway_telemetry::tool_audit::{AuditedCall, CallDetails};
use policy::{ActualUsage, Admitted, NanoUsd, Rejection, Reservation, Timestamp, Usage};
use rmcp::ErrorData;
use rmcp::model::{CallToolResponse, CallToolResult};
use serde::Serialize;

use super::call_error;
use crate::auth::{self, CallerIdentity};
use crate::context::{RequestContext, Services};
use crate::error_reply::{ErrorReason, ErrorReply, truncated_name};
use crate::lease_wait::with_leases;
use crate::origin::{Origin, new_record_id};
use crate::record::empty_record;
use crate::wait_queue::Waiter;

/// The largest arguments and the largest result that are exported.
const CONTENT_MAX: usize = 256 * 1024;

/// The HTTP request that the call belongs to. It has no other.
#[derive(Clone, Debug)]
pub(super) struct CallContext {
    pub(super) services: Arc<Services>,
    pub(super) live: Arc<LiveConfig>,
    pub(super) caller: CallerIdentity,
    origin: Arc<Origin>,
    started: Instant,
    started_at: Timestamp,
}

/// An admitted call.
#[derive(Debug)]
pub(super) struct ServerCall {
    context: CallContext,
    server: Arc<str>,
    /// `SERVER/TOOL`, or `SERVER/METHOD` for other requests.
    name: String,
    price: NanoUsd,
    reservation: Option<Reservation>,
    began: Duration,
    arguments: Option<Bytes>,
}

/// How a call ended.
#[derive(Clone, Copy, Debug)]
struct CallEnd {
    end: EndReason,
    /// Why it failed.
    reason: Option<&'static str>,
    /// The server may have received it.
    is_sent: bool,
    /// It costs its price.
    is_charged: bool,
}

// === impl CallContext ===

impl CallContext {
    pub(super) fn new(ctx: &RequestContext, caller: CallerIdentity) -> Self {
        CallContext {
            services: ctx.services.clone(),
            live: ctx.live.clone(),
            caller,
            origin: ctx.origin.clone(),
            started: ctx.started,
            started_at: ctx.started_at,
        }
    }

    /// The same with the configuration of now.
    ///
    /// # Errors
    /// The virtual key is not valid any more.
    fn renewed(&self) -> Result<Self, ErrorReply> {
        let live = self.services.live.load_full();
        Ok(CallContext {
            caller: auth::renew(&live, &self.caller, self.services.clock.now())?,
            live,
            services: self.services.clone(),
            origin: self.origin.clone(),
            ..*self
        })
    }

    /// The same for a further call, which has a usage record of its own and the configuration of
    /// now. `None` if the virtual key is not valid any more.
    pub(super) fn as_new_request(&self) -> Option<Self> {
        Some(CallContext {
            origin: Arc::new(Origin {
                record_id: new_record_id(self.services.clock.now()),
                ..(*self.origin).clone()
            }),
            started: clock::monotonic(),
            started_at: self.services.clock.now(),
            ..self.renewed().ok()?
        })
    }

    /// The id for logs and for the client.
    pub(super) fn request_id(&self) -> &str {
        &self.origin.request_id
    }

    /// Returns the error for a refusal, which is counted and logged. `name`: what was called.
    pub(super) fn refuse(&self, name: &str, reply: &ErrorReply) -> ErrorData {
        let (reason, key) = (reply.reason.label(), &self.caller.key);
        self.services.metrics.refusal(reason);
        self.count("", EndReason::Refused);
        tracing::info!(
            target: "tyr::access",
            request_id = %self.origin.request_id,
            record_id = %self.origin.record_id,
            endpoint = Endpoint::Mcp.as_str(),
            client = self.origin.client.map(tracing::field::display),
            key = %key.name,
            team = key.team.as_deref(),
            user = self.caller.user.as_deref(),
            model = %truncated_name(name),
            status = 200,
            reason,
            limit = reply.limit.as_deref(),
            "refused"
        );
        call_error::of_reply(reply)
    }

    fn count(&self, server: &str, end: EndReason) {
        let series = self.services.metrics.series(server, "");
        series.request(&FinishedRequest {
            endpoint: Endpoint::Mcp,
            status: 200,
            end: end.as_str(),
            total: self.started.elapsed(),
            first_byte: None,
            overhead: None,
        });
    }

    fn reserve(&self, server: &str, price: NanoUsd) -> Result<Admitted, Box<Rejection>> {
        let policy = &self.live.policy;
        let scope = policy.tool_server(server).and_then(|it| it.scope.as_ref());
        let (key, user) = (&self.caller.key, self.caller.user_scope.as_ref());
        let now = self.services.clock.now();
        policy::admit_tool_call(policy, key, user, (scope, price), now).into_result()
    }
}

// === impl ServerCall ===

impl ServerCall {
    /// Reserves what the call needs on all limits. Waits for its turn if a full limit has a queue.
    /// `authorize` returns the price of a call that the key may make. It is asked before each attempt,
    /// because the configuration can change during a wait.
    ///
    /// # Errors
    /// `authorize` or a limit refuses, or the virtual key is not valid any more.
    pub(super) async fn admit(
        arrived: &CallContext,
        (server, name): (&str, &str),
        authorize: impl Fn(&CallContext) -> Result<NanoUsd, ErrorData>,
    ) -> Result<Self, ErrorData> {
        let services = &arrived.services;
        let governance = services.metrics.governance();
        let name = format!("{server}/{name}");
        let mut waiter = Waiter::new(&services.queues, &services.metrics);
        let (context, price, admitted) = loop {
            let renewed = arrived.renewed();
            let context = renewed.map_err(|reply| arrived.refuse(&name, &reply))?;
            let price = authorize(&context)?;
            let rejection = match with_leases(services, || context.reserve(server, price)).await {
                Ok(admitted) => break (context, price, admitted),
                Err(rejection) => rejection,
            };
            if let Err(error) = waiter.wait(&context.caller.key.name, &rejection).await {
                governance.limit_refused(rejection.scope, rejection.unit);
                let (status, now) = (context.live.budget_status, services.clock.now());
                let reply =
                    ErrorReply::from_rejection(&rejection, status, ClientProtocol::OpenAi, now);
                return Err(context.refuse(&name, &error.add_to(reply)));
            }
        };
        for would in &admitted.shadowed {
            governance.shadow_refused(would.scope, would.unit);
        }
        Ok(ServerCall {
            began: context.started.elapsed(),
            context,
            server: server.into(),
            name,
            price,
            reservation: Some(admitted.reservation),
            arguments: None,
        })
    }

    /// Keeps the arguments for the trace, if these are exported.
    pub(super) fn keep_arguments(&mut self, arguments: &impl Serialize) {
        let exporter = self.context.services.exporter.as_ref();
        let trace = self.context.origin.trace.as_ref();
        let is_exported = exporter.is_some_and(RequestExporter::has_content)
            && trace.is_some_and(TraceContext::is_sampled);
        if is_exported {
            self.arguments = self.exported(arguments);
        }
    }

    /// Settles the call, and returns its result or the error for the client.
    pub(super) fn finish<T>(self, result: Result<T, McpError>) -> Result<T, ErrorData> {
        let end = CallEnd::of(result.as_ref().err());
        self.finish_with(result, end, None)
    }

    /// The same for a tool, whose result may be exported.
    pub(super) fn finish_tool(
        self,
        result: Result<CallToolResponse, McpError>,
    ) -> Result<CallToolResponse, ErrorData> {
        let redaction = &self.context.live.tool_redaction;
        let result = match result {
            Ok(CallToolResponse::Complete(result)) if redaction.is_for_clients => {
                without_secrets(&result, redaction).map(CallToolResponse::Complete)
            }
            Err(McpError::Refused(mut error)) if redaction.is_for_clients => {
                error.message = redaction.redacted(&error.message).into();
                error.data.iter_mut().for_each(|data| redaction.apply(data));
                Err(McpError::Refused(error))
            }
            result => result,
        };
        let mut end = CallEnd::of(result.as_ref().err());
        // The client answers the server's questions and repeats the call.
        end.is_charged &= !matches!(result, Ok(CallToolResponse::InputRequired(_)));
        let exported = match &result {
            Ok(CallToolResponse::Complete(result)) if self.arguments.is_some() => {
                self.exported(result)
            }
            _ => None,
        };
        self.finish_with(result, end, exported)
    }

    /// The JSON of arguments or a result for the trace, without secrets.
    fn exported(&self, value: &impl Serialize) -> Option<Bytes> {
        let mut value = serde_json::to_value(value).ok()?;
        self.context.live.tool_redaction.apply(&mut value);
        let json = value.to_string();
        (json.len() <= CONTENT_MAX).then(|| json.into())
    }

    fn finish_with<T>(
        mut self,
        result: Result<T, McpError>,
        end: CallEnd,
        exported: Option<Bytes>,
    ) -> Result<T, ErrorData> {
        self.settle(end, exported);
        result.map_err(|error| call_error::of_server(&self.server, error))
    }

    fn settle(&mut self, ended: CallEnd, result: Option<Bytes>) {
        let Some(reservation) = self.reservation.take() else {
            return;
        };
        let context = &self.context;
        let cost = match ended.is_charged {
            true => self.price,
            false => NanoUsd::ZERO,
        };
        let actual = ActualUsage {
            requests: u64::from(ended.is_sent),
            cost,
            ..ActualUsage::default()
        };
        let charges = reservation.settle(&actual, context.services.clock.now());
        context.services.queues.wake();
        context.count(&self.server, ended.end);
        let series = context.services.metrics.series(&self.server, "");
        series.cost(cost);
        self.log(ended, cost);
        let arguments = self.arguments.take();
        self.export(
            ended,
            cost,
            arguments.map(|it| (it, result.unwrap_or_default())),
        );
        let record = UsageRecord {
            charges,
            ..self.record(ended, cost)
        };
        context.services.recorder.record(record);
        context.services.tool_audit.add(AuditedCall {
            virtual_key: context.caller.owner().clone(),
            client: context.origin.client,
            tool: self.name.clone(),
            at: context.services.clock.now(),
            details: CallDetails {
                record_id: context.origin.record_id.clone(),
                user: context.caller.user.as_deref().map(str::to_owned),
                end: ended.end.as_str(),
            },
        });
    }

    fn record(&self, ended: CallEnd, cost: NanoUsd) -> UsageRecord {
        let context = &self.context;
        UsageRecord {
            model_requested: self.name.clone(),
            provider: Some(self.server.to_string()),
            cost,
            basis: match cost {
                NanoUsd::ZERO => Basis::None,
                _ => Basis::Reported,
            },
            duration_ms: millis(context.started.elapsed()),
            attempts: u32::from(ended.is_sent),
            end: ended.end,
            ..empty_record(
                &context.live,
                &context.origin,
                &context.caller,
                Endpoint::Mcp,
                context.started_at,
            )
        }
    }

    fn log(&self, ended: CallEnd, cost: NanoUsd) {
        let context = &self.context;
        if !context.live.logs_request(ended.end == EndReason::Success) {
            return;
        }
        let key = &context.caller.key;
        tracing::info!(
            target: "tyr::access",
            request_id = %context.origin.request_id,
            record_id = %context.origin.record_id,
            endpoint = Endpoint::Mcp.as_str(),
            client = context.origin.client.map(tracing::field::display),
            key = %key.name,
            team = key.team.as_deref(),
            user = context.caller.user.as_deref(),
            model = %self.name,
            provider = %self.server,
            status = 200,
            reason = ended.reason,
            end = ended.end.as_str(),
            cost_nano_usd = cost.0,
            duration_ms = millis(context.started.elapsed()),
            "request",
        );
    }

    /// `content`: the arguments and the result, if they are exported.
    fn export(&self, ended: CallEnd, cost: NanoUsd, content: Option<(Bytes, Bytes)>) {
        let context = &self.context;
        let (Some(exporter), Some(trace)) = (&context.services.exporter, &context.origin.trace)
        else {
            return;
        };
        let key = &context.caller.key;
        let duration = context.started.elapsed();
        let tool = self.name.split_once('/').map_or("", |(_, tool)| tool);
        let attempt = otlp::Attempt {
            provider: self.server.clone(),
            dialect: None,
            model: tool.to_owned(),
            credential: "".into(),
            began: self.began,
            duration: Some(duration.saturating_sub(self.began)),
            outcome: ended.reason.unwrap_or("answered"),
        };
        let content = content.map(|(request, response)| Content {
            request,
            response: response.to_vec(),
            tool_redaction: context.live.tool_redaction.clone(),
        });
        exporter.export(otlp::FinishedRequest {
            trace: trace.clone(),
            started_at: context.started_at,
            duration,
            endpoint: Endpoint::Mcp,
            request_id: context.origin.request_id.clone(),
            record_id: context.origin.record_id.clone(),
            status: 200,
            end: ended.end.as_str(),
            reason: ended.reason,
            limit: None,
            client: context.origin.client,
            key: Some(key.name.clone()),
            team: key.team.clone(),
            user: context.caller.user.clone(),
            tags: context.caller.tags.clone(),
            rule: None,
            model: self.name.clone(),
            stream: false,
            attempts: vec![attempt],
            usage: Usage::default(),
            cost,
            first_byte: None,
            finish_reason: None,
            response_model: None,
            content,
        });
    }
}

impl Drop for ServerCall {
    fn drop(&mut self) {
        let end = match *self.context.services.cut.borrow() {
            _ if std::thread::panicking() => EndReason::Panic,
            true => EndReason::Shutdown,
            false => EndReason::ClientGone,
        };
        // The server may complete the call nevertheless.
        let ended = CallEnd {
            end,
            reason: None,
            is_sent: true,
            is_charged: true,
        };
        self.settle(ended, None);
    }
}

// === impl CallEnd ===

impl CallEnd {
    fn of(error: Option<&McpError>) -> Self {
        let Some(error) = error else {
            return CallEnd {
                end: EndReason::Success,
                reason: None,
                is_sent: true,
                is_charged: true,
            };
        };
        let is_sent = !matches!(
            error,
            McpError::UnknownServer(_)
                | McpError::Unavailable(_)
                | McpError::Unauthorized { .. }
                | McpError::Overloaded
        );
        CallEnd {
            end: match error {
                McpError::TimedOut(_) => EndReason::Timeout,
                _ => EndReason::UpstreamError,
            },
            reason: Some(error.label()),
            is_sent,
            is_charged: is_sent && !matches!(error, McpError::Refused(_)),
        }
    }
}

/// The refusal of a tool that the caller may not use.
pub(super) fn forbidden(name: &str) -> ErrorReply {
    let name = truncated_name(name);
    let message = format!("this key may not use '{name}'");
    ErrorReply::new(ErrorReason::Forbidden, message)
}

/// The refusal of a call without an approval.
pub(super) fn not_approved(name: &str) -> ErrorReply {
    let message = format!(
        "'{name}' with these arguments needs the approval of an operator: ask for it, then repeat \
         the call"
    );
    ErrorReply::new(ErrorReason::ApprovalRequired, message)
}

fn without_secrets(
    result: &CallToolResult,
    redaction: &ToolRedaction,
) -> Result<CallToolResult, McpError> {
    let redacted = serde_json::to_value(result).and_then(|mut value| {
        redaction.apply(&mut value);
        serde_json::from_value(value)
    });
    redacted.map_err(|_| McpError::Invalid("its result cannot be redacted".into()))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
