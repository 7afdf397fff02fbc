//! Narrows a request that a limit has refused: lowers its output bound for limits with
//! `on_tight: clamp`, and removes the choices that a spent budget cannot pay for.

use policy::{Candidate, Choice, Model, OnTight, Rejection, Unit};

use super::demand::RequestProfile;

/// Most times that the output bound of one request is lowered. Another round is
/// needed when a further limit has less room.
const CLAMPS_MAX: u8 = 8;

/// The output bounds that limits have left to each response of a request, in tokens.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Clamp {
    by_token_limit: Option<u64>,
    /// Does not apply to free models.
    by_budget: Option<u64>,
    rounds: u8,
}

impl Clamp {
    /// The bound for a model, if a limit has set one.
    pub(crate) fn of(&self, model: &Model) -> Option<u64> {
        let by_budget = self.by_budget.filter(|_| !model.price.is_free());
        by_budget.into_iter().chain(self.by_token_limit).min()
    }

    /// Lowers the bound to what the limit that refused has left. Returns false if the refusal
    /// stands. `requested` is the request's own bound, `least` the lowest that providers accept.
    pub(crate) fn lower(&mut self, rejection: &Rejection, requested: u64, least: u64) -> bool {
        let (OnTight::Clamp, Some(left)) = (rejection.on_tight, rejection.max_tokens_left) else {
            return false;
        };
        let bound = match rejection.unit {
            Unit::Usd => &mut self.by_budget,
            _ => &mut self.by_token_limit,
        };
        let lower = left.max(least);
        if lower >= bound.unwrap_or(requested) || self.rounds == CLAMPS_MAX {
            return false;
        }
        self.rounds += 1;
        *bound = Some(lower);
        true
    }
}

/// Makes a rejected request smaller: shortens its response, down to `least` tokens, or else removes the
/// choices that a spent budget cannot pay for. Admission and its dry runs repeat this until the request fits.
///
/// Returns the removed choices, or `None` if the rejection stands. `candidates` has the demand of each choice.
pub(crate) fn narrow(
    profile: &mut RequestProfile,
    least: Option<u64>,
    choices: &mut Vec<Choice>,
    candidates: &[Candidate],
    rejection: &Rejection,
) -> Option<Vec<Choice>> {
    if least.is_some_and(|least| profile.clamp_output(rejection, least)) {
        return Some(Vec::new());
    }
    if rejection.unit != Unit::Usd || candidates.iter().all(Candidate::is_paid) {
        return None;
    }
    let mut candidates = candidates.iter();
    let paid = choices.extract_if(.., |_| candidates.next().is_some_and(Candidate::is_paid));
    Some(Vec::from_iter(paid)).filter(|paid| !paid.is_empty())
}
