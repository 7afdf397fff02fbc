//! Checks the connections to all members and reports one finding per check.

use super::effect::Diagnosis;
use super::status_view::mismatch;
use super::{Core, Effect, HeartbeatTable, LocalNode, Now, StoreSync};
use crate::membership::Member;
use crate::reachability::MemberState;

impl Core {
    pub(super) fn diagnose(&mut self, id: u64, now: Now) {
        if !self.round_trips.has_room() {
            let detail = "too many diagnoses are running: try again in a few seconds".to_owned();
            let diagnosis = finding_of_me("diagnosis", false, detail, &self.local);
            self.local.effects.push(Effect::Diagnosed { id, diagnosis });
            self.local.effects.push(Effect::DiagnosisEnded { id });
            return;
        }
        let mut findings = vec![
            finding_of_me(
                "store",
                self.store_sync.is_ok(),
                store_detail(now, &self.store_sync, &self.heartbeats),
                &self.local,
            ),
            finding_of_me(
                "clock",
                self.clock.offset_ms().unsigned_abs() <= 100,
                format!("offset from cluster time: {} ms", -self.clock.offset_ms()),
                &self.local,
            ),
        ];
        diagnose_strangers(now, &mut findings, &self.heartbeats, &self.local);
        let members = self.local.membership.members();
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
            self.local.effects.push(Effect::Diagnosed { id, diagnosis });
        }
        self.round_trips
            .begin_round_trips(id, asked, now, &mut self.local);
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
        let Some(peer) = self.local.peers.get(&member.identity.node) else {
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
            .unacked(self.counter_sync.cells().seen(self.local.config.me));
        let lag = link.sync.lag(now.mono);
        let in_time = lag.is_none_or(|lag| lag.as_secs() < 1);
        find("cells", in_time, format!("{unacked} updates pending"), lag);
        find(
            "protocol",
            true,
            format!("version {}", crate::message::PROTOCOL),
            None,
        );
        match mismatch(peer.entities.configuration(), &self.entity_sync) {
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
}

/// Reports the nodes that have a heartbeat in the store but are not members.
fn diagnose_strangers(
    now: Now,
    findings: &mut Vec<Diagnosis>,
    heartbeats: &HeartbeatTable,
    local: &LocalNode,
) {
    let foreign = heartbeats.foreign().map(|name| {
        (
            name.as_str(),
            "uses this database with another cluster.secret or cluster.type",
        )
    });
    let missing = heartbeats.non_members().filter(|(key, it)| {
        it.is_missing(now.mono) && heartbeats.is_fresh(it.origin(*key), now.mono)
    });
    let missing = missing.map(|(_, it)| (it.name(), "uses this database but has not joined"));
    findings.extend(foreign.chain(missing).map(|(node, detail)| Diagnosis {
        node: node.to_owned(),
        ..finding_of_me("gossip", false, detail.to_owned(), local)
    }));
}

pub(super) fn finding_of_me(
    check: &'static str,
    ok: bool,
    detail: String,
    local: &LocalNode,
) -> Diagnosis {
    Diagnosis {
        node: local.config.name.clone(),
        check,
        ok,
        detail,
        took: None,
    }
}

fn store_detail(now: Now, store_sync: &StoreSync, heartbeats: &HeartbeatTable) -> String {
    let waiting = store_sync.unflushed();
    match heartbeats.renewed() {
        None => format!("no heartbeat written yet; {waiting} updates pending"),
        Some(at) => {
            let ago = now.mono.saturating_sub(at).as_secs();
            format!("last heartbeat written {ago} s ago; {waiting} updates pending")
        }
    }
}
