//! Uses what a provider reports about the cached part of a prompt.

use gateway_protocol::meter::Meter;
use policy::{Model, Tokens, Usage};

use super::RequestAccount;
use crate::limits::demand::cache_user;

impl RequestAccount {
    /// Corrects the reservation when a stream first reports its prompt. Some servers begin with zeros,
    /// and report the real usage only at the end.
    pub(super) fn correct_prompt(&mut self) {
        let is_early = |meter: &&Meter| meter.usage_seen() && meter.reported().is_none();
        let meter = self.meter.as_ref().filter(is_early);
        let (Some(meter), Some(served)) = (meter, &self.served) else {
            return;
        };
        let usage = meter.partial(Tokens::ZERO);
        if usage.prompt() == 0 {
            return;
        }
        self.is_prompt_reported = true;
        let model = served.model();
        self.learn_cache(model, &usage);
        let Some(candidate) = self.request.candidates.get(self.choice) else {
            return;
        };
        let output = usage.answer().max(self.likely_output(model));
        let profile = &self.request.profile;
        let demand = profile.with_reported_prompt(&candidate.demand, model, &usage, output);
        if let Some(reservation) = &mut self.guard.reservation {
            reservation.correct(&demand, self.guard.services.clock.now());
        }
    }

    pub(super) fn learn_cache(&self, model: &Model, usage: &Usage) {
        let services = &self.guard.services;
        let user = cache_user(&self.guard.live.policy, &self.request.caller.key, model);
        services.predictor.cache.learn(&user, usage);
        let profile = &self.request.profile;
        let (Some(chain), Some(served)) = (&profile.chain, &self.served) else {
            return;
        };
        let destination = served.live.destination(served.model);
        let dialect = destination.upstream.config.dialect;
        let reports_writes = destination.profile.caches_only_marked(dialect);
        let (size, now) = (profile.prompt_size(model), services.clock.now());
        let prefixes = chain.reusable_prefixes(size);
        let cache = &services.predictor.cache;
        cache.learn_prefixes(&user, prefixes, size, usage, reports_writes, now);
    }
}
