//! The addresses of a name, and the health of each.
//!
//! `pingora-load-balancing` keeps the last successful lookup and spreads new connections over it.
//! No address is ever excluded: a request takes the best ones by [`Rank`], even if all have failed.
//!
//! Only a failed connection attempt or health check counts against an address for all requests.
//! Other failures count for their model, in [`FailureStreaks`].

use std::collections::{BTreeSet, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use async_trait::async_trait;
use parking_lot::Mutex;
use pingora::lb::discovery::ServiceDiscovery;
use pingora::lb::selection::RoundRobin;
use pingora::lb::{Backend, Backends, Extensions, LoadBalancer};
use pingora_core::{ErrorType, OrErr};
use tokio::time::Instant;

use super::failure_streaks::FailureStreaks;
use crate::upstream::SendProgress;
use crate::upstream::error::{ConnectError, find};

/// Most addresses of a name that are used.
const ADDRESSES_MAX: usize = 256;

/// Looks up the addresses that a client may dial.
#[async_trait]
pub(in crate::upstream) trait Resolve: Send + Sync {
    async fn resolve(&self) -> Result<Vec<SocketAddr>, ConnectError>;
}

/// One address of a name.
#[derive(Debug)]
pub(in crate::upstream) struct Address {
    pub(in crate::upstream) socket: SocketAddr,
    /// The name no longer has it.
    pub(super) is_removed: AtomicBool,
    /// The last connection attempt failed, or was slow.
    pub(super) is_unreachable: AtomicBool,
    pub(super) streaks: FailureStreaks,
    ejected_until: ArcSwapOption<Instant>,
}

/// The reasons to avoid an address, the strongest first. A lower rank is better.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_excluded: bool,
    is_unreachable: bool,
    is_ejected: bool,
    is_ejected_for_model: bool,
    /// How many attempts of this request have failed there.
    failed_attempts: usize,
}

impl Address {
    pub(in crate::upstream) fn of(backend: &Backend) -> Option<&Arc<Address>> {
        backend.ext.get()
    }

    pub(in crate::upstream) fn record_failure(&self, request: &SendProgress) {
        self.streaks.record_failure(request);
    }

    /// Makes requests prefer other addresses for at least this long.
    pub(in crate::upstream) fn eject_for(&self, duration: Duration) {
        let until = Some(Arc::new(Instant::now() + duration));
        self.ejected_until.rcu(|known| known.max(&until).clone());
    }

    fn rank(&self, request: &SendProgress) -> Rank {
        let ejected_until = self.ejected_until.load();
        Rank {
            is_excluded: request.excludes(self.socket),
            is_unreachable: self.is_unreachable.load(Relaxed),
            is_ejected: ejected_until
                .as_deref()
                .is_some_and(|it| Instant::now() < *it),
            is_ejected_for_model: self.streaks.is_ejected(request),
            failed_attempts: request.failures_at(self.socket),
        }
    }
}

/// The addresses of one name.
pub(in crate::upstream) struct Addresses {
    balancer: LoadBalancer<RoundRobin>,
    /// When the last lookup ended, and how. Locked during a lookup, so that only one runs.
    last_lookup: tokio::sync::Mutex<Option<(Instant, Result<(), ConnectError>)>>,
}

impl Addresses {
    pub(super) fn new(resolver: Arc<dyn Resolve>) -> Self {
        let known = Mutex::default();
        let backends = Backends::new(Box::new(Discovery { resolver, known }));
        Addresses {
            balancer: LoadBalancer::from_backends(backends),
            last_lookup: tokio::sync::Mutex::default(),
        }
    }

    /// Looks the name up, unless that has succeeded within `max_age`.
    pub(in crate::upstream) async fn refresh(&self, max_age: Duration) -> Result<(), ConnectError> {
        let began = Instant::now();
        let mut last = self.last_lookup.lock().await;
        if let Some((ended, result)) = &*last
            && (*ended > began || result.is_ok() && ended.elapsed() < max_age)
        {
            return result.clone();
        }
        let result = self.balancer.update().await;
        let result = result.map_err(|error| {
            let cause = error.cause.as_deref().and_then(|cause| find(cause));
            cause.cloned().unwrap_or(ConnectError::NoAddress)
        });
        *last = Some((Instant::now(), result.clone()));
        result
    }

    pub(in crate::upstream) fn backends(&self) -> Arc<BTreeSet<Backend>> {
        self.balancer.backends().get_backend()
    }

    /// Returns true if no other address is better for this request.
    pub(super) fn is_preferred(&self, address: &Address, request: &SendProgress) -> bool {
        let rank = address.rank(request);
        rank == Rank::default() || {
            let backends = self.backends();
            let mut others = backends.iter().filter_map(Address::of);
            others.all(|other| rank <= other.rank(request))
        }
    }

    /// The addresses in the order in which a new connection tries them.
    pub(super) fn dial_order(&self, request: &SendProgress) -> Vec<Arc<Address>> {
        let first = self.balancer.select_with(b"", ADDRESSES_MAX, |backend, _| {
            Address::of(backend).is_some_and(|it| self.is_preferred(it, request))
        });
        let backends = self.backends();
        let rest = backends.iter().filter(|it| Some(*it) != first.as_ref());
        let all = first.iter().chain(rest).filter_map(Address::of).cloned();
        let mut all: Vec<_> = all.filter(|it| !request.excludes(it.socket)).collect();
        // IPv4 and IPv6 alternate, because one of them may be broken altogether (RFC 8305).
        let mut seen = [0; 2];
        all.sort_by_cached_key(|address| {
            let of_family = &mut seen[usize::from(address.socket.is_ipv6())];
            *of_family += 1;
            (address.rank(request), *of_family)
        });
        all
    }
}

struct Discovery {
    resolver: Arc<dyn Resolve>,
    /// An address keeps its health for as long as the name has it.
    known: Mutex<HashMap<SocketAddr, Arc<Address>>>,
}

#[async_trait]
impl ServiceDiscovery for Discovery {
    async fn discover(&self) -> pingora_core::Result<(BTreeSet<Backend>, HashMap<u64, bool>)> {
        let found = self.resolver.resolve().await;
        let mut found = found.or_err(ErrorType::ConnectNoRoute, "name lookup")?;
        found.truncate(ADDRESSES_MAX);
        let mut known = self.known.lock();
        for (_, address) in known.extract_if(|socket, _| !found.contains(socket)) {
            address.is_removed.store(true, Relaxed);
        }
        let backends = found.into_iter().map(|socket| {
            let address = known.entry(socket).or_insert_with(|| {
                Arc::new(Address {
                    socket,
                    is_removed: false.into(),
                    is_unreachable: false.into(),
                    streaks: FailureStreaks::default(),
                    ejected_until: None.into(),
                })
            });
            let mut ext = Extensions::new();
            ext.insert(Arc::clone(address));
            Backend {
                addr: socket.into(),
                weight: 1,
                ext,
            }
        });
        Ok((backends.collect(), HashMap::new()))
    }
}
