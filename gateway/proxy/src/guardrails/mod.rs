//! Runs the guardrails of a request on a body or a stream.
//!
//! Each guardrail is a stage that gets what the previous one lets through. Built-in ones come first, so
//! that no service receives a value that they mask.

mod external;
pub(crate) mod objects;
mod stage;

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
pub use external::VerdictCache;
use gateway_config::content::{Checker, Guardrail};
use gateway_config::live::LiveConfig;
use gateway_content::body::{Format, Unchecked};
use gateway_content::checker::Direction;
use gateway_protocol::request::Separator;
use http::HeaderMap;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stage::Stage;

use crate::context::CallContext;
use crate::error_reply::{ErrorReason, ErrorReply, invalid_body};

/// The most findings in a usage record.
const FINDINGS_MAX: usize = 16;

/// The guardrails of one call, after sampling.
#[derive(Debug)]
pub(crate) struct Guardrails {
    pub(crate) call: CallContext,
    /// The requested model or tool.
    model: String,
    chosen: Vec<Arc<Guardrail>>,
    findings: Mutex<Vec<String>>,
}

/// The check of one body or stream.
#[derive(Debug)]
pub(crate) struct Inspection(Vec<Stage>);

/// Returns the guardrails with these names in the order in which they run. Fails if this node lacks one.
pub(crate) fn resolve(
    live: &LiveConfig,
    names: &[Arc<str>],
) -> Result<Vec<Arc<Guardrail>>, ErrorReply> {
    let find = |name: &Arc<str>| {
        let missing = || {
            ErrorReply::new(
                ErrorReason::UnresolvedReference,
                format!("this node does not have the guardrail '{name}'"),
            )
        };
        live.content.guardrail(name).cloned().ok_or_else(missing)
    };
    let mut all = names.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    all.sort_by_key(|it| matches!(it.checker, Checker::External(_)));
    Ok(all)
}

/// The format of a request's body.
pub(crate) fn format_of(headers: &HeaderMap) -> Result<Format, ErrorReply> {
    match crate::body::is_form(headers) {
        true => Separator::read(headers)
            .map(Format::Form)
            .map_err(invalid_body),
        false => Ok(Format::Document),
    }
}

impl Guardrails {
    pub(crate) fn choose(call: &CallContext, model: &str) -> Result<Option<Arc<Self>>, ErrorReply> {
        let Some(settings) = &call.caller.content else {
            return Ok(None);
        };
        let mut chosen = resolve(&call.live, &settings.guardrails)?;
        chosen.retain(|it| rand::random::<f64>() < it.sample);
        Ok((!chosen.is_empty()).then(|| {
            Arc::new(Self {
                call: call.clone(),
                model: model.to_owned(),
                chosen,
                findings: Mutex::default(),
            })
        }))
    }

    fn of(&self, direction: Direction) -> impl Iterator<Item = &Arc<Guardrail>> {
        self.chosen
            .iter()
            .filter(move |it| it.check.contains(&direction))
    }

    pub(crate) fn checks(&self, direction: Direction) -> bool {
        self.of(direction).next().is_some()
    }

    pub(crate) fn calls_a_service(&self, direction: Direction) -> bool {
        self.of(direction)
            .any(|it| matches!(it.checker, Checker::External(_)))
    }

    /// Fails unless all guardrails let such content pass unchecked.
    pub(crate) fn allow(&self, direction: Direction, kind: Unchecked) -> Result<(), ErrorReply> {
        self.of(direction).try_for_each(|it| {
            stage::allow(it, kind)
                .inspect_err(|_| self.report(it, direction, "blocked", Some("unchecked content")))
        })
    }

    pub(crate) fn inspect(self: &Arc<Self>, direction: Direction, format: &Format) -> Inspection {
        Inspection(
            self.of(direction)
                .map(|it| Stage::new(self.clone(), it.clone(), direction, format.clone()))
                .collect(),
        )
    }

    /// Returns a whole body as it may pass.
    pub(crate) async fn check(
        self: &Arc<Self>,
        direction: Direction,
        format: &Format,
        body: Bytes,
    ) -> Result<Bytes, ErrorReply> {
        self.inspect(direction, format).push(body, true).await
    }

    /// The same for a message of MCP.
    pub(crate) async fn check_value<T: Serialize + DeserializeOwned>(
        self: &Arc<Self>,
        direction: Direction,
        value: T,
    ) -> Result<T, ErrorReply> {
        if !self.checks(direction) {
            return Ok(value);
        }
        let invalid = |_| {
            ErrorReply::new(
                ErrorReason::GuardrailBlocked,
                "the message is not valid after a guardrail has masked it",
            )
        };
        let json = Bytes::from(serde_json::to_vec(&value).map_err(|_| ErrorReply::internal())?);
        match self
            .check(direction, &Format::Document, json.clone())
            .await?
        {
            checked if checked == json => Ok(value),
            masked => serde_json::from_slice(&masked).map_err(invalid),
        }
    }

    /// What the finished checks have found, for the usage record.
    pub(crate) fn findings(&self) -> Vec<String> {
        self.findings
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// `found` has kinds of values, and never the values.
    fn report(
        &self,
        guardrail: &Guardrail,
        direction: Direction,
        outcome: &'static str,
        found: Option<&str>,
    ) {
        let (name, check) = (&*guardrail.name, direction.as_str());
        self.call
            .services
            .metrics
            .content()
            .guardrail_checked(name, check, outcome);
        let Some(found) = found else { return };
        tracing::info!(
            request_id = &*self.call.origin.request_id,
            key = &*self.call.caller.key.name,
            guardrail = name,
            check,
            outcome,
            found,
            "guardrail"
        );
        let mut findings = self.findings.lock().unwrap_or_else(PoisonError::into_inner);
        findings.push(format!("{name}: {check} {outcome} ({found})"));
        findings.truncate(FINDINGS_MAX);
    }
}

impl Inspection {
    /// Takes the next bytes, and returns those that may pass now.
    pub(crate) async fn push(
        &mut self,
        mut bytes: Bytes,
        is_last: bool,
    ) -> Result<Bytes, ErrorReply> {
        for stage in &mut self.0 {
            bytes = stage.push(bytes, is_last).await?;
        }
        Ok(bytes)
    }
}
