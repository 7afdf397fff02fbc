//! Batches: what their requests have used, each at the price of its model.
//!
//! OpenAI sums the tokens up in the batch object. That is enough if all requests have one model,
//! whose price does not depend on the length of a prompt. Otherwise the results are read.

use std::sync::Arc;

use bytes::Bytes;
use cluster_store::{Basis, EndReason, UsageDetails};
use gateway_config::live::LiveConfig;
use gateway_config::prices::is_same_model;
use gateway_protocol::meter::{Meter, ServedBy};
use gateway_protocol::request::batch::TIER;
use gateway_protocol::{BatchState, PriceTerms, anthropic, openai};
use http::StatusCode;
use http_body_util::BodyExt;
use policy::{BillingUnit, NanoUsd, Price, Usage};

use super::settle::JobResult;
use crate::endpoints::batches::{described_file, listed, shown_batch, state_of};
use crate::endpoints::objects::ObjectAccount;
use crate::intake::route::ObjectKind;
use crate::settlement::account::{AttemptTarget, RequestCost, StatedTerms};
use crate::settlement::pending_jobs::{BatchEstimate, Job};
use crate::state::services::Services;

/// Longest result that is read, in bytes. The usage of longer ones is estimated.
const LINE_MAX: usize = 8 * 1024 * 1024;

/// Reads the provider's response to a poll. `None`: the batch still runs, or its results cannot be read.
pub(super) async fn read(
    services: &Services,
    job: &Job,
    estimate: &BatchEstimate,
    account: &ObjectAccount,
    kind: ObjectKind,
    body: &Bytes,
) -> Option<JobResult> {
    let mut state = state_of(kind, body);
    if !state.has_ended {
        return None;
    }
    // Azure may report no endpoint, or that of chat for all batches.
    let called = estimate.path.as_deref().and_then(openai::batch::endpoint);
    state.endpoint = called.or(state.endpoint);
    let results = match kind {
        ObjectKind::MessageBatch => {
            Some(format!("{}/{}/results", kind.collection(), job.object.id))
        }
        _ => state
            .output_file
            .as_ref()
            .map(|id| format!("/files/{id}/content")),
    };
    let by_sums = BatchBill::new(services, job, estimate).with_sums(&state);
    let bill = match (results, by_sums) {
        (None, by_sums) => by_sums.unwrap_or_else(|| BatchBill::new(services, job, estimate)),
        (_, Some(by_sums)) if !may_cost_more_than_sums(&state) => by_sums,
        (Some(results), by_sums) => {
            let mut bill = BatchBill::new(services, job, estimate);
            let id = &job.details.record.request_id;
            let response = account.get(services, id, &results).await?;
            let is_read = read_results(response, kind, &state, &mut bill).await?;
            match by_sums {
                Some(by_sums) if !is_read || !bill.is_exact && bill.cost < by_sums.cost => {
                    BatchBill {
                        is_exact: false,
                        ..by_sums
                    }
                }
                _ if is_read => bill,
                _ => return Some(lost(estimate)),
            }
        }
    };
    let mut objects = Vec::new();
    for id in state.files() {
        let now = services.clock.now();
        objects.push(described_file(services, account, &job.object.owner, id, now).await);
    }
    Some(JobResult {
        objects,
        body: listed(&shown_batch(kind, body)),
        ..bill.result(&state)
    })
}

/// What a batch is charged with that the provider does not know any more, or that never ended.
pub(super) fn lost(estimate: &BatchEstimate) -> JobResult {
    JobResult {
        usage: Usage::default(),
        cost: NanoUsd(estimate.cost),
        basis: Basis::PartialEstimate,
        end: EndReason::UpstreamError,
        details: None,
        objects: Vec::new(),
        body: None,
    }
}

/// The sums of a batch lack the fees of tools, and do not say which tokens are images or audio.
fn may_cost_more_than_sums(state: &BatchState) -> bool {
    use gateway_protocol::ApiOperation::{Completions, Embeddings};
    !matches!(state.endpoint, Some(Completions | Embeddings))
}

fn has_images(state: &BatchState) -> bool {
    state
        .endpoint
        .is_some_and(|endpoint| endpoint.unit() == BillingUnit::Image)
}

fn batch_terms() -> PriceTerms {
    PriceTerms {
        tier: Some(TIER.into()),
        ..PriceTerms::default()
    }
}

