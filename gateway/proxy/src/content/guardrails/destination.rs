//! Which guardrails of a request apply at the provider that it goes to.
//!
//! A guardrail with `except_providers` does not exist for an attempt at one of those, in either
//! direction. Whoever picks a provider sets it as the destination. Until then, and for MCP servers, all
//! guardrails apply, so a path that names no destination checks too much and never too little.

use std::sync::{Arc, MutexGuard, PoisonError};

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
    /// A guardrail with exceptions that could not mask signed reasoning for this provider.
    signed_finding: Option<Arc<str>>,
}

impl Guardrails {
    pub(crate) fn depend_on_destination(&self) -> bool {
        self.chosen
            .iter()
            .any(|guardrail| !guardrail.except_providers.is_empty())
    }

    pub(crate) fn set_destination(&self, provider: &Arc<str>) {
        let mut state = self.destination_state();
        state.provider = Some(provider.clone());
        state.signed_finding = None;
    }

    pub(crate) fn applies(&self, guardrail: &Guardrail) -> bool {
        guardrail.except_providers.is_empty()
            || guardrail.applies_at(self.destination_state().provider.as_deref())
    }

    /// Records that the request goes on as it was checked for the current destination.
    pub(crate) fn note_admission(&self) {
        let mut state = self.destination_state();
        state.admitted_for = state.provider.clone();
    }

    /// Returns true if other guardrails apply now than to the request that was admitted.
    pub(crate) fn differ_from_admission(&self) -> bool {
        let state = self.destination_state();
        self.chosen.iter().any(|guardrail| {
            guardrail.applies_at(state.provider.as_deref())
                != guardrail.applies_at(state.admitted_for.as_deref())
        })
    }

    pub(crate) fn note_refusal(&self, guardrail: &Arc<Guardrail>, refusal: &ErrorReply) {
        let mut state = self.destination_state();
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
        let state = self.destination_state();
        let mut refusals = state.refusals.iter();
        refusals
            .find(|(guardrail, _)| guardrail.applies_at(state.provider.as_deref()))
            .map(|(_, refusal)| refusal.clone())
    }

    pub(crate) fn note_signed_finding(&self, guardrail: &Guardrail) {
        if guardrail.action == GuardrailAction::Mask && !guardrail.except_providers.is_empty() {
            self.destination_state().signed_finding = Some(guardrail.name.clone());
        }
    }

    pub(crate) fn signed_finding(&self) -> Option<Arc<str>> {
        self.destination_state().signed_finding.clone()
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
            let observers = &mut self.destination_state().observers;
            due.retain(|guardrail| !observers.contains(&guardrail.name));
            observers.extend(due.iter().map(|guardrail| guardrail.name.clone()));
        }
        due
    }

    fn destination_state(&self) -> MutexGuard<'_, DestinationState> {
        self.destination
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
