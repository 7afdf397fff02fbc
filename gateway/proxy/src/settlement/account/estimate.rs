//! Estimates the usage that a provider has not reported.
//!
//! Disconnects, timeouts, lost connections, crashes, zeros and absent counts all end here. What the
//! provider has counted stays. The rest is what reservations take for the likely use: the prompt with its
//! usual cached part, and the output of this key's recent responses.
//!
//! Example: a stream is cut off after 40 tokens of text. The key's responses from this model average 300
//! tokens of hidden reasoning, so the estimate is the likely prompt, 40 tokens of output and 300 of
//! reasoning.

use gateway_protocol::meter::Meter;
use policy::{Capability, Model, OutputLength, Tokens, Usage};

use super::RequestAccount;
use crate::limits::demand::{COLD_OUTPUT, cache_user};

impl RequestAccount {
    /// What the provider probably bills if the current attempt ends now. `meter` has read its response
    /// so far.
    pub(super) fn likely_usage(&self, meter: Option<&Meter>) -> Usage {
        let profile = &self.request.profile;
        let served = self.served.as_ref();
        let Some(served) = served.filter(|_| !profile.endpoint.counts_tokens()) else {
            return Usage::default();
        };
        let model = served.model();
        if self.is_media() {
            return profile.billed_usage(model, None, 0).0;
        }
        let mut usage = meter.map_or_else(Usage::default, |it| it.partial(Tokens::ZERO));
        if usage.prompt() == 0 {
            usage = usage.plus(&self.likely_prompt(model));
        }
        if meter.is_some_and(Meter::has_counted_output) {
            return usage;
        }
        let has_finished = meter.is_some_and(|it| it.saw_finish() || it.saw_terminal());
        let mean = self.mean_output(model, has_finished);
        let responses = profile.answers.max(1);
        let most = profile.most_output(model).saturating_mul(responses);
        let hidden = mean
            .hidden
            .max(self.unseen_reasoning)
            .saturating_mul(responses);
        let room = most.saturating_sub(usage.answer());
        usage.reasoning += hidden.saturating_sub(usage.reasoning).min(room);
        // A provider stops a stream without a reader, but completes and bills any other response.
        if !self.request.stream && !has_finished {
            let all = mean.all.saturating_mul(responses).min(most);
            usage = usage.plus(&profile.answer.usage(0, all.saturating_sub(usage.answer())));
        }
        usage
    }

    /// Returns an estimated usage for a translated response that has ended without a usage.
    pub(crate) fn missing_usage(&self) -> Option<Usage> {
        let meter = self.meter.as_ref()?;
        let is_missing = (meter.saw_finish() || meter.saw_terminal()) && meter.reported().is_none();
        is_missing.then(|| self.likely_usage(Some(meter)))
    }

    fn likely_prompt(&self, model: &Model) -> Usage {
        let media = self.request.profile.media.usage_at(&model.identity);
        let candidate = self.request.candidates.get(self.choice);
        let cached = candidate.map_or(Tokens::ZERO, |it| it.demand.cached);
        let user = cache_user(&self.guard.live.policy, &self.request.caller.key, model);
        let cache = &self.guard.services.predictor.cache;
        let mut usage = cache.divide(user, self.prompt_estimate, cached);
        // Move the prompt's audio and video tokens out of `input`, because they have their own prices.
        usage.audio_input = media.audio_input.min(usage.input);
        usage.video_input = media.video_input.min(usage.input - usage.audio_input);
        usage.input -= usage.media_input();
        usage
    }

    /// Returns the mean output length of this key's responses from the model. Until one has reported its
    /// usage, the default of reservations applies.
    fn mean_output(&self, model: &Model, has_finished: bool) -> OutputLength {
        let lengths = &self.guard.services.predictor.output;
        let learnt = lengths.mean(&self.request.caller.key.name, &model.name);
        let reasons = model.capabilities.supports(Capability::Reasoning) == Some(true);
        learnt.unwrap_or(OutputLength {
            all: COLD_OUTPUT,
            hidden: COLD_OUTPUT * u64::from(reasons && !has_finished),
        })
    }
}