/// Reads the results line by line. Returns false if their owner has deleted them, or if the credential may
/// not read them and there are sums. `None`: they are not complete, or the provider does not send them.
async fn read_results(
    response: Result<http::Response<gateway_net::upstream::ResponseBody>, StatusCode>,
    kind: ObjectKind,
    state: &BatchState,
    bill: &mut BatchBill<'_>,
) -> Option<bool> {
    let mut body = match response {
        Ok(response) => response.into_body(),
        Err(StatusCode::NOT_FOUND) => return Some(false),
        Err(StatusCode::FORBIDDEN) if state.usage.is_some() => return Some(false),
        Err(_) => return None,
    };
    let mut lines = Lines::default();
    while let Some(frame) = body.frame().await {
        let data = frame.ok()?.into_data().unwrap_or_default();
        lines.push(&data, |line| bill.read(kind, state, line));
    }
    lines.end(|line| bill.read(kind, state, line));
    Some(true)
}

/// Cuts a stream of bytes into lines.
#[derive(Debug, Default)]
struct Lines {
    begun: Vec<u8>,
    /// The present line is too long.
    is_skipped: bool,
}

impl Lines {
    /// Calls `on_line` for each complete line; `None` stands for one that is too long.
    fn push(&mut self, mut data: &[u8], mut on_line: impl FnMut(Option<&[u8]>)) {
        while let Some(end) = memchr::memchr(b'\n', data) {
            self.extend(&data[..end]);
            self.end(&mut on_line);
            data = &data[end + 1..];
        }
        self.extend(data);
    }

    fn extend(&mut self, part: &[u8]) {
        self.is_skipped |= self.begun.len() + part.len() > LINE_MAX;
        if self.is_skipped {
            self.begun = Vec::new()
        } else {
            self.begun.extend_from_slice(part)
        }
    }

    /// Ends the present line.
    fn end(&mut self, mut on_line: impl FnMut(Option<&[u8]>)) {
        match std::mem::take(&mut self.is_skipped) {
            true => on_line(None),
            false if self.begun.is_empty() => {}
            false => on_line(Some(&self.begun)),
        }
        self.begun.clear();
    }
}

/// Sums up what the requests of a batch cost.
struct BatchBill<'a> {
    estimate: &'a BatchEstimate,
    /// Its models that are still configured.
    models: Vec<AttemptTarget>,
    usage: Usage,
    cost: NanoUsd,
    is_exact: bool,
    details: UsageDetails,
}

impl<'a> BatchBill<'a> {
    fn new(services: &Services, job: &Job, estimate: &'a BatchEstimate) -> Self {
        let live = services.live.load_full();
        let models = estimate.models.iter();
        let models: Vec<_> = models.filter_map(|name| target(&live, job, name)).collect();
        if models.is_empty() {
            tracing::warn!(
                id = job.object.id,
                "the models of a batch are not configured any more: its cost is estimated"
            );
        }
        BatchBill {
            estimate,
            is_exact: models.len() == estimate.models.len(),
            models,
            usage: Usage::default(),
            cost: NanoUsd::ZERO,
            details: UsageDetails {
                service_tier: Some(TIER.to_owned()),
                ..UsageDetails::default()
            },
        }
    }

    /// Adds the provider's sums. `None` if there are none, or if they have no single price.
    fn with_sums(mut self, state: &BatchState) -> Option<Self> {
        let has_price = self.is_one_price() && !has_images(state);
        let calls = [(ServedBy::Requested, state.usage.filter(|_| has_price)?)];
        self.add(None, calls.into_iter(), &batch_terms());
        Some(self)
    }

    /// Returns true if the price of a token is the same for all requests.
    fn is_one_price(&self) -> bool {
        match &self.models[..] {
            [one] => has_one_rate(&one.model().price),
            _ => false,
        }
    }

