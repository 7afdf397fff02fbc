//! The cells by which nodes tell each other about the rights of strict limits.
//!
//! They are replicated and stored like cells of usage, under names that are no counters. So nodes of
//! earlier versions forward them.

use std::fmt;
use std::sync::Arc;

use crate::origin::NodeKey;

/// What a cell about rights says. Its epoch is the term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RightsCellKind {
    /// `used` is what the origin has given to this node.
    Given(NodeKey),
    /// `used` is what the origin has taken back from this node, which was removed.
    TakenBack(NodeKey),
    /// `used` is what the origin has returned to this node after the term, because it does not
    /// need it for its usage.
    Returned(NodeKey),
    /// `held` is the amount of the limit, for nodes that have not seen a request for it. Of long
    /// windows, `used` is the largest request.
    Limit,
    /// `used` is the amount of the limit when the origin returned without the data folder of this
    /// key.
    LimitAtLoss(NodeKey),
    /// `held` is what the origin blocks for its earlier runs, beyond what their cells show.
    Withheld,
    /// `held` is what the origin blocked when it left, because others had used more than their
    /// rights.
    Excess,
    /// `held` is the largest amount that the origin refused lately for lack of rights.
    Refused,
    /// `held` is the usage that the origin will not exceed before it announces more, and `used` too
    /// for long windows, so that the store has it.
    Announced,
}

/// The name of a cell about rights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RightsCell {
    pub(crate) kind: RightsCellKind,
    /// The counter's name.
    pub(crate) counter: Arc<str>,
}

const PREFIX: &str = "rights/";

// === impl RightsCellKind ===

impl RightsCellKind {
    /// Returns true if later processes of the node have to know the cell.
    pub(in crate::core) fn is_logged(self) -> bool {
        !matches!(self, Self::Withheld | Self::Refused)
    }
}

// === impl RightsCell ===

impl RightsCell {
    /// Returns `None` if the name is not that of a cell about rights.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (kind, counter) = name.strip_prefix(PREFIX)?.split_once('/')?;
        let (kind, counter) = match kind {
            "limit" => (RightsCellKind::Limit, counter),
            "withheld" => (RightsCellKind::Withheld, counter),
            "excess" => (RightsCellKind::Excess, counter),
            "refused" => (RightsCellKind::Refused, counter),
            "announced" => (RightsCellKind::Announced, counter),
            "given" => {
                let (node, counter) = split_node(counter)?;
                (RightsCellKind::Given(node), counter)
            }
            "taken_back" => {
                let (node, counter) = split_node(counter)?;
                (RightsCellKind::TakenBack(node), counter)
            }
            "returned" => {
                let (node, counter) = split_node(counter)?;
                (RightsCellKind::Returned(node), counter)
            }
            "limit_at_loss" => {
                let (node, counter) = split_node(counter)?;
                (RightsCellKind::LimitAtLoss(node), counter)
            }
            _ => return None,
        };
        Some(Self {
            kind,
            counter: counter.into(),
        })
    }
}

fn split_node(text: &str) -> Option<(NodeKey, &str)> {
    let (node, rest) = text.split_once('/')?;
    Some((NodeKey(u128::from_str_radix(node, 16).ok()?), rest))
}

impl fmt::Display for RightsCell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counter = &self.counter;
        match self.kind {
            RightsCellKind::Given(node) => write!(f, "{PREFIX}given/{node}/{counter}"),
            RightsCellKind::TakenBack(node) => {
                write!(f, "{PREFIX}taken_back/{node}/{counter}")
            }
            RightsCellKind::Returned(node) => write!(f, "{PREFIX}returned/{node}/{counter}"),
            RightsCellKind::Limit => write!(f, "{PREFIX}limit/{counter}"),
            RightsCellKind::LimitAtLoss(node) => {
                write!(f, "{PREFIX}limit_at_loss/{node}/{counter}")
            }
            RightsCellKind::Withheld => write!(f, "{PREFIX}withheld/{counter}"),
            RightsCellKind::Excess => write!(f, "{PREFIX}excess/{counter}"),
            RightsCellKind::Refused => write!(f, "{PREFIX}refused/{counter}"),
            RightsCellKind::Announced => write!(f, "{PREFIX}announced/{counter}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_read_back() {
        let counter: Arc<str> = "virtual_key/a/usd/1M/calendar/x".into();
        for kind in [
            RightsCellKind::Given(NodeKey(0x2a)),
            RightsCellKind::TakenBack(NodeKey(0x2a)),
            RightsCellKind::Returned(NodeKey(0x2a)),
            RightsCellKind::Limit,
            RightsCellKind::LimitAtLoss(NodeKey(0x2a)),
            RightsCellKind::Excess,
            RightsCellKind::Refused,
            RightsCellKind::Announced,
        ] {
            let name = RightsCell {
                kind,
                counter: Arc::clone(&counter),
            };
            assert_eq!(RightsCell::parse(&name.to_string()), Some(name));
        }
        for other in [
            "rights",
            "rights/x/a",
            "rights/given/zz/a",
            "team/a/usd/1d/calendar",
        ] {
            assert_eq!(RightsCell::parse(other), None, "{other}");
        }
    }
}
