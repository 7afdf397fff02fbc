//! Checks the connections to all members and reports one finding per check.

use super::effect::Diagnosis;
use super::{Core, Effect, Now};
use crate::membership::Member;
use crate::reachability::MemberState;

impl Core {
    pub(super) fn diagnose(&mut self, id: u64, now: Now) {
        if !self.round_trips.has_room() {
            let detail = "too many diagnoses are running: try again in a few seconds".to_owned();
            let diagnosis = self.finding_of_me("diagnosis", false, detail);
            self.effects.push(Effect::Diagnosed { id, diagnosis });
            self.effects.push(Effect::DiagnosisEnded { id });
            return;
        }
        let mut findings = vec![
            self.finding_of_me("store", self.store_sync.is_ok(), self.store_detail(now)),
            self.finding_of_me(
                "clock",
                self.clock.offset_ms().unsigned_abs() <= 100,
                format!("offset from cluster time: {} ms", -self.clock.offset_ms()),
            ),
        ];
        self.diagnose_strangers(now, &mut findings);
        let members = self.membership.members();
        let members = members.filter(|member| member.state != MemberState::Left);
        let mut asked = Vec::new();
        for member in members {
            self.diagnose_member(member, now, &mut findings);
            asked.push((
                member.identity.node,
                member.identity.name.clone(),
                member.identity.addr,
            ));
        }
        for diagnosis in findings {
            self.effects.push(Effect::Diagnosed { id, diagnosis });
        }
        self.begin_round_trips(id, asked, now);
    }

    /// Reports the nodes that use the store and are no members.
    fn diagnose_strangers(&self, now: Now, findings: &mut Vec<Diagnosis>) {
        let foreign = self.heartbeats.foreign().map(|name| {
            (
                name.as_str(),
                "uses this database with another cluster.secret or cluster.type",
            )
        });
        let missing = self.non_members().filter(|(key, it)| {
            it.is_missing(now.mono) && self.heartbeats.is_fresh(it.origin(*key), now.mono)
        });
        let missing = missing.map(|(_, it)| (it.name(), "uses this database but has not joined"));
        findings.extend(foreign.chain(missing).map(|(node, detail)| Diagnosis {
            node: node.to_owned(),
            ..self.finding_of_me("gossip", false, detail.to_owned())
        }));
    }

    /// Reports what this node already knows about a member.
    fn diagnose_member(&self, member: &Member, now: Now, findings: &mut Vec<Diagnosis>) {
        let node = &member.identity.name;
        let mut find = |check, ok, detail, took| {
            findings.push(Diagnosis {
                node: node.clone(),
                check,
                ok,
                detail,
                took,
            });
        };
        let live = member.is_live() && member.state != MemberState::Suspect;
        let since = now.mono.saturating_sub(member.since).as_secs();
        let state = format!(
            "{:?} for {since} s at {}",
            member.state, member.identity.addr
        );
        find("gossip", live, state.to_lowercase(), None);
        let Some(peer) = self.peers.get(&member.identity.node) else {
            return;
        };
        let Some(link) = peer.link() else {
            return;
        };
        if let Some(best) = link.best_sample() {
            let ms = best.offset_ms.saturating_sub(self.clock.offset_ms());
            let off = format!("offset from cluster time: {ms} ms");
            find("clock", ms.unsigned_abs() <= 100, off, None);
        }
        let unacked = link
            .sync
            .unacked(self.counter_sync.cells().seen(self.config.me));
        let lag = link.sync.lag(now.mono);
        let in_time = lag.is_none_or(|lag| lag.as_secs() < 1);
        find("cells", in_time, format!("{unacked} updates pending"), lag);
        find(
            "protocol",
            true,
            format!("version {}", link.protocol()),
            None,
        );
        match self.mismatch(peer.entities.configuration()) {
            Some(parts) => {
                find(
                    "configuration",
                    false,
                    format!("differs in {}", parts.join(", ")),
                    None,
                );
            }
            None => find("configuration", true, "identical".to_owned(), None),
        }
        let behind = peer.entities.applied() < self.entity_sync.applied();
        let applied = peer
            .entities
            .applied()
            .map_or_else(|| "none".to_owned(), |revision| revision.to_string());
        find("entities", !behind, format!("revision {applied}"), None);
    }

    pub(super) fn finding_of_me(&self, check: &'static str, ok: bool, detail: String) -> Diagnosis {
        Diagnosis {
            node: self.config.name.clone(),
            check,
            ok,
            detail,
            took: None,
        }
    }

    fn store_detail(&self, now: Now) -> String {
        let waiting = self.store_sync.unflushed();
        match self.heartbeats.renewed() {
            None => format!("no heartbeat written yet; {waiting} updates pending"),
            Some(at) => {
                let ago = now.mono.saturating_sub(at).as_secs();
                format!("last heartbeat written {ago} s ago; {waiting} updates pending")
            }
        }
    }
}
