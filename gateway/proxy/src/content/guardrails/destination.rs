//! Which guardrails of a request apply at the provider that it goes to.
//!
//! A guardrail with `except_providers` does not exist for an attempt at one of those, in either
//! direction. Whoever picks a provider sets it as the destination. Until then, and for MCP servers, all
//! guardrails apply, so a path that names no destination checks too much and never too little.

use std::sync::Arc;

use gateway_config::content::Guardrail;
use gateway_config::file::GuardrailAction;
use gateway_content::checker::Direction;

use super::Guardrails;
use crate::reply::error_reply::ErrorReply;

#[derive(Debug, Default)]
pub(super) struct DestinationState {
    provider: Option<Arc<str>>,
    /// The provider whose version of the request was admitted and looked up in the cache.
    admitted_for: Option<Arc<str>>,
    refusals: Vec<(Arc<Guardrail>, ErrorReply)>,
    /// The guardrails whose background check of the request has started.
    observers: Vec<Arc<str>>,
    /// The guardrails from which any destination so far was exempt.
    skipped: Vec<Arc<str>>,
    /// A guardrail has masked signed reasoning for this provider.
    has_changed_reasoning: bool,
}

impl Guardrails {
    pub(crate) fn depend_on_destination(&self) -> bool {
        self.chosen
            .iter()
            .any(|guardrail| !guardrail.except_providers.is_empty())
    }

    pub(crate) fn set_destination(&self, provider: &Arc<str>) {
        let mut state = self.destination.lock();
        state.provider = Some(provider.clone());
        state.has_changed_reasoning = false;
        for guardrail in &self.chosen {
            if !guardrail.applies_at(Some(provider)) && !state.skipped.contains(&guardrail.name) {
                state.skipped.push(guardrail.name.clone());
            }
        }
    }

    /// Returns true if a guardrail has checked every version of the request.
    pub(super) fn has_always_applied(&self, guardrail: &Guardrail) -> bool {
        self.chosen.iter().any(|it| it.name == guardrail.name)
            && !self.destination.lock().skipped.contains(&guardrail.name)
    }

    pub(crate) fn applies(&self, guardrail: &Guardrail) -> bool {
        guardrail.except_providers.is_empty()
            || guardrail.applies_at(self.destination.lock().provider.as_deref())
    }

    /// Records that the request goes on as it was checked for the current destination.
    pub(crate) fn note_admission(&self) {
        let mut state = self.destination.lock();
        state.admitted_for = state.provider.clone();
    }

    /// Returns true if other guardrails apply now than to the request that was admitted.
    pub(crate) fn differ_from_admission(&self) -> bool {
        let state = self.destination.lock();
        self.chosen.iter().any(|guardrail| {
            guardrail.applies_at(state.provider.as_deref())
                != guardrail.applies_at(state.admitted_for.as_deref())
        })
    }

    pub(crate) fn note_refusal(&self, guardrail: &Arc<Guardrail>, refusal: &ErrorReply) {
        let mut state = self.destination.lock();
        if state
            .refusals
            .iter()
            .all(|(known, _)| known.name != guardrail.name)
        {
            state.refusals.push((guardrail.clone(), refusal.clone()));
        }
    }

    /// Returns an earlier refusal that also holds for the current destination.
    pub(crate) fn known_refusal(&self) -> Option<ErrorReply> {
        let state = self.destination.lock();
        let mut refusals = state.refusals.iter();
        refusals
            .find(|(guardrail, _)| guardrail.applies_at(state.provider.as_deref()))
            .map(|(_, refusal)| refusal.clone())
    }

    pub(crate) fn note_changed_reasoning(&self) {
        self.destination.lock().has_changed_reasoning = true;
    }

    pub(crate) fn has_changed_reasoning(&self) -> bool {
        self.destination.lock().has_changed_reasoning
    }

    /// Returns the guardrails that may have left values in a body which are not meant for `service`.
    pub(crate) fn skipped_before(&self, service: &Guardrail) -> Vec<Arc<Guardrail>> {
        self.chosen
            .iter()
            .filter(|guardrail| guardrail.action != GuardrailAction::Log && !guardrail.except_providers.is_empty())
            .filter(|guardrail| guardrail.applies_at(service.provider()))
            // The destination may have changed since the body of a background check was copied.
            .filter(|guardrail| service.runs_in_background() || !self.applies(guardrail))
            .cloned()
            .collect()
    }

    /// Returns the background checks that are due. Each sees a request once, even if it fails over.
    pub(crate) fn claim_background_checks(&self, direction: Direction) -> Vec<Arc<Guardrail>> {
        let mut due = Vec::from_iter(self.in_background(direction).cloned());
        if direction == Direction::Request {
            let observers = &mut self.destination.lock().observers;
            due.retain(|guardrail| !observers.contains(&guardrail.name));
            observers.extend(due.iter().map(|guardrail| guardrail.name.clone()));
        }
        due
    }
}
