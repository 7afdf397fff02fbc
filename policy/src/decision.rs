//! The outcome of checking a request against its limits.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::admit::{ClaimNeed, LeaseShortfall};
use crate::counter::{Counter, CounterId};
use crate::fair::{TenantShare, UnmetDemand};
use crate::limit::{Enforcement, LimitQueue, OnTight};
use crate::money::NanoUsd;
use crate::node_refusal::NodeRefusal;
use crate::reservation::Reservation;
use crate::scope::{ScopeKind, Unit};
use crate::time::Timestamp;
use crate::token_count::TokenCount;
use crate::window::{Period, WindowKind};

#[must_use]
#[derive(Debug)]
pub enum AdmissionDecision {
    /// The request may run.
    Admit(Admitted),
    /// The request is refused; nothing is reserved.
    Reject(Rejection),
}

/// A request that may run.
#[derive(Debug)]
pub struct Admitted {
    /// The amounts reserved until the request is settled or released.
    pub reservation: Reservation,
    /// The index of the first candidate that had room.
    pub chosen: usize,
    /// Refusals by shadow limits, which do not stop the request.
    pub shadowed: Vec<Rejection>,
}

/// The kind of limit that refused a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionKind {
    /// A limit of requests, tokens or requests in flight has no room.
    RateLimit,
    /// A limit of money has no room.
    Budget,
    /// The request exceeds the whole of a strict limit, so waiting does not
    /// help.
    TooLargeForLimit {
        /// The largest `max_tokens` with which the request fits the unused limit; `None` if the prompt alone
        /// is too large.
        max_tokens_that_fits: Option<u64>,
    },
}

/// Describes the first limit that refused a request, with its usage at that moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub kind: RejectionKind,
    /// The kind of entity the limit belongs to.
    pub scope: ScopeKind,
    /// The name of the entity that owns the limit.
    pub entity: Arc<str>,
    /// What the limit counts: requests, tokens, money or requests in flight.
    pub unit: Unit,
    /// Which tokens are counted, if this is a limit of tokens.
    pub count: TokenCount,
    /// The window's length; `None` for requests in flight.
    pub period: Option<Period>,
    /// Whether the window slides with the time or resets at fixed instants.
    pub window: WindowKind,
    /// The optional name that distinguishes the limit from similar limits of its entity.
    pub name: Option<Arc<str>>,
    pub enforcement: Enforcement,
    /// Whether a request that needs more than is left is refused, or gets a lower `max_tokens`.
    pub on_tight: OnTight,
    /// The queue in which requests wait for room; `None` if they are refused at once.
    pub queue: Option<LimitQueue>,
    /// The limit's counter, if the limit has a queue.
    pub queued_counter: Option<CounterRef>,
    /// True if the limit has room for this request, but keeps it for requests that have waited longer.
    pub is_behind_queue: bool,
    /// For a strict limit of tokens or money: the largest `max_tokens` with
    /// which the request fits what is left now.
    pub max_tokens_left: Option<u64>,
    /// Why this node refuses although the limit as a whole has room.
    pub node_refusal: Option<NodeRefusal>,
    /// The leases with which the request may still be admitted.
    pub shortfall: Option<Box<LeaseShortfall>>,
    /// The claim that the peers must confirm before the request is retried; empty if it needs none.
    pub claim: Vec<ClaimNeed>,
    /// True if later candidate models were not tried, because the request prefers to wait for its first one.
    pub has_other_choices: bool,
    /// The caller's share of a fair limit, if the request was refused for exceeding that share.
    pub share: Option<Box<TenantShare>>,
    /// The amount that this refusal added to the demand of the caller's team or key on a fair limit. It is
    /// retracted if the request is retried.
    pub unmet_demand: Option<UnmetDemand>,
    /// The limit in its unit (nano-dollars for money).
    pub limit: u64,
    /// What this node may still admit.
    pub remaining: u64,
    /// Usage of settled requests.
    pub used: u64,
    /// Amount reserved by requests in flight.
    pub reserved: u64,
    /// The amount that this request needs now.
    pub requested: u64,
    /// The amount that this request needs if no other request has a reservation.
    pub least: u64,
    /// Time until this request fits, if no other request arrives.
    pub retry_after: Duration,
    /// When the whole limit is available again, if no other request arrives.
    pub resets_at: Timestamp,
}

/// A counter that is compared by its identity.
#[derive(Clone, Debug)]
pub struct CounterRef(pub(crate) Arc<Counter>);

impl PartialEq for CounterRef {
    fn eq(&self, other: &Self) -> bool {
        self.0.id() == other.0.id()
    }
}

impl Eq for CounterRef {}

