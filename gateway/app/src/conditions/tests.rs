use gateway_admin::conditions::Condition;
use gateway_config::file::AlertKind;
use gateway_net::edge::TlsIdentity;
use policy::Timestamp;

use super::incidents::IncidentState::{Ended, Firing, Unconfirmed};
use super::incidents::Observation;
use super::*;

fn failure(id: &str, first_second: u64, last_second: u64) -> Observation {
    let condition = Condition::new(AlertKind::Provider, "", "", id.to_owned(), String::new());
    Observation {
        last_failure: last_second * 1_000,
        ..Observation::new(condition, Timestamp(first_second * 1_000))
    }
}

fn end(id: &str, second: u64, ending: Ending) -> Observation {
    Observation {
        end: Some((second * 1_000, ending)),
        ..failure(id, 0, 0)
    }
}

/// Each step has a second, a node, its observation, and the resulting state of that incident.
#[track_caller]
fn assert_states<const N: usize>(steps: [(u64, &str, Observation, IncidentState); N]) {
    let mut table = IncidentTable::default();
    for (second, node, observation, expected) in steps {
        let now = Timestamp(second * 1_000);
        let id = observation.condition.id.clone();
        table.record(node, vec![observation], now);
        let incident = table
            .evaluate(now)
            .into_iter()
            .find(|incident| incident.condition.id == id);
        assert_eq!(
            incident.map(|incident| incident.state),
            Some(expected),
            "at second {second}"
        );
    }
}

#[test]
fn a_blip_never_fires() {
    assert_states([
        (3, "n1", failure("a", 1, 3), Unconfirmed),
        (600, "n1", failure("a", 1, 3), Unconfirmed),
        (
            601,
            "n1",
            end("a", 601, Ending::Recovered),
            Ended(Ending::Recovered),
        ),
        (700, "n1", failure("a", 700, 700), Unconfirmed),
    ]);
}

#[test]
fn failures_of_all_nodes_add_up_and_all_must_recover() {
    assert_states([
        (1, "n1", failure("a", 1, 1), Unconfirmed),
        (11, "n2", failure("a", 11, 11), Firing),
        (15, "n1", end("a", 15, Ending::Recovered), Firing),
        (
            16,
            "n2",
            end("a", 16, Ending::Recovered),
            Ended(Ending::Recovered),
        ),
    ]);
}

#[test]
fn only_evidence_after_the_last_failure_ends_an_incident() {
    assert_states([
        (20, "n1", failure("a", 1, 20), Firing),
        // n1 has gone.
        (60, "n2", end("a", 10, Ending::Recovered), Unconfirmed),
        (61, "n2", end("a", 61, Ending::Unobserved), Unconfirmed),
        (
            62,
            "n2",
            end("a", 62, Ending::Recovered),
            Ended(Ending::Recovered),
        ),
    ]);
}

#[test]
fn an_idle_node_does_not_hold_up_a_recovery() {
    assert_states([
        (200, "n1", failure("a", 1, 20), Firing),
        (
            201,
            "n2",
            end("a", 201, Ending::Recovered),
            Ended(Ending::Recovered),
        ),
        (202, "n1", failure("a", 1, 20), Ended(Ending::Recovered)),
    ]);
}

#[test]
fn a_model_fires_only_if_it_outlasts_the_outage_of_its_provider() {
    let model = |last_second| Observation {
        part_of: Some("provider".to_owned()),
        ..failure("model", 1, last_second)
    };
    assert_states([
        (20, "n1", failure("provider", 1, 20), Firing),
        (21, "n2", model(21), Unconfirmed),
        (
            30,
            "n1",
            end("provider", 30, Ending::Recovered),
            Ended(Ending::Recovered),
        ),
        (31, "n2", model(21), Unconfirmed),
        (32, "n2", model(32), Firing),
    ]);
}

#[test]
fn a_long_list_is_split_between_items() {
    assert_eq!(
        exchange::paginate([10, 20, 30], 7),
        [&b"10\n20\n"[..], &b"30\n"[..]]
    );
}

#[test]
fn a_certificate_is_reported_before_it_ends() {
    let folder = tempfile::tempdir().expect("a folder");
    let (certificate, key) = (folder.path().join("c.pem"), folder.path().join("k.pem"));
    let pair = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new(vec!["a.example".to_owned()]).expect("a name");
    params.not_after = rcgen::date_time_ymd(2030, 1, 31);
    let signed = params.self_signed(&pair).expect("a certificate");
    std::fs::write(&certificate, signed.pem()).expect("written");
    std::fs::write(&key, pair.serialize_pem()).expect("written");
    let served = [TlsIdentity::load(&certificate, &key, None).expect("they fit")];
    // Seconds of 2030-01-10 and 2030-01-20.
    for (now, count) in [(1_894_233_600, 0), (1_895_097_600, 1)] {
        let found = expiry::certificates(&served, Timestamp(now * 1_000));
        assert_eq!(found.len(), count, "{found:?}");
    }
}
