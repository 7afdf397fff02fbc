//! Hands finished requests to the OpenTelemetry exporter.

use bytes::Bytes;
use cluster::EndReason;
use gateway_protocol::meter::Meter;
use gateway_telemetry::otlp::{Content, FinishedRequest, RequestExporter, TraceContext};
use policy::{NanoUsd, Usage};

use super::RequestAccount;
use crate::context::RequestContext;
use crate::error_reply::ErrorReply;

/// The largest body that is exported.
const PROMPT_MAX: usize = 256 * 1024;

impl RequestAccount {
    /// The number that the next attempt has, counted from 1.
    pub(crate) fn next_attempt(&self) -> usize {
        self.attempts as usize + 1
    }

    /// Keeps the body of the request for its trace, if it is exported and not large.
    pub(crate) fn keep_prompt(&mut self, body: &Bytes) {
        let exporter = self.services.exporter.as_ref();
        let is_exported = exporter.is_some_and(RequestExporter::has_content)
            && (self.origin.trace.as_ref()).is_some_and(TraceContext::is_sampled);
        if is_exported && body.len() <= PROMPT_MAX {
            self.prompt = Some(body.clone());
        }
    }

    /// Keeps the beginning of the response if its request is kept.
    pub(crate) fn keep_response(&mut self) {
        if let (Some(meter), true) = (&mut self.meter, self.prompt.is_some()) {
            meter.keep_copy();
        }
    }

    /// Exports an admitted request. `usage` is that of the response, `cost` that of all attempts.
    pub(super) fn export(&mut self, usage: &Usage, cost: NanoUsd, end: EndReason) {
        let (Some(exporter), Some(trace)) = (&self.services.exporter, &self.origin.trace) else {
            return;
        };
        let key = &self.request.caller.key;
        let refusal = self.refusal.get();
        let meter = self.meter.as_ref();
        let text = |read: fn(&Meter) -> Option<&str>| meter.and_then(read).map(str::to_owned);
        let response = meter.and_then(Meter::copy).unwrap_or_default().to_vec();
        let content = self.prompt.take();
        exporter.export(FinishedRequest {
            trace: trace.clone(),
            started_at: self.started_at,
            duration: self.started.elapsed(),
            endpoint: self.request.profile.endpoint,
            request_id: self.origin.request_id.clone(),
            record_id: self.origin.record_id.clone(),
            status: self.status,
            end: end.as_str(),
            reason: refusal.map(|(reason, _)| *reason),
            limit: refusal.and_then(|(_, limit)| limit.clone()),
            client: self.origin.client,
            key: Some(key.name.clone()),
            team: key.team.clone(),
            user: self.request.caller.user.clone(),
            tags: self.request.caller.tags.clone(),
            rule: self.request.rule.clone(),
            model: self.request.model_requested.clone(),
            stream: self.request.stream,
            attempts: self.trail.attempts(self.started),
            usage: *usage,
            cost,
            first_byte: self.first_byte,
            finish_reason: text(Meter::finish_reason),
            response_model: text(Meter::served_model),
            content: content.map(|request| Content {
                request,
                response,
                tool_redaction: self.live.tool_redaction.clone(),
            }),
        });
    }
}

/// Exports a request that was refused before its admission.
pub(crate) fn export_refused(
    ctx: &RequestContext,
    refusal: &ErrorReply,
    status: u16,
    end: EndReason,
) {
    let exported = (&ctx.services.exporter, &ctx.origin.trace, ctx.endpoint);
    let (Some(exporter), Some(trace), Some(endpoint)) = exported else {
        return;
    };
    let key = ctx.key.as_deref();
    exporter.export(FinishedRequest {
        trace: trace.clone(),
        started_at: ctx.started_at,
        duration: ctx.started.elapsed(),
        endpoint,
        request_id: ctx.origin.request_id.clone(),
        record_id: ctx.origin.record_id.clone(),
        status,
        end: end.as_str(),
        reason: Some(refusal.reason.label()),
        limit: refusal.limit.as_deref().map(str::to_owned),
        client: ctx.origin.client,
        key: key.map(|key| key.name.clone()),
        team: key.and_then(|key| key.team.clone()),
        user: None,
        tags: Default::default(),
        rule: None,
        model: ctx.refused_model.clone().unwrap_or_default(),
        stream: false,
        attempts: Vec::new(),
        usage: Usage::default(),
        cost: NanoUsd::ZERO,
        first_byte: None,
        finish_reason: None,
        response_model: None,
        content: None,
    });
}
