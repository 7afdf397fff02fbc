use std::collections::BTreeSet;

use gateway_admin::conditions::Condition;
use gateway_config::file::AlertKind;
use gateway_config::live::AlertChannel;
use policy::Timestamp;

use super::deliveries::DeliveryLog;
use super::leader_task::{MESSAGES, SentAlerts, key};
use super::webhook::AlertStatus;
use crate::conditions::{Ending, Incident, IncidentState};

fn channel(on: &[AlertKind]) -> AlertChannel {
    AlertChannel {
        name: "ops".into(),
        url: http::Uri::from_static("http://a.example/"),
        secret: None,
        format: gateway_config::file::AlertFormat::Json,
        teams: None,
        on: on.iter().copied().collect::<BTreeSet<_>>(),
        allow_private: false,
    }
}

fn alert(id: &str, beyond: &[&str]) -> Condition {
    Condition {
        included_in: beyond.iter().map(ToString::to_string).collect(),
        ..Condition::new(AlertKind::Budget, "", "", id.to_owned(), String::new())
    }
}

#[test]
fn a_condition_is_sent_once_and_again_after_a_pause() {
    let channels = [channel(&[AlertKind::Budget])];
    let (half, most) = ([alert("50", &["80"])], [alert("80", &[])]);
    let mut sent = SentAlerts::default();
    let at = |minutes: u64| Timestamp(1 + minutes * 60_000);
    let mut new = |current: &[Condition], now: Timestamp| {
        let new = sent.new_ones(&channels, current, now);
        let ids: Vec<String> = new.iter().map(|(_, group)| group[0].id.clone()).collect();
        for id in &ids {
            sent.0.insert(key(&channels[0], id), now.0);
        }
        ids
    };
    assert_eq!(new(&half, at(0)), ["50"]);
    assert!(new(&half, at(50)).is_empty());
    assert_eq!(new(&most, at(51)), ["80"]);
    assert!(new(&half, at(52)).is_empty(), "it was at 80 %");
    // While no node ran, nothing was seen for hours.
    assert!(new(&half, at(400)).is_empty(), "it still holds");
    assert!(new(&[], at(500)).is_empty());
    assert_eq!(new(&half, at(600)), ["50"], "long after its end");
}

#[test]
fn a_webhook_gets_its_kinds_and_few_messages_at_a_time() {
    let all: Vec<Condition> = (0..50).map(|id| alert(&id.to_string(), &[])).collect();
    let channels = [channel(&[AlertKind::Node]), channel(&[AlertKind::Budget])];
    let mut sent = SentAlerts::default();
    let new = sent.new_ones(&channels, &all, Timestamp(1));
    assert_eq!(new.len(), MESSAGES);
    assert!(
        new.iter()
            .all(|(channel, _)| channel.on.contains(&AlertKind::Budget))
    );
}

#[test]
fn sites_with_one_cause_share_a_message_and_later_ones_wait_for_the_next() {
    let channels = [channel(&[AlertKind::Budget])];
    let at_site = |site: &str, cause: &str| Condition {
        sites: vec![site.to_owned()],
        cause: Some(cause.to_owned()),
        ..alert(&format!("{site} {cause}"), &[])
    };
    let mut current = Vec::from_iter((0..200).map(|site| at_site(&site.to_string(), "disk")));
    let mut sent = SentAlerts::default();
    let mut send = |current: &[Condition], second: u64| {
        let now = Timestamp(second * 1_000);
        Vec::from_iter(
            sent.new_ones(&channels, current, now)
                .iter()
                .map(|(channel, group)| {
                    sent.record(channel, group, now);
                    group[0].with_sites_of(group).sites.len()
                }),
        )
    };
    assert_eq!(send(&current, 1), [200]);
    current.extend([
        at_site("a", "disk"),
        at_site("b", "disk"),
        at_site("a", "provider"),
    ]);
    assert_eq!(send(&current, 16), [1]);
    assert_eq!(send(&current, 300), [0; 0]);
    assert_eq!(send(&current, 301), [2]);
    assert_eq!(send(&current, 900), [0; 0]);
}

const RECOVERED: IncidentState = IncidentState::Ended(Ending::Recovered);

/// Sends what is due at a second, and returns its status and its key for deduplication.
fn report(
    log: &mut DeliveryLog,
    state: IncidentState,
    failed_at: u64,
    second: u64,
) -> Option<(AlertStatus, String)> {
    let channel = channel(&[AlertKind::Budget]);
    let incident = Incident {
        condition: alert("a", &[]),
        state,
        last_failure: Timestamp(failed_at * 1_000),
    };
    let now = Timestamp(second * 1_000);
    let message = log.due(&channel, &incident, now)?;
    log.record(&message, now);
    Some((message.status, message.deduplication_key))
}

#[test]
fn the_next_leader_sends_only_the_recovery() {
    let mut first = DeliveryLog::default();
    assert_eq!(
        report(&mut first, RECOVERED, 1, 2),
        None,
        "it was never announced"
    );
    assert_eq!(
        report(&mut first, IncidentState::Firing, 3, 3),
        Some((AlertStatus::Firing, "a".to_owned()))
    );
    let mut next = DeliveryLog::default();
    next.merge(first.0.into_iter().collect());
    assert_eq!(report(&mut next, IncidentState::Firing, 4, 4), None);
    assert_eq!(report(&mut next, IncidentState::Unconfirmed, 4, 5), None);
    assert!(matches!(
        report(&mut next, RECOVERED, 4, 6),
        Some((AlertStatus::Resolved, _))
    ));
    assert_eq!(
        report(&mut next, IncidentState::Firing, 4, 7),
        None,
        "an outdated view"
    );
}

#[test]
fn a_flapping_incident_stays_announced() {
    let mut log = DeliveryLog::default();
    let states = [IncidentState::Firing, RECOVERED].into_iter().cycle();
    let sent = states
        .zip(1..=40)
        .filter_map(|(state, second)| report(&mut log, state, second, second));
    let keys: BTreeSet<String> = sent.map(|(_, key)| key).collect();
    assert_eq!(keys.len(), 7);
    assert!(matches!(
        report(&mut log, RECOVERED, 40, 640),
        Some((AlertStatus::Resolved, _))
    ));
}
