//! One attempt at a request for embeddings that its provider gets in parts.
//!
//! All parts go to the same endpoint with the same credential, a few at a time. After the first
//! failure no further part starts. Those in flight complete, because the provider bills them. The
//! attempt then fails with that first error, and the usual retries and failover follow.
//!
//! However the attempt ends, the account gets the usage of the parts that were sent in it.

use std::borrow::Cow;
use std::pin::pin;

use bytes::Bytes;
use cluster_store::Basis;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use gateway_embeddings::{Part, PartReader, PartResponse};
use gateway_net::clock;
use gateway_net::upstream::{Endpoint, SendProgress};
use http::Request;
use http::response::Parts;
use http_body_util::Full;
use pingora_core::protocols::http::ServerSession;
use policy::{Model, Usage};

use super::send::{error_response, on_timeout};
use super::wait::Wait;
use super::{ChoiceTarget, document};
use crate::provider::embedding_parts::EmbeddingParts;
use crate::provider::outcome::Progress;
use crate::provider::outcome::error::AttemptError;
use crate::provider::upstream_response::Body;
use crate::settlement::account::RequestAccount;
use crate::state::context::RequestContext;
use crate::state::offload::Offload;
use crate::state::request_error::RequestError;

/// The most provider requests in flight at once for one embedding request that was split into parts.
const IN_FLIGHT_MAX: usize = 8;

/// The maximum size of a response per text, in bytes. Google needs about 70 KB for 3,072 dimensions.
const VECTOR_BYTES_MAX: usize = 256 * 1024;

/// Converts large embedding responses outside the threads that serve requests.
pub(crate) static CONVERTERS: Offload = Offload::new();

/// Sends the provider requests (parts) into which an embedding request was split, for one attempt.
pub(super) struct PartSender<'a> {
    pub ctx: &'a RequestContext,
    pub choice: &'a ChoiceTarget<'a>,
    pub endpoint: &'a Endpoint,
    /// The method and headers for all parts. Each part replaces the body.
    pub template: Request<Full<Bytes>>,
    pub prefix: Option<Cow<'static, str>>,
    pub path: &'a str,
    pub has_own_credential: bool,
}

/// The tokens that the provider may bill for one attempt.
#[derive(Default)]
struct BilledTokens {
    reported: u64,
    /// The estimated tokens of the parts that are in flight, were lost, or have no usage in their response.
    estimated: u64,
}

