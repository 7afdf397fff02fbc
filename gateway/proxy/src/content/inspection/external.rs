//! Checks a body with the service of an external guardrail.
//!
//! The body becomes a `Submission`, whose entries are spread over calls that run side by side. A
//! block cancels the other calls, and so does a failure that refuses the request.
//!
//! Agents resend their whole history, so the verdict on each entry that passes is cached for an hour. A
//! client that retries after a timeout thus continues where it stopped.
//!
//! Example: turn 1 has 10 entries, and all pass. Turn 2 repeats them and adds 2. Only these 2 lack a
//! verdict, and the first 10 are masked exactly as before, so the provider's prompt cache stays valid.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gateway_config::content::{Checker, ExternalChecker, Guardrail};
use gateway_config::file::GuardrailAction;
use gateway_content::body::{Body, Format, Text, TooLarge};
use gateway_content::checker::{
    Change, CheckerApi, Direction, Structure, Subject, Submission, Verdict, WithheldValues,
};
use gateway_content::restore::ValueTable;
use moka::sync::Cache;

use super::Guardrails;
use super::service_call::{CheckError, ServiceCall};
use crate::content::cache::{Digest, digest};
use crate::state::offload::Offload;

/// How long a verdict is cached. A change of the service's own rules takes effect within this time.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);
/// The most calls of one check that run at the same time.
const CONCURRENCY: usize = 8;

static READERS: Offload = Offload::new();

/// Caches an external guardrail's changes to each text, message, tool or tool call that it has passed.
#[derive(Debug)]
pub struct VerdictCache(Cache<Digest, Arc<[Change]>>);

