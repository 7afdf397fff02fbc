//! Narrows a request that a limit has refused: lowers its output bound for limits with
//! `on_tight: clamp`, and removes the choices that a spent budget cannot pay for.

use policy::{CEILING_PARTS, Candidate, Choice, LoweredOutput, Model, OnTight, Rejection, Unit};

use super::demand::RequestProfile;

/// Most times that the output bound of one request is lowered. Another round is
/// needed when a further limit has less room.
const CLAMPS_MAX: u8 = 8;

/// The output bounds that limits have left to each response of a request, in tokens.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Clamp {
    by_token_limit: Option<LoweredOutput>,
    /// Does not apply to free models.
    by_budget: Option<LoweredOutput>,
    /// The bound that eventual limits have set for the model that is being tried. It is known only once the
    /// request has its reservation.
    pub by_reservation: Option<LoweredOutput>,
    rounds: u8,
}

impl Clamp {
    /// The bound for a model, if a limit has set one.
    pub(crate) fn of(&self, model: &Model) -> Option<u64> {
        self.lowest(model).map(|lowered| lowered.tokens)
    }

    /// The bound for a model, with the limit that has set it.
    pub(crate) fn lowest(&self, model: &Model) -> Option<&LoweredOutput> {
        if self.rounds == 0 {
            return self.by_reservation.as_ref();
        }
        let by_budget = self.by_budget.iter().filter(|_| !model.price.is_free());
        let all = by_budget.chain(&self.by_token_limit);
        all.chain(&self.by_reservation)
            .min_by_key(|lowered| lowered.tokens)
    }

    /// Lowers the bound to what the limit that refused has left. Returns false if the refusal
    /// stands. `requested` is the request's own bound, `least` the lowest that providers accept. `floor` is
    /// set if the request's bound is a ceiling, and is the length that an ordinary response needs.
    pub(crate) fn lower(
        &mut self,
        rejection: &Rejection,
        requested: u64,
        least: u64,
        floor: Option<u64>,
    ) -> bool {
        let (OnTight::Clamp, Some(left)) = (rejection.on_tight, rejection.max_tokens_left) else {
            return false;
        };
        let may_wait = rejection.reserved > 0 && rejection.queue.is_some();
        let left = match floor {
            // Running requests will release most of what they hold, so waiting for room for the floor is
            // better than a response of a few tokens.
            Some(floor) if left < floor && may_wait => floor,
            // Taking all that is left would block the other agents of the same caller.
            Some(floor) => floor.max(left / CEILING_PARTS).min(left),
            None => left,
        };
        let bound = match rejection.unit {
            Unit::Usd => &mut self.by_budget,
            _ => &mut self.by_token_limit,
        };
        let tokens = left.max(least);
        let before = bound.as_ref().map_or(requested, |before| before.tokens);
        if tokens >= before || self.rounds == CLAMPS_MAX {
            return false;
        }
        self.rounds += 1;
        let limit = rejection.id_text().into();
        *bound = Some(LoweredOutput { tokens, limit });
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
    let floors = candidates.iter().filter_map(|Candidate { demand, .. }| {
        Some(demand.ceiling?.least_output / demand.choices.max(1))
    });
    let floor = floors.max();
    if least.is_some_and(|least| profile.clamp_output(rejection, least, floor)) {
        return Some(Vec::new());
    }
    if rejection.unit != Unit::Usd || candidates.iter().all(Candidate::is_paid) {
        return None;
    }
    let mut candidates = candidates.iter();
    let paid = choices.extract_if(.., |_| candidates.next().is_some_and(Candidate::is_paid));
    Some(Vec::from_iter(paid)).filter(|paid| !paid.is_empty())
}
