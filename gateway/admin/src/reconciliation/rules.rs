//! Explains the differences between usage records, stored totals and the counts of a node. Pure.

use std::collections::{BTreeMap, BTreeSet};

/// The node of totals that were merged or written by versions without nodes.
pub(super) const NO_NODE: &str = "";

/// What is known of one counter in one period. Amounts by node name.
#[derive(Clone, Debug, Default)]
pub(super) struct CounterFacts {
    /// Sums of the charges of usage records.
    pub(super) recorded: BTreeMap<String, u64>,
    /// Stored totals.
    pub(super) stored: BTreeMap<String, u64>,
    /// The total of a closed period.
    pub(super) sealed: Option<u64>,
    /// What nodes reported beyond the stored totals.
    pub(super) unstored: BTreeMap<String, u64>,
    /// The part of the usage records that is an estimate.
    pub(super) estimated: u64,
    /// What may have left a sliding window since the store was read.
    pub(super) leaving: u64,
    /// Why usage records may be missing.
    pub(super) missing_records: Option<MissingRecords>,
    /// True if totals of this period are no longer kept.
    pub(super) is_total_removed: bool,
    /// What this node counts; `None` for a past period.
    pub(super) live: Option<LiveFacts>,
    /// Nodes that do not run.
    pub(super) gone: BTreeSet<String>,
    /// True if some running nodes do not exchange counts with this one.
    pub(super) is_parted: bool,
    /// True if usage waits for the store.
    pub(super) is_store_behind: bool,
}

/// What this node counts for all nodes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LiveFacts {
    /// Settled usage some seconds before the store was read, if it is known.
    pub(super) before: Option<u64>,
    /// Settled usage after that.
    pub(super) used: u64,
    pub(super) reserved: u64,
}

/// Why usage records may be missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingRecords {
    /// They were older than `retention.usage`.
    Removed,
    /// There were too many to read.
    Unread,
}

/// The reason of a difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    Reserved,
    Recent,
    NotStored,
    NodeGone,
    RecordsRemoved,
    RecordsUnread,
    TotalRemoved,
    Estimated,
    WindowMoved,
    Parted,
    /// The total is larger than its usage records.
    RecordsMissing,
    /// The total is smaller than its usage records.
    TotalTooSmall,
    /// The store lacks what this node has counted.
    StoreTooSmall,
    /// This node lacks what the store has.
    NodeTooSmall,
}

/// One difference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) reason: Reason,
    /// The node that it comes from, if that is known.
    pub(super) node: Option<String>,
    pub(super) amount: u64,
}

/// Returns every difference with its reason.
pub(super) fn explain(facts: &CounterFacts) -> Vec<Difference> {
    let mut differences = Vec::new();
    compare_records(facts, &mut differences);
    for (node, amount) in &facts.unstored {
        let reason = if facts.gone.contains(node) {
            Reason::NodeGone
        } else {
            Reason::NotStored
        };
        differences.push(Difference::new(reason, node, *amount));
    }
    if let Some(live) = facts.live {
        compare_live(facts, live, &mut differences);
    }
    differences.push(Difference::new(Reason::Estimated, NO_NODE, facts.estimated));
    differences.retain(|difference| difference.amount > 0);
    differences
}

/// Compares totals with the usage records that they are made of. Both are of one moment, so they
/// are equal unless records or totals were removed.
fn compare_records(facts: &CounterFacts, differences: &mut Vec<Difference>) {
    let is_merged = facts.sealed.is_some() || facts.stored.contains_key(NO_NODE);
    let nodes: BTreeSet<&str> = if is_merged {
        BTreeSet::from([NO_NODE])
    } else {
        let nodes = facts.recorded.keys().chain(facts.stored.keys());
        nodes.map(String::as_str).collect()
    };
    for node in nodes {
        let (recorded, total) = if is_merged {
            (sum(&facts.recorded), facts.total())
        } else {
            (amount(&facts.recorded, node), amount(&facts.stored, node))
        };
        let reason = match (recorded < total, facts.missing_records) {
            (true, Some(MissingRecords::Removed)) => Reason::RecordsRemoved,
            (true, Some(MissingRecords::Unread)) => Reason::RecordsUnread,
            (true, None) => Reason::RecordsMissing,
            (false, _) if facts.is_total_removed => Reason::TotalRemoved,
            (false, _) => Reason::TotalTooSmall,
        };
        differences.push(Difference::new(reason, node, recorded.abs_diff(total)));
    }
}

