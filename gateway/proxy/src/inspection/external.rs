//! Asks the service of an external guardrail. Agents resend their whole history, so the verdict on
//! each text is remembered.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use gateway_config::content::{CheckerAddress, ExternalChecker, Guardrail};
use gateway_config::file::GuardrailAction;
use gateway_content::body::Body;
use gateway_content::checker::{Direction, Subject, Verdict};
use gateway_net::clock;
use gateway_net::upstream::{ResponseBody, SendError};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use moka::sync::Cache;
use tokio::time::timeout_at;

use super::Guardrails;
use crate::cache::{Digest, digest};
use crate::side_call::{SideCall, SideTargets};

const CACHE_BYTES: u64 = 64 * 1024 * 1024;
/// A change of the service's own rules applies after this time at the latest.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);

/// The replacement of each checked text, if it has one.
#[derive(Debug)]
pub struct VerdictCache(Cache<Digest, Option<Arc<str>>>);

impl Default for VerdictCache {
    fn default() -> Self {
        let weigh = |_: &Digest, text: &Option<Arc<str>>| {
            crate::cache::weight(text.as_deref().map_or(0, str::len))
        };
        Self(
            Cache::builder()
                .max_capacity(CACHE_BYTES)
                .weigher(weigh)
                .eviction_policy(moka::policy::EvictionPolicy::lru())
                .time_to_live(REMEMBERED_FOR)
                .build(),
        )
    }
}

pub(super) struct ExternalCheck<'a> {
    pub(super) owner: &'a Guardrails,
    pub(super) guardrail: &'a Guardrail,
    pub(super) checker: &'a ExternalChecker,
    pub(super) direction: Direction,
}

pub(super) enum Intervention {
    Block(String),
    /// The texts of the body have been replaced.
    Replace,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error("no response within its timeout")]
    Timeout,
    #[error("the service returned {0}")]
    Status(StatusCode),
    #[error("the response is no valid verdict for these texts")]
    Invalid,
    #[error("{0}")]
    Provider(String),
    #[error(transparent)]
    Send(#[from] SendError),
    #[error(transparent)]
    Request(#[from] http::Error),
}

impl ExternalCheck<'_> {
    pub(super) async fn run(&self, body: &mut Body) -> Result<Option<Intervention>, CheckError> {
        let (call, action) = (&self.owner.call, self.guardrail.action);
        let cache = &call.services.verdicts.0;
        let subject = [
            call.caller.owner(),
            call.caller.user.as_deref().unwrap_or_default(),
            &self.owner.model,
            self.direction.as_str(),
        ];
        let scope = digest(
            subject
                .map(str::as_bytes)
                .into_iter()
                .chain([&self.guardrail.version[..]]),
        );
        let texts = body
            .texts()
            .filter(|it| it.is_content && !it.value.trim().is_empty());
        let mut texts =
            Vec::from_iter(texts.map(|text| (digest([&scope[..], text.value.as_bytes()]), text)));

        let (mut replacements, mut seen, mut new) = (HashMap::new(), HashSet::new(), Vec::new());
        for (id, text) in texts.iter().filter(|(id, _)| seen.insert(*id)) {
            match cache.get(id) {
                Some(known) => replacements.extend(known.map(|it| (*id, it))),
                None => new.push((*id, text.value.as_str())),
            }
        }
        let mut result = Ok(None);
        for batch in new.chunks(self.checker.api.batch_size()) {
            let sent = Vec::from_iter(batch.iter().map(|(_, text)| *text));
            let deadline = clock::monotonic() + self.checker.timeout;
            let verdict = timeout_at(deadline.into(), self.ask(&sent, deadline)).await;
            let returned = match verdict.unwrap_or(Err(CheckError::Timeout)) {
                Ok(Verdict::Pass) => Vec::new(),
                Ok(Verdict::Replace(texts)) => texts,
                // It is not known which text is at fault, so none is remembered.
                Ok(Verdict::Block(reason)) if action != GuardrailAction::Log => {
                    return Ok(Some(Intervention::Block(reason)));
                }
                Ok(Verdict::Block(reason)) => {
                    result = Ok(Some(Intervention::Block(reason)));
                    Vec::new()
                }
                Err(error) => {
                    result = Err(error);
                    break;
                }
            };
            for (index, (id, text)) in batch.iter().enumerate() {
                let replacement = returned
                    .get(index)
                    .filter(|it| it != text)
                    .map(|it| Arc::from(it.as_str()));
                cache.insert(*id, replacement.clone());
                replacements.extend(replacement.map(|it| (*id, it)));
            }
        }
        // What is known applies even if the guardrail fails open.
        for (id, text) in &mut texts {
            replacements
                .get(id)
                .into_iter()
                .for_each(|it| text.replace(it));
        }
        let is_decided =
            !replacements.is_empty() && (result.is_ok() || action == GuardrailAction::Block);
        if is_decided {
            Ok(Some(Intervention::Replace))
        } else {
            result
        }
    }

    async fn ask(&self, texts: &[&str], deadline: Instant) -> Result<Verdict, CheckError> {
        let call = &self.owner.call;
        let subject = Subject {
            request_id: &call.origin.request_id,
            key: &call.caller.key.name,
            team: call.caller.key.team.as_deref(),
            user: call.caller.user.as_deref(),
            model: &self.owner.model,
        };
        let request = self
            .checker
            .api
            .request(self.direction, subject, texts)
            .to_string();
        // Texts may return with an escape for each character.
        let limit = 6 * request.len() + 1024 * 1024;
        let response = self.send(request.into(), deadline).await?;
        if !response.status().is_success() {
            return Err(CheckError::Status(response.status()));
        }
        let body = Limited::new(response.into_body(), limit)
            .collect()
            .await
            .ok();
        body.and_then(|it| self.checker.api.verdict(&it.to_bytes(), texts.len()))
            .ok_or(CheckError::Invalid)
    }

    async fn send(
        &self,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Response<ResponseBody>, CheckError> {
        let path = self.checker.api.path();
        match &self.checker.address {
            CheckerAddress::Url {
                endpoint,
                base_path,
                api_key,
            } => {
                let mut request = Request::post(endpoint.server_uri(&format!("{base_path}{path}")))
                    .header(header::CONTENT_TYPE, "application/json");
                if let Some(key) = api_key {
                    request = request.header("x-api-key", key.expose());
                }
                Ok(endpoint.send(request.body(Full::new(body))?).await?)
            }
            CheckerAddress::Provider(name) => {
                let missing = || {
                    CheckError::Provider(format!("this node does not have the provider '{name}'"))
                };
                let call = &self.owner.call;
                let model = self.checker.model();
                let targets = call
                    .live
                    .policy
                    .provider_named(name)
                    .filter(|provider| !call.live.is_only_at_sites(*provider))
                    .and_then(|provider| SideTargets::any(&call.live, provider, model))
                    .ok_or_else(missing)?;
                let check = SideCall {
                    method: Method::POST,
                    body,
                    model: Some(model),
                    deadline: Some(deadline),
                    ..SideCall::get(&call.services, &targets, &call.origin.request_id, &path)
                };
                match check.send().await {
                    Ok(sent) => sent
                        .result
                        .map_err(|error| CheckError::Status(error.status)),
                    Err(_) if clock::monotonic() >= deadline => Err(CheckError::Timeout),
                    Err(failure) => Err(CheckError::Provider(failure.reply(name).message)),
                }
            }
        }
    }
}
