//! Describes a request as a turn of an agent's session, so that reports can explain its cache misses.

use cluster_store::Basis;
use cluster_store::sessions::facts_to_text;
use gateway_protocol::meter::Meter;
use policy::{CacheFacts, SHORTEST_CACHED_PROMPT, Usage};

use super::{AttemptTarget, RequestAccount};
use crate::routing::affinity::hash_of;

impl RequestAccount {
    /// Names the session by its first messages, if the client does not name it.
    pub(super) fn name_session(&mut self) {
        if let (Some(session), Some(chain)) =
            (&self.guard.origin.session, &self.request.profile.chain)
            && session.id.is_none()
        {
            self.guard.outcome.session = Some(session.id_of_task(&chain.outline));
        }
    }

    /// Returns the stored form of what decides about the provider's cache; `None` if the request has no session,
    /// or no prompt that a provider would cache.
    pub(super) fn cache_facts(&self, usage: &Usage, basis: Basis) -> Option<String> {
        let session = self.guard.origin.session.as_ref()?;
        let (served, stored) = (self.served.as_ref()?, &self.request.stored);
        let is_at_provider = stored.previous_response.is_some()
            || stored.conversation.is_some()
            || stored.continues_thread;
        let outline = self.request.profile.chain.as_ref().map(|it| &it.outline);
        if usage.prompt() < SHORTEST_CACHED_PROMPT || (outline.is_none() && !is_at_provider) {
            return None;
        }
        let destination = served.live.destination(served.model);
        let dialect = destination.upstream.config.dialect;
        let reports_writes = destination.profile.caches_only_marked(dialect);
        let [short, long] = destination.profile.cache_write_minutes(dialect);
        let stated = outline.and_then(|it| it.lifetime_minutes);
        let lifetime_minutes = match (usage.cache_write, usage.cache_write_1h) {
            (1.., _) => short,
            (0, 1..) => long,
            (0, 0) => stated.filter(|_| !reports_writes).unwrap_or(0),
        };
        // The usage of several calls, as with a provider's own tools, is not that of one prompt.
        let has_several_calls = self.meter.as_ref().is_some_and(Meter::has_several_calls);
        let is_one_prompt = !has_several_calls && !usage.has_tool_fees();
        let account = [&*served.provider, "/", &served.credential];
        // Providers that cache only what is marked ignore `prompt_cache_key`.
        let cache_key = outline
            .filter(|_| !reports_writes)
            .map_or(0, |it| it.cache_key);
        Some(facts_to_text(&CacheFacts {
            prompt: outline
                .filter(|_| !is_at_provider)
                .map(|it| session.digests(it)),
            model: hash_of([&*served.model().base_model]) as u16,
            account: (hash_of(account) ^ served.endpoint ^ cache_key) as u16,
            lifetime_minutes,
            saving_per_thousand: self.saving_per_thousand(served, usage),
            is_reported: is_one_prompt && (basis == Basis::Reported || self.is_prompt_reported),
            reports_writes,
        }))
    }

    /// Returns how many nano-dollars less 1,000 of the uncached tokens would have cost from the cache.
    fn saving_per_thousand(&self, served: &AttemptTarget, usage: &Usage) -> u32 {
        let reported = self.meter.as_ref().map(Meter::terms);
        let terms = reported.unwrap_or(served.terms(&self.request.profile));
        let rates = served
            .model()
            .price
            .quote(terms.as_terms(), usage.prompt())
            .rates;
        // Missed tokens are at the start of the prompt, so they were written to the cache if any were.
        let mut paid = Usage {
            cache_write: usage.cache_write,
            cache_write_1h: usage.cache_write_1h,
            ..Usage::default()
        };
        if paid.is_zero() {
            paid.input = usage.input;
        }
        let read = Usage {
            cache_read: paid.prompt(),
            ..Usage::default()
        };
        let saving = rates.cost(&paid).0.saturating_sub(rates.cost(&read).0);
        let saving = saving.saturating_mul(1_000).checked_div(paid.prompt());
        saving.unwrap_or(0).try_into().unwrap_or(u32::MAX)
    }
}
