//! Runs the guardrails of a request on a body or a stream.
//!
//! Each guardrail is a stage that gets what the previous one lets through. Built-in ones come first, so
//! that no service receives a value that they mask.

mod background;
pub(crate) mod errors;
mod external;
mod model_request;
mod restoration;
mod service_call;
mod stage;

use std::sync::Arc;

pub(crate) use background::Observation;
use bytes::Bytes;
pub use external::VerdictCache;
use gateway_content::body::{Format, Unchecked};
use gateway_content::checker::Direction;
use gateway_protocol::json_index::JsonIndex;
use gateway_protocol::request::Separator;
use http::HeaderMap;
pub(crate) use restoration::Restoration;
use serde::Serialize;
use serde::de::DeserializeOwned;
use stage::Stage;

use crate::content::guardrails::Guardrails;
use crate::reply::error_reply::{ErrorReason, ErrorReply, invalid_body};

/// The check of one body or stream.
#[derive(Debug)]
pub(crate) struct Inspection(Vec<Stage>);

/// The format of a request's body.
pub(crate) fn format_of(headers: &HeaderMap) -> Result<Format, ErrorReply> {
    if crate::intake::body::is_form(headers) {
        Separator::read(headers)
            .map(Format::Form)
            .map_err(invalid_body)
    } else {
        Ok(Format::Document)
    }
}

impl Guardrails {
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
}

impl Inspection {
    /// Checks a whole body. The stages share its index until one of them changes it.
    pub(crate) async fn check_indexed(
        mut self,
        body: &Bytes,
        index: &JsonIndex,
    ) -> Result<Bytes, ErrorReply> {
        let mut checked = body.clone();
        for stage in &mut self.0 {
            if checked.as_ptr_range() == body.as_ptr_range() {
                stage.use_index(index);
            }
            checked = stage.push(checked, true).await?;
        }
        Ok(checked)
    }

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
