use std::collections::BTreeSet;

use gateway_config::file::AlertKind;

use super::*;

fn channel(on: &[AlertKind]) -> AlertChannel {
    AlertChannel {
        name: "ops".into(),
        url: http::Uri::from_static("http://a.example/"),
        secret: None,
        on: on.iter().copied().collect::<BTreeSet<_>>(),
        allow_private: false,
    }
}

fn alert(id: &str, beyond: &[&str]) -> Alert {
    Alert {
        id: id.to_owned(),
        kind: AlertKind::Budget,
        text: String::new(),
        beyond: beyond.iter().map(ToString::to_string).collect(),
    }
}

#[test]
fn a_condition_is_sent_once_and_again_after_a_pause() {
    let channels = [channel(&[AlertKind::Budget])];
    let (half, most) = ([alert("50", &["80"])], [alert("80", &[])]);
    let mut sent = SentAlerts::default();
    let at = |minutes: u64| Timestamp(1 + minutes * 60_000);
    let mut new = |current: &[Alert], now: Timestamp| {
        let new = sent.new_ones(&channels, current, now);
        let ids: Vec<String> = new.iter().map(|(_, alert)| alert.id.clone()).collect();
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
    let all: Vec<Alert> = (0..50).map(|id| alert(&id.to_string(), &[])).collect();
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
        let found = condition::certificates(&served, Timestamp(now * 1_000));
        assert_eq!(found.len(), count, "{found:?}");
    }
}