impl AdmissionDecision {
    /// Converts the decision to a `Result`.
    ///
    /// # Errors
    /// A limit has refused the request.
    pub fn into_result(self) -> Result<Admitted, Box<Rejection>> {
        match self {
            Self::Admit(admitted) => Ok(admitted),
            Self::Reject(rejection) => Err(Box::new(rejection)),
        }
    }
}

impl Rejection {
    /// Returns `scope/entity/unit/every`, followed by the limit's name if it has one. Limits of requests in
    /// flight have no `every`.
    #[must_use]
    pub fn limit_label(&self) -> String {
        let mut label = format!("{}/{}/{}", self.scope, self.entity, self.unit);
        if let Some(period) = &self.period {
            label.push_str(&format!("/{period}"));
        }
        if let Some(name) = &self.name {
            label.push_str(&format!("/{name}"));
        }
        label
    }

    /// The limit's name in the admin API: the counter's text without its
    /// generation, so that a reset does not rename it.
    #[must_use]
    pub fn id_text(&self) -> String {
        CounterId {
            scope: self.scope,
            entity: Arc::clone(&self.entity),
            unit: self.unit,
            period: self.period,
            window: self.window,
            name: self.name.clone(),
            generation: 0,
        }
        .to_string()
    }

    /// Returns true if the request may still be admitted once the cluster has responded.
    #[must_use]
    pub fn is_provisional(&self) -> bool {
        self.shortfall.is_some() || !self.claim.is_empty()
    }

    /// Returns true if the request would fit without the reservations of running requests. They are
    /// estimates or upper bounds, so there is usually room again long before the window ends.
    #[must_use]
    pub fn is_due_to_reservations(&self) -> bool {
        let room = match self.node_refusal {
            None => self.limit.saturating_sub(self.used),
            Some(NodeRefusal::SiteOffline) => self.remaining.saturating_add(self.reserved),
            Some(_) => 0,
        };
        // `reserved` may be 0: the request that was in the way can end between the refusal and its reading.
        self.unit.is_estimated() && self.share.is_none() && self.least.max(1) <= room
    }

    /// Returns true if the request may be admitted after a wait of at most `time`.
    #[must_use]
    pub fn can_pass_within(&self, time: Duration) -> bool {
        if self.unit == Unit::Concurrent || self.is_behind_queue || self.is_due_to_reservations() {
            return true;
        }
        // Running requests return what they do not use to their tenant's share.
        let may_get_credit = self.share.is_some() && self.unit.is_estimated() && self.reserved > 0;
        self.kind == RejectionKind::RateLimit
            && self.node_refusal.is_none()
            && (self.retry_after <= time || may_get_credit)
    }

    /// Returns true if the limit has a queue in which waiting can help.
    #[must_use]
    pub fn would_wait(&self) -> bool {
        self.queue
            .is_some_and(|queue| self.can_pass_within(queue.timeout))
    }

    /// Returns the amount that the request would reserve. On an eventual limit, it is capped to the limit.
    fn needed(&self) -> u64 {
        match self.enforcement {
            Enforcement::Eventual => self.requested.min(self.limit),
            Enforcement::Strict => self.requested,
        }
    }

    /// Returns false for a budget with `every: never`.
    #[must_use]
    pub fn resets(&self) -> bool {
        self.period != Some(Period::Never)
    }

    /// An amount with its unit: `$1.25`, `12 tokens`.
    fn amount(&self, amount: u64) -> String {
        match (self.unit, amount) {
            (Unit::Usd, _) => NanoUsd(amount).to_string(),
            (Unit::Tokens, 1) => "1 token".to_owned(),
            (Unit::Requests, 1) => "1 request".to_owned(),
            (Unit::Concurrent, 1) => "1 concurrent request".to_owned(),
            (Unit::Tokens, _) => format!("{amount} tokens"),
            (Unit::Requests, _) => format!("{amount} requests"),
            (Unit::Concurrent, _) => format!("{amount} concurrent requests"),
        }
    }

    /// An amount without its unit: `$1.25`, `12`.
    fn plain(&self, amount: u64) -> String {
        match self.unit {
            Unit::Usd => NanoUsd(amount).to_string(),
            _ => amount.to_string(),
        }
    }

    /// Describes the limit for a message, as in `limit of 10 requests per 1m`.
    fn noun(&self) -> String {
        let word = if self.unit == Unit::Usd {
            "budget"
        } else {
            "limit"
        };
        let mut noun = format!("{word} of {}", self.amount(self.limit));
        if let Some(period) = self.period.filter(|_| self.resets()) {
            noun.push_str(&format!(" per {period}"));
        }
        if let Some(name) = &self.name {
            noun.push_str(&format!(" ({name})"));
        }
        noun
    }