impl PartSender<'_> {
    /// Sends the parts that have no vectors yet, and returns the response for the client.
    pub(super) async fn send(
        self,
        session: &mut ServerSession,
        account: &mut RequestAccount,
        parts: &mut EmbeddingParts,
    ) -> Result<Result<(Parts, Body), AttemptError>, RequestError> {
        let mut billed = BilledTokens::default();
        let sent = {
            let sending = pin!(self.send_missing(parts, &mut billed));
            let waiting = Wait {
                ctx: self.ctx,
                until: None,
                begins_early: false,
                progress: None,
            };
            waiting.until_done(session, account, sending).await
        };
        let usage = Usage {
            input: billed.reported + billed.estimated,
            ..Usage::default()
        };
        let basis = if billed.estimated == 0 {
            Basis::Reported
        } else {
            Basis::PartialEstimate
        };
        account.parts_usage = Some(Box::new((usage, basis)));
        if let Some(Err(failure)) = sent? {
            return Ok(Err(failure));
        }

        let vectors: Vec<String> = parts.vectors.drain(..).flatten().collect();
        let size = vectors.iter().map(String::len).sum();
        let model = account.request.model_requested.clone();
        let tokens = parts.tokens;
        let write = move || gateway_embeddings::write_response(&model, vectors, tokens);
        let json = CONVERTERS.run_if_large(size, write).await;
        Ok(Ok(document::response(json)))
    }

    fn model(&self) -> &Model {
        self.ctx.live.policy.model(self.choice.choice.model)
    }

    async fn send_missing(
        &self,
        parts: &mut EmbeddingParts,
        billed: &mut BilledTokens,
    ) -> Result<(), AttemptError> {
        let reserved = parts.reserve_estimate(IN_FLIGHT_MAX, self.ctx.live.bounds.max_memory);
        reserved.map_err(|_| AttemptError::NoMemory)?;
        let reader = parts.reader;
        let texts: usize = parts.requests.iter().map(|part| part.text_count).sum();
        let mut unsent = parts.requests.iter().enumerate();
        let mut in_flight = FuturesUnordered::new();
        let mut first_failure = None;
        loop {
            while first_failure.is_none()
                && in_flight.len() < IN_FLIGHT_MAX
                && let Some((index, part)) =
                    unsent.find(|(index, _)| parts.vectors[*index].is_empty())
            {
                let estimate = self
                    .model()
                    .estimate
                    .estimate(part.text_bytes as u64)
                    .0
                    .max(1);
                billed.estimated += estimate;
                in_flight
                    .push(async move { (index, estimate, self.send_part(part, reader).await) });
            }
            let Some((index, estimate, result)) = in_flight.next().await else {
                return first_failure.map_or(Ok(()), Err);
            };
            match result {
                Ok(response) => {
                    if let Some(tokens) = response.tokens {
                        billed.estimated -= estimate;
                        billed.reported += tokens;
                    }
                    parts.tokens += response.tokens.unwrap_or(estimate);
                    // Reserve for all vectors now. They have similar sizes, and exist twice while the
                    // response is written.
                    let size = response.vectors.first().map_or(0, String::len);
                    if parts.memory.grow_to((2 * size * texts) as u64).is_err() {
                        first_failure.get_or_insert(AttemptError::NoMemory);
                    }
                    parts.vectors[index] = response.vectors;
                }
                Err(failure) => {
                    if failure.outcome().progress == Progress::NotSent
                        || failure.provider_error().is_some()
                    {
                        billed.estimated -= estimate;
                    }
                    first_failure.get_or_insert(failure);
                }
            }
        }
    }

    /// Sends one part. Each part has its own `first_byte` timeout, and all share the `total` one.
    async fn send_part(
        &self,
        part: &Part,
        reader: PartReader,
    ) -> Result<PartResponse, AttemptError> {
        let began = clock::monotonic();
        let limits = &self.choice.time_limits;
        let progress = SendProgress::for_model(self.model().upstream_name.clone());
        let fetching = Box::pin(self.fetch(part, &progress));
        let (head, body) = tokio::time::timeout_at(limits.head_deadline(began).into(), fetching)
            .await
            .map_err(|_| {
                on_timeout(self.endpoint, &progress, began, limits.ends_request(began))
            })??;
        let text_count = part.text_count;
        CONVERTERS
            .run_if_large(body.len(), move || {
                reader.read(&head.headers, &body, text_count)
            })
            .await
            .ok_or_else(|| AttemptError::Invalid("it does not have one vector for each text"))
    }

    async fn fetch(
        &self,
        part: &Part,
        progress: &SendProgress,
    ) -> Result<(Parts, Bytes), AttemptError> {
        let mut request = self.template.clone();
        *request.body_mut() = Full::new(part.body.clone());
        let response = self
            .endpoint
            .send_to(request, self.prefix.as_deref(), self.path, None, progress)
            .await
            .map_err(AttemptError::Send)?;
        if !response.status().is_success() {
            let upstream = self.choice.upstream;
            return Err(
                error_response(self.ctx, upstream, response, self.has_own_credential).await,
            );
        }
        let (head, body) = response.into_parts();
        // Allow six bytes per byte of text, because Cohere repeats the texts and may escape every character.
        let limit = part.text_count * VECTOR_BYTES_MAX + 6 * part.text_bytes;
        let body = document::read(&head.headers, Body::Flowing(body), limit).await?;
        Ok((head, body))
    }
}
