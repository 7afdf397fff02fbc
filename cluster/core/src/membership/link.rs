//! Link events, and failure detection after a link closes.

use std::time::Duration;

use super::evidence::Evidence;
use super::{Membership, MembershipEffect};
use crate::origin::{NodeKey, Origin};
use crate::reachability::ProbeOutcome;

/// Most links to unknown processes that are kept.
const MAX_UNKNOWN_LINKS: usize = 256;

impl Membership {
    /// Records a new link to a process.
    pub(crate) fn on_link_up(&mut self, origin: Origin, now: Duration) {
        if !self.begin(now) {
            return;
        }
        match self.members.get_mut(&origin.node) {
            Some(member) if member.origin() == origin => {
                member.is_linked = true;
                member.last_link_byte = Some(now);
                member.evidence = None;
                self.effects.push(MembershipEffect::Changed(origin));
            }
            _ => {
                if self.early_links.len() < MAX_UNKNOWN_LINKS
                    || self.early_links.contains_key(&origin.node)
                {
                    self.early_links.insert(origin.node, (origin, now));
                }
            }
        }
        self.refresh(now);
    }

    /// Records that data arrived over the link.
    pub(crate) fn on_link_activity(&mut self, origin: Origin, now: Duration) {
        if let Some(member) = self.members.get_mut(&origin.node)
            && member.origin() == origin
            && member.is_linked
        {
            member.last_link_byte = Some(now);
        } else if let Some((early, last_heard)) = self.early_links.get_mut(&origin.node)
            && *early == origin
        {
            *last_heard = now;
        }
    }

    /// Records that the link closed, and checks at once if the process is gone too.
    pub(crate) fn on_link_down(&mut self, origin: Origin, now: Duration) {
        if !self.begin(now) {
            return;
        }
        if let Some((early, _)) = self.early_links.get(&origin.node)
            && *early == origin
        {
            self.early_links.remove(&origin.node);
        }
        let Some(member) = self.members.get_mut(&origin.node) else {
            return;
        };
        if member.origin() != origin || !member.is_linked {
            return;
        }
        member.is_linked = false;
        member.unlinked_since = now;
        if member.is_live() && !member.announced_leave {
            member.evidence = Some(Evidence::new(now));
        }
        self.effects.push(MembershipEffect::Changed(origin));
        self.evaluate_evidence(now);
        self.refresh(now);
    }

    /// Handles the outcome of `MembershipEffect::ProbeLink` or of a dial.
    pub(crate) fn on_link_probed(&mut self, node: NodeKey, outcome: ProbeOutcome, now: Duration) {
        if !self.begin(now) {
            return;
        }
        let Some(member) = self.members.get_mut(&node) else {
            return;
        };
        if outcome == ProbeOutcome::Skipped {
            if let Some(evidence) = &mut member.evidence {
                evidence.probe_skipped();
            }
            return;
        }
        if outcome == ProbeOutcome::Open {
            let evidence = member.evidence.take();
            member.evidence = evidence.and_then(|evidence| evidence.after_open(now));
        } else if let Some(evidence) = &mut member.evidence {
            evidence.probed(outcome, now);
        }
        self.evaluate_evidence(now);
        self.refresh(now);
    }

    /// Returns true if this node considers the process gone: its link closed and its port refuses
    /// connections, gossip suspects it, or a later process replaced it.
    pub(crate) fn considers_gone(&self, about: Origin) -> bool {
        self.members.get(&about.node).is_some_and(|member| {
            let known = member.origin();
            known.boot > about.boot || known == about && member.seems_gone()
        })
    }

    /// Handles a peer's answer to `MembershipEffect::AskOthers`.
    pub(crate) fn on_peer_verdict(
        &mut self,
        about: Origin,
        by: NodeKey,
        gone: bool,
        now: Duration,
    ) {
        if !self.begin(now) || by == about.node {
            return;
        }
        let is_live = |node| self.members.get(&node).is_some_and(|m| m.is_live());
        if !is_live(by) {
            return;
        }
        if let Some(member) = self.members.get_mut(&about.node)
            && member.origin() == about
            && let Some(evidence) = &mut member.evidence
        {
            evidence.vote(by, gone, now);
            self.evaluate_evidence(now);
            self.refresh(now);
        }
    }

    /// Evaluates the evidence about every member whose link closed.
    pub(super) fn evaluate_evidence(&mut self, now: Duration) {
        let linked = self
            .members
            .values()
            .filter(|member| member.is_live() && member.is_linked)
            .count();
        let mut calls = Vec::new();
        let mut gone = Vec::new();
        for member in self.members.values_mut() {
            let (origin, live) = (member.origin(), member.is_live());
            let Some(evidence) = &mut member.evidence else {
                continue;
            };
            if !live {
                continue;
            }
            let steps = evidence.evaluate(member.gossip, linked, now);
            if steps.probe {
                self.effects.push(MembershipEffect::ProbeLink {
                    node: origin.node,
                    addr: member.identity.link_addr(),
                });
                calls.push(member.identity.clone());
            }
            if steps.ask {
                self.effects
                    .push(MembershipEffect::AskOthers { about: origin });
            }
            if steps.gone {
                tracing::warn!(member = member.identity.name, %origin, "member gone: link closed");
                gone.push(foca::Member::down(member.identity.clone()));
            }
        }
        // A live process answers at once, which refutes the evidence.
        for identity in calls {
            self.swim.announce(identity, now);
        }
        if !gone.is_empty() {
            self.swim.apply(gone, now);
        }
    }
}