/// Compares what this node counts with what the store has of all nodes.
fn compare_live(facts: &CounterFacts, live: LiveFacts, differences: &mut Vec<Difference>) {
    let mut add = |reason, amount| differences.push(Difference::new(reason, NO_NODE, amount));
    let counted = facts.total().saturating_add(sum(&facts.unstored));
    let more = live.used.saturating_sub(counted);
    // Nodes store their counts every second, so older usage must be there.
    let overdue = live.before.unwrap_or_default().saturating_sub(counted);
    let overdue = overdue.min(more);
    add(Reason::Recent, more - overdue);
    if facts.is_store_behind {
        add(Reason::NotStored, overdue)
    } else {
        add(Reason::StoreTooSmall, overdue)
    }
    let less = counted.saturating_sub(live.used);
    match () {
        () if less <= facts.leaving => add(Reason::WindowMoved, less),
        () if facts.is_parted => add(Reason::Parted, less),
        () => add(Reason::NodeTooSmall, less),
    }
    add(Reason::Reserved, live.reserved);
}

fn amount(amounts: &BTreeMap<String, u64>, node: &str) -> u64 {
    amounts.get(node).copied().unwrap_or_default()
}

pub(super) fn sum(amounts: &BTreeMap<String, u64>) -> u64 {
    amounts.values().copied().fold(0, u64::saturating_add)
}

impl CounterFacts {
    /// The stored total of all nodes.
    pub(super) fn total(&self) -> u64 {
        sum(&self.stored).saturating_add(self.sealed.unwrap_or_default())
    }
}

impl Difference {
    fn new(reason: Reason, node: &str, amount: u64) -> Self {
        let node = (node != NO_NODE).then(|| node.to_owned());
        Self {
            reason,
            node,
            amount,
        }
    }
}

impl Reason {
    /// Returns false if a rule explains the difference.
    pub(super) fn is_unexplained(self) -> bool {
        self.as_str() == "unexplained"
    }

    /// The word in the API.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Reserved => "reserved",
            Self::Recent => "recent",
            Self::NotStored => "not_stored",
            Self::NodeGone => "node_gone",
            Self::RecordsRemoved => "records_removed",
            Self::RecordsUnread => "records_unread",
            Self::TotalRemoved => "total_removed",
            Self::Estimated => "estimated",
            Self::WindowMoved => "window_moved",
            Self::Parted => "unreachable",
            Self::RecordsMissing
            | Self::TotalTooSmall
            | Self::StoreTooSmall
            | Self::NodeTooSmall => "unexplained",
        }
    }

    /// One sentence for people.
    pub(super) fn message(self) -> &'static str {
        match self {
            Self::Reserved => "reserved for requests in flight",
            Self::Recent => "counted in the last seconds and not stored yet",
            Self::NotStored => {
                "counted, but the usage records are not stored yet, or were lost with an older backup"
            }
            Self::NodeGone => {
                "counted by a node that is not running. Its usage records are in its data_dir, and \
                 are stored if it starts with that directory. Those that a restored backup lacks are lost"
            }
            Self::RecordsRemoved => "usage records older than retention.usage were removed",
            Self::RecordsUnread => {
                "there are too many usage records to read all: select one limit, key or team"
            }
            Self::TotalRemoved => {
                "the total was removed after the end of its period; the usage records remain"
            }
            Self::Estimated => "estimated, because the provider did not report the whole usage",
            Self::WindowMoved => "has just left the sliding window",
            Self::Parted => "stored by nodes that this node cannot reach, and not known here yet",
            Self::RecordsMissing => {
                "the usage records add up to less than the total: records were changed or removed"
            }
            Self::TotalTooSmall => {
                "the usage records add up to more than the total: a record or the total was changed"
            }
            Self::StoreTooSmall => {
                "this node has counted more than the store has: check that all nodes reach the store"
            }
            Self::NodeTooSmall => "the store has more than this node counts",
        }
    }
}