impl VerdictCache {
    /// Creates a cache that holds about `bytes` bytes.
    pub fn new(bytes: u64) -> Self {
        let weigh = |_: &Digest, changes: &Arc<[Change]>| {
            crate::content::cache::weight(
                changes
                    .iter()
                    .map(|change| change.old.len() + change.new.len())
                    .sum(),
            )
        };
        Self(
            Cache::builder()
                .max_capacity(bytes)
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

impl ExternalCheck<'_> {
    /// Has the external service check a body, and applies its changes. Placeholders go into `irreversible`.
    pub(super) async fn run(
        &self,
        body: &mut Body,
        irreversible: &mut ValueTable,
    ) -> Result<Option<Intervention>, CheckError> {
        let call = &self.owner.call;
        if let Some(provider) = self.guardrail.provider()
            && !is_granted(&call.live.policy, &call.caller.key, provider)
        {
            return Err(CheckError::Forbidden(provider.to_owned()));
        }
        let (format, source) = body.unreleased();
        let size = source.len();
        let texts = content_of(body)
            .map(|text| text.value.to_string())
            .collect();
        let mut submission = match self.submission(texts, format, source).await {
            Ok(submission) => submission,
            Err(error) => return Ok(Some(Intervention::Block(error.to_string()))),
        };
        let result = self.collect_verdicts(&mut submission).await;
        if let Ok(Some(reason)) = result {
            return Ok(Some(Intervention::Block(reason)));
        }
        // Keep tool definitions unless the service changes tools explicitly. Masking them like ordinary
        // text would garble an agent's tool instructions.
        let keeps_definitions =
            self.guardrail.action == GuardrailAction::Mask && !submission.changes_tools();
        let changed = match READERS
            .run_if_large(size, move || submission.changed_texts())
            .await
        {
            Ok(changed) => changed,
            Err(error) => return Ok(Some(Intervention::Block(error.to_string()))),
        };
        // Apply the verdicts that did arrive, even if a call has failed and the guardrail fails open.
        let mut is_changed = false;
        for (text, replacement) in content_of(body).zip(changed) {
            let Some(replacement) = replacement else {
                continue;
            };
            if text.is_definition && keeps_definitions {
                continue;
            }
            if self.guardrail.action == GuardrailAction::Mask {
                irreversible.note_irreversible(&text.value, &replacement);
            }
            text.replace(&replacement);
            is_changed = true;
        }
        if !is_changed || self.guardrail.action != GuardrailAction::Block {
            result?;
        }
        Ok(is_changed.then_some(Intervention::Replace))
    }

    async fn submission(
        &self,
        texts: Vec<String>,
        format: Format,
        source: Bytes,
    ) -> Result<Submission, TooLarge> {
        let call = &self.owner.call;
        let scope = digest([
            call.caller.owner().as_bytes(),
            call.caller.user.as_deref().unwrap_or_default().as_bytes(),
            self.owner.model.as_bytes(),
            self.direction.as_str().as_bytes(),
            &self.guardrail.version,
        ]);
        let skipped = self.owner.skipped_before(self.guardrail);
        let takes_structure = matches!(self.checker.api, CheckerApi::Generic { .. });
        let endpoint = call.endpoint;
        let direction = self.direction;
        let size = source.len();
        let read = move || {
            let withheld = withheld_values(&skipped, &format, &source)?;
            let structure = if takes_structure {
                Structure::read(endpoint, direction, &source, &withheld)?
            } else {
                Structure::default()
            };
            Ok(Submission::new(&scope, texts, structure, withheld))
        };
        READERS.run_if_large(size, read).await
    }

    /// Gets a verdict on each submitted item, from the cache or the service. Returns the reason for a block.
    async fn collect_verdicts(
        &self,
        submission: &mut Submission,
    ) -> Result<Option<String>, CheckError> {
        let cache = &self.owner.call.services.verdicts.0;
        for entry in &mut submission.entries {
            entry.changes = cache.get(&entry.id);
        }
        let api = &self.checker.api;
        let mut waiting = submission.calls(api).into_iter();
        let mut running = FuturesUnordered::new();
        let mut outcome = Ok(None);
        loop {
            for indexes in waiting.by_ref().take(CONCURRENCY - running.len()) {
                let request =
                    api.request(self.direction, self.subject(), &submission.select(&indexes));
                let call =
                    ServiceCall::new(&self.owner.call, self.checker, request.to_string().into());
                running.push(async move { (indexes, call.send().await) });
            }
            let Some((indexes, response)) = running.next().await else {
                return outcome;
            };
            let verdict = response.and_then(|body| {
                api.verdict(&body, &submission.select(&indexes))
                    .ok_or(CheckError::Invalid)
            });
            let changes = match verdict {
                // With `fail_open` the content passes anyway, so start no more calls but use the verdicts
                // of running ones.
                Err(error) if self.checker.fail_open => {
                    outcome = Err(error);
                    waiting = Vec::new().into_iter();
                    continue;
                }
                Err(error) => return Err(error),
                Ok(Verdict::Pass(changes)) => changes,
                // The service does not say which entry it blocks, so no verdict of this call is cached.
                Ok(Verdict::Block(reason)) if self.guardrail.action != GuardrailAction::Log => {
                    return Ok(Some(reason));
                }
                Ok(Verdict::Block(reason)) => {
                    outcome = Ok(Some(reason));
                    vec![Vec::new(); indexes.len()]
                }
            };
            for (index, changes) in indexes.into_iter().zip(changes) {
                let entry = &mut submission.entries[index];
                // An entry that was resent as context keeps its earlier changes, so the provider's prompt
                // cache stays valid.
                if entry
                    .changes
                    .as_ref()
                    .is_none_or(|known| known.is_empty() && !changes.is_empty())
                {
                    cache.insert(entry.id, entry.changes.insert(changes.into()).clone());
                }
            }
        }
    }

    fn subject(&self) -> Subject<'_> {
        let call = &self.owner.call;
        Subject {
            request_id: &call.origin.request_id,
            key: &call.caller.key.name,
            team: call.caller.key.team.as_deref(),
            user: call.caller.user.as_deref(),
            model: &self.owner.model,
        }
    }
}

fn content_of(body: &mut Body) -> impl Iterator<Item = &mut Text> {
    body.texts()
        .filter(|text| text.is_content && !text.value.trim().is_empty())
}

/// Returns the values that the built-in guardrails among `guardrails` find in a body.
fn withheld_values(
    guardrails: &[Arc<Guardrail>],
    format: &Format,
    source: &Bytes,
) -> Result<WithheldValues, TooLarge> {
    let mut values = Vec::new();
    for guardrail in guardrails {
        let Checker::Builtin(detector) = &guardrail.checker else {
            continue;
        };
        let mut body = Body::new(format.clone());
        body.push(source.clone(), true)?;
        for text in body.texts() {
            for finding in text.scan(detector) {
                values.push(text.value[finding.range].to_owned());
            }
        }
    }
    WithheldValues::new(values)
}

/// Returns true if the key, its team and its customer all allow the provider. The provider may still be
/// unavailable for model requests, as at an edge site that has it only for guardrails.
fn is_granted(policy: &policy::Snapshot, key: &policy::VirtualKey, provider: &str) -> bool {
    let mut restrictions = policy.restrictions(key.team.as_deref(), key.customer.as_deref());
    key.grants.iter().any(|grant| *grant.provider == *provider)
        && restrictions.all(|it| it.allows(provider, |_| true))
}