    /// Writes the limit's usage and when it resets.
    fn write_level(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, " ({} used", self.plain(self.used))?;
        if self.reserved > 0 {
            write!(f, ", {} reserved", self.plain(self.reserved))?;
        }
        f.write_str(")")?;
        if self.unit != Unit::Concurrent && self.resets() {
            write!(f, ", resets at {}", self.resets_at)?;
        }
        Ok(())
    }

    /// Writes the share that the caller has used up, and who can change it.
    fn write_share(&self, share: &TenantShare, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = match (share.tenant.kind, self.scope) {
            _ if share.is_quota_low => {
                "the quota at the provider, which reports it as nearly used up"
            }
            (ScopeKind::Team, _) => "the limit or the team's `weight`",
            (_, ScopeKind::Team) => "the team's limit, which its keys share equally",
            _ => "the limit, or move the key to a team with a higher `weight`",
        };
        write!(
            f,
            "{} has used its fair share of the {} (share {}, demand {}, weight {}); an operator of the \
             gateway can raise {remedy}",
            share.tenant,
            self.noun(),
            share.share,
            share.demand,
            share.weight
        )
    }

    /// Writes why this node refuses although the limit has room, and what to
    /// do about it.
    fn explain(&self, node_refusal: NodeRefusal, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = self.noun();
        match node_refusal {
            NodeRefusal::Quota { since } => {
                f.write_str("other nodes are unreachable from this node")?;
                if let Some(since) = since {
                    write!(f, " since {since}")?;
                }
                write!(
                    f,
                    "; retry on another node, because this node has used its quota of the {noun}"
                )?;
            }
            NodeRefusal::NoLease => write!(
                f,
                "this node cannot get a lease of the strict {noun}, because neither the store nor \
                 all other nodes respond; retry on another node"
            )?,
            NodeRefusal::LeasedElsewhere => write!(
                f,
                "the rest of the strict {noun} is leased to a node that does not respond, or to an edge \
                 site; retry on another node"
            )?,
            NodeRefusal::SiteOffline => {
                return write!(
                    f,
                    "this site cannot reach its hub, and has {} left to spend offline; this request needs {}",
                    self.plain(self.remaining),
                    self.plain(self.requested)
                );
            }
            NodeRefusal::DiskFull => {
                return write!(
                    f,
                    "the disk of this node is full or fails, so it cannot record what is spent of \
                     the strict {noun}"
                );
            }
            NodeRefusal::Paused(pause) => {
                return write!(
                    f,
                    "this node admits nothing on the strict {noun}, because {}; retry on another node",
                    pause.reason()
                );
            }
            NodeRefusal::Stranded => write!(
                f,
                "the rest of the strict {noun} is blocked, because a failed node or an offline \
                 site may have used it; an operator can release it with `tyr cluster forget`"
            )?,
        }
        self.write_level(f)
    }
}

/// Writes the advice for a request that is too large for the limit.
fn write_remedy(max_tokens_that_fits: Option<u64>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match max_tokens_that_fits {
        Some(tokens) => write!(f, "; set max_tokens to at most {tokens}"),
        None => f.write_str("; shorten the prompt: it leaves no room for a response"),
    }
}

/// The message for the client: the entity, its limit, the usage and when the
/// limit resets.
impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} '{}': ", self.scope.words(), self.entity)?;
        if let Some(share) = &self.share {
            return self.write_share(share, f);
        }
        if let Some(node_refusal) = self.node_refusal {
            return self.explain(node_refusal, f);
        }
        if let RejectionKind::TooLargeForLimit {
            max_tokens_that_fits,
        } = self.kind
        {
            let (requested, noun) = (self.amount(self.requested), self.noun());
            write!(
                f,
                "this request may use {requested}, more than the whole {noun}"
            )?;
            return write_remedy(max_tokens_that_fits, f);
        }
        let taken = self.used.saturating_add(self.reserved);
        let left = self.limit.saturating_sub(taken);
        let noun = self.noun();
        let needed = self.needed();
        if self.is_behind_queue {
            write!(
                f,
                "the rest of the {noun} is kept for requests that have waited longer"
            )?;
        } else if self.is_due_to_reservations() {
            let needed = self.plain(needed);
            write!(
                f,
                "running requests have reserved the rest of the {noun}, and this request needs {needed}"
            )?;
        } else if left == 0 && (self.used >= self.limit || !self.unit.is_estimated()) {
            write!(f, "{noun} is used up")?;
        } else if self.unit.is_estimated() {
            // The request would not fit even after the running ones have ended.
            let left = self.plain(self.limit.saturating_sub(self.used));
            let least = self.plain(self.least);
            write!(f, "{noun} has {left} left and this request needs {least}")?;
        } else if left < needed {
            let (left, requested) = (self.plain(left), self.plain(needed));
            write!(
                f,
                "{noun} has {left} left and this request needs {requested}"
            )?;
        } else {
            // Another request ended between the refusal and this reading.
            write!(f, "{noun} was used up when this request arrived; retry")?;
        }
        self.write_level(f)
    }
}
