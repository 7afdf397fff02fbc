//! Admits a request that is never sent, for explanations and for simulations of recorded traffic.
//!
//! It takes the steps of the hook `limits`: estimate the demand of each choice, ask the limits, and
//! narrow a rejected request until it fits.

use std::sync::Arc;

use policy::{
    AdmissionDecision, AdmissionPreview, Candidate, Choice, ModelId, Rejection, Scope, Snapshot,
    Timestamp, VirtualKey,
};

use crate::limits::clamp;
use crate::limits::demand::RequestProfile;

/// A request that has its upstream choices.
pub(super) struct DryRun<'a> {
    pub policy: &'a Snapshot,
    pub key: Arc<VirtualKey>,
    pub user: Option<Arc<Scope>>,
    pub now: Timestamp,
    pub choices: Vec<Choice>,
    pub profile: RequestProfile,
}

/// A function of `policy` that judges candidates, such as `admit` or `preview`.
type Question<C, T> = fn(&Snapshot, &VirtualKey, Option<&Arc<Scope>>, &C, Timestamp) -> T;

/// An answer of the limits.
pub(super) trait Verdict {
    fn rejection(&self) -> Option<&Rejection>;
}

impl Verdict for AdmissionPreview {
    fn rejection(&self) -> Option<&Rejection> {
        self.outcome.as_ref().err().map(Box::as_ref)
    }
}

impl Verdict for AdmissionDecision {
    fn rejection(&self) -> Option<&Rejection> {
        match self {
            Self::Admit(_) => None,
            Self::Reject(rejection) => Some(rejection),
        }
    }
}

/// The last verdict of an admission, and how it came about.
pub(super) struct Admission<V> {
    pub verdict: V,
    pub candidates: Vec<Candidate>,
    /// The earlier rejections, each with the choices that it has removed.
    pub narrowed_by: Vec<(Rejection, Vec<Choice>)>,
}

impl DryRun<'_> {
    /// Asks the limits of the request's caller.
    pub(super) fn ask<C: ?Sized, T>(&self, question: Question<C, T>, candidates: &C) -> T {
        question(
            self.policy,
            &self.key,
            self.user.as_ref(),
            candidates,
            self.now,
        )
    }

    /// `least` is the shortest response to which the request may be clamped.
    pub(super) fn admit<V: Verdict>(
        &mut self,
        question: Question<[Candidate], V>,
        least: Option<u64>,
        estimate: impl Fn(&RequestProfile, ModelId) -> Candidate,
    ) -> Admission<V> {
        let mut narrowed_by = Vec::new();
        loop {
            let candidates = Vec::from_iter(self.choices.iter().map(|choice| {
                self.profile.select(choice.model);
                estimate(&self.profile, choice.model)
            }));
            let verdict = self.ask(question, &candidates[..]);
            let (profile, choices) = (&mut self.profile, &mut self.choices);
            if let Some(rejection) = verdict.rejection()
                && let Some(removed) =
                    clamp::narrow(profile, least, choices, &candidates, rejection)
            {
                narrowed_by.push((rejection.clone(), removed));
                continue;
            }
            return Admission {
                verdict,
                candidates,
                narrowed_by,
            };
        }
    }
}
