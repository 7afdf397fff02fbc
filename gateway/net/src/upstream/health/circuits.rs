//! The circuit breakers of one endpoint.
//!
//! A part of the endpoint has a breaker only after a failure, so a request to a healthy endpoint reads an
//! empty list. Neither reading nor writing takes a lock: a change replaces the list or one breaker
//! atomically.
//!
//! For example, after model A fails with credential 1, the list has one breaker. Requests for A with
//! credential 2, and all requests for model B, are not affected by it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};

use super::breaker::{Availability, Breaker};
use super::failure::RequestTraits;
use super::{MIN_WEIGHT, permille};

/// The maximum breakers of one endpoint. When the list is full, the breaker that expires first is dropped.
const MAX_CIRCUITS: usize = 1_000;

/// An outage counts as lasting once its failures span this long, so that a retry will not bridge it.
const LASTING_OUTAGE: Duration = Duration::from_secs(5);

/// A part of an endpoint that can fail. The default is the whole endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Scope {
    /// An id from `Upstream::credential_ids`, or `None` for all credentials.
    pub credential: Option<u64>,
    /// The model, as the provider names it; `None` for all models.
    pub model: Option<Arc<str>>,
}

impl Scope {
    pub(super) fn covers(&self, credential: Option<u64>, model: Option<&str>) -> bool {
        (self.credential.is_none() || self.credential == credential)
            && (self.model.is_none() || self.model.as_deref() == model)
    }
}

#[derive(Debug)]
pub(super) struct Circuit {
    pub scope: Scope,
    breaker: ArcSwap<Breaker>,
    /// The latest failure, in words for operators.
    pub last_error: ArcSwapOption<String>,
}

impl Circuit {
    pub(super) fn breaker(&self) -> Breaker {
        **self.breaker.load()
    }

    /// Applies `change` atomically, and returns the breaker as it was before.
    pub(super) fn update(&self, change: impl Fn(&mut Breaker)) -> Breaker {
        *self.breaker.rcu(|current| {
            let mut next = **current;
            change(&mut next);
            next
        })
    }
}

/// The combined verdict of the circuit breakers that cover one request.
#[derive(Clone, Copy, Debug)]
pub struct CircuitStatus {
    pub availability: Availability,
    weight: f64,
}

impl CircuitStatus {
    /// Lowers a load balancing weight, given in thousandths, according to recent failures.
    pub fn scale(self, weight_permille: u16) -> u16 {
        if weight_permille == 0 || self.availability >= Availability::LastResort {
            return 0;
        }
        permille(self.weight.max(MIN_WEIGHT) * f64::from(weight_permille) / 1_000.0).max(1)
    }
}

/// The recent failures of a credential and model, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailureHistory {
    None,
    RecentFailure,
    LastingOutage,
}

#[derive(Debug, Default)]
pub struct Circuits(ArcSwap<Vec<Arc<Circuit>>>);

impl Circuits {
    /// Returns true if nothing has failed lately.
    pub fn is_empty(&self) -> bool {
        self.0.load().is_empty()
    }

    /// Combines the breakers of one credential or, with `None`, those that apply to all credentials.
    pub fn status(
        &self,
        credential: Option<u64>,
        model: Option<&str>,
        request: RequestTraits,
        now: Instant,
    ) -> CircuitStatus {
        let mut status = CircuitStatus {
            availability: Availability::Available,
            weight: 1.0,
        };
        self.for_each_covering(credential, model, |circuit| {
            let breaker = circuit.breaker();
            if circuit.scope.credential == credential && !breaker.admits_probe(request, now) {
                status.availability = status.availability.max(breaker.availability(request, now));
                status.weight *= breaker.weight(now);
            }
        });
        status
    }

    /// Returns the recent failures of this credential with this model. Failures with other credentials count
    /// only once they are a lasting outage of the model or the endpoint.
    pub fn history(
        &self,
        credential: Option<u64>,
        model: Option<&str>,
        now: Instant,
    ) -> FailureHistory {
        let mut history = FailureHistory::None;
        self.for_each_covering(credential, model, |circuit| {
            let breaker = circuit.breaker();
            let outage = breaker
                .outage(now)
                .filter(|outage| outage.recovered_at.is_none());
            if outage.is_some_and(|outage| outage.since + LASTING_OUTAGE <= outage.last_failure) {
                history = FailureHistory::LastingOutage;
            } else if circuit.scope.credential == credential && breaker.has_failed_lately(now) {
                history = history.max(FailureHistory::RecentFailure);
            }
        });
        history
    }

    pub(super) fn for_each_covering(
        &self,
        credential: Option<u64>,
        model: Option<&str>,
        mut visit: impl FnMut(&Circuit),
    ) {
        for circuit in self.0.load().iter() {
            if circuit.scope.covers(credential, model) {
                visit(circuit);
            }
        }
    }

    pub(super) fn all(&self) -> Arc<Vec<Arc<Circuit>>> {
        self.0.load_full()
    }

    pub(super) fn get(&self, scope: &Scope) -> Option<Arc<Circuit>> {
        find(&self.0.load(), scope).cloned()
    }

    /// Returns the breaker of `scope`, and creates it if needed. `last_success` is the endpoint's last
    /// success, which a new breaker assumes as its own.
    pub(super) fn find_or_insert(
        &self,
        scope: &Scope,
        last_success: Option<Instant>,
        now: Instant,
    ) -> Arc<Circuit> {
        if let Some(known) = self.get(scope) {
            return known;
        }
        let new = Arc::new(Circuit {
            scope: scope.clone(),
            breaker: ArcSwap::from_pointee(Breaker::new(last_success, now)),
            last_error: ArcSwapOption::empty(),
        });
        let before = self.0.rcu(|current| {
            let mut circuits = current.to_vec();
            if find(current, scope).is_none() {
                if circuits.len() >= MAX_CIRCUITS {
                    circuits.sort_by_cached_key(|circuit| circuit.breaker().expires_at(now));
                    circuits.remove(0);
                }
                circuits.push(Arc::clone(&new));
            }
            circuits
        });
        // Another thread may have inserted a breaker for the scope first, and that breaker wins.
        find(&before, scope).cloned().unwrap_or(new)
    }

    pub(super) fn remove(&self, is_removed: impl Fn(&Circuit) -> bool) {
        if self.0.load().iter().any(|circuit| is_removed(circuit)) {
            self.0.rcu(|current| {
                Vec::from_iter(
                    current
                        .iter()
                        .filter(|circuit| !is_removed(circuit))
                        .cloned(),
                )
            });
        }
    }
}

fn find<'a>(circuits: &'a [Arc<Circuit>], scope: &Scope) -> Option<&'a Arc<Circuit>> {
    circuits.iter().find(|circuit| circuit.scope == *scope)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_circuits_is_bounded() {
        let circuits = Circuits::default();
        let start = Instant::now();
        let scope = |number| Scope {
            credential: Some(number),
            model: None,
        };
        for number in 0..MAX_CIRCUITS as u64 + 10 {
            circuits.find_or_insert(&scope(number), None, start + Duration::from_millis(number));
        }
        assert_eq!(circuits.all().len(), MAX_CIRCUITS);
        assert!(circuits.get(&scope(9)).is_none() && circuits.get(&scope(10)).is_some());
    }
}