    /// Reads one result. What is too long costs as much as an average request is expected to.
    fn read(&mut self, kind: ObjectKind, state: &BatchState, line: Option<&[u8]>) {
        let Some(line) = line else {
            return self.add_average();
        };
        let response = match kind {
            ObjectKind::MessageBatch => anthropic::batch::response_of(line),
            _ => openai::batch::response_of(line),
        };
        let Some(response) = response else {
            return;
        };
        // The reader for chat accepts both spellings of token counts.
        let endpoint = state
            .endpoint
            .unwrap_or(gateway_protocol::ApiOperation::ChatCompletions);
        let mut meter = Meter::for_json(endpoint);
        meter.on_chunk(response);
        if meter.reported().is_some() {
            let terms = PriceTerms {
                tier: Some(TIER.into()),
                ..meter.terms().clone()
            };
            self.add(meter.served_model(), meter.calls(), &terms);
        } else if (has_images(state) || meter.output_seen() || meter.usage_seen())
            && !meter.saw_error()
        {
            // Models with a price per image report no usage, and some servers only a part of it.
            self.add_average();
        }
    }

    /// Adds what an average request is expected to cost.
    fn add_average(&mut self) {
        let each = self.estimate.cost / self.estimate.requests.max(1);
        self.cost = self.cost.saturating_add(NanoUsd(each));
        self.is_exact = false;
    }

    /// Adds the calls of one response. `served`: the provider's name of its model.
    fn add<'b>(
        &mut self,
        served: Option<&str>,
        calls: impl Iterator<Item = (ServedBy<'b>, Usage)>,
        terms: &PriceTerms,
    ) {
        let is_served = |one: &AttemptTarget| {
            served.is_some_and(|name| is_same_model(&one.model().upstream_name, name))
        };
        let found = self.models.iter().position(is_served);
        let at = found.unwrap_or(0);
        let calls: Vec<(ServedBy<'b>, Usage)> = calls.collect();
        let used = calls
            .iter()
            .fold(Usage::default(), |sum, (_, usage)| sum.plus(usage));
        self.usage = self.usage.plus(&used);
        let Some(target) = self.models.get(at) else {
            return;
        };
        let stated = StatedTerms::for_images(&self.estimate.image_models);
        let bill = RequestCost::new(target, calls.into_iter(), terms, stated);
        self.cost = self.cost.saturating_add(bill.cost);
        self.is_exact &= bill.is_exact;
        let others = bill
            .details
            .map(|details| details.models)
            .unwrap_or_default();
        if at > 0 {
            let name = target.model().name.to_string();
            self.details.add(&name, &used, bill.cost);
        } else {
            for other in others {
                self.details.add(&other.model, &other.usage, other.cost);
            }
        }
    }

    fn result(self, state: &BatchState) -> JobResult {
        let cost = if self.models.is_empty() {
            NanoUsd(self.estimate.cost)
        } else {
            self.cost
        };
        JobResult {
            usage: self.usage,
            cost,
            basis: match self.is_exact {
                _ if self.usage.is_zero() && cost == NanoUsd::ZERO => Basis::None,
                true => Basis::Reported,
                false => Basis::PartialEstimate,
            },
            end: if state.has_failed {
                EndReason::UpstreamError
            } else {
                EndReason::Success
            },
            details: Some(Box::new(self.details)),
            objects: Vec::new(),
            body: None,
        }
    }
}

/// Returns true if the price of batches does not depend on the length of the prompt.
fn has_one_rate(price: &Price) -> bool {
    let tier = price.tiers.iter().find(|(name, _)| **name == *TIER);
    let table = tier.map_or(&price.standard, |(_, table)| table);
    table.above.is_empty()
}

fn target(live: &Arc<LiveConfig>, job: &Job, name: &str) -> Option<AttemptTarget> {
    let object = &job.object;
    Some(AttemptTarget {
        live: live.clone(),
        model: live.policy.model_of(&object.provider, name)?,
        provider: object.provider.as_str().into(),
        credential: object.credential.as_str().into(),
        endpoint: object.endpoint,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_found_in_any_chunks() {
        let long = "x".repeat(LINE_MAX + 1);
        let text = format!("a\nbc\n\n{long}\nd");
        for size in [1_000_000, text.len()] {
            let mut lines = Lines::default();
            let mut seen = Vec::new();
            let mut on_line = |line: Option<&[u8]>| seen.push(line.map(<[u8]>::to_vec));
            for chunk in text.as_bytes().chunks(size) {
                lines.push(chunk, &mut on_line);
            }
            lines.end(&mut on_line);
            let expected = [Some("a"), Some("bc"), None, Some("d")];
            let expected = expected.map(|line| line.map(|line| line.as_bytes().to_vec()));
            assert_eq!(seen, expected);
        }
    }
}
