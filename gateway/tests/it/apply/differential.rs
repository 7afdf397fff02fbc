//! The same generated edits, by reload at one node and by apply at another, admit the same requests.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::{apply, conf};
use crate::harness::api::chat;
use crate::harness::{Ask, Mock, Node};

const KEYS: [&str; 2] = ["a", "b"];
const EDITS: usize = 60;

fn value(key: &str, version: u32) -> String {
    format!("sk-tyr-differential-{key}-{version}")
}

/// Returns the values that a field may get. Null removes it.
fn variants(field: &str, key: &str) -> Vec<Value> {
    let retiring = |until: &str| {
        let hash = policy::KeyHash::new(value(key, 0).as_bytes());
        json!([{"sha256": hex::encode(hash.0), "until": until}])
    };
    let (past, future) = ("2020-01-01T00:00:00Z", "2100-01-01T00:00:00Z");
    let limit = |requests: u32| json!([{"requests": requests, "every": "30d"}]);
    let mut variants = match field {
        "value" => vec![value(key, 1).into(), value(key, 2).into()],
        "retiring" => vec![retiring(past), retiring(future), retiring(future)],
        "active" => vec![true.into(), false.into()],
        "expires_at" => vec![past.into(), future.into(), future.into()],
        "team" => vec!["x".into(), "y".into()],
        "providers" => {
            return vec![
                json!([{"name": "openai"}]),
                json!([{"name": "openai", "models": []}]),
            ];
        }
        _ => vec![limit(2), limit(1_000), limit(1_000)],
    };
    variants.push(Value::Null);
    variants
}

fn edit(file: &mut Value, random: &mut StdRng) -> String {
    let index = random.random_range(0..KEYS.len());
    let (pointer, field) = match random.random_range(0..12) {
        0 => ("/governance/global".to_owned(), "rate_limits"),
        1 => ("/governance/models/0".to_owned(), "rate_limits"),
        2 => (format!("/teams/{index}"), "rate_limits"),
        _ => {
            let fields = [
                "value",
                "value",
                "value",
                "retiring",
                "retiring",
                "active",
                "expires_at",
                "team",
                "providers",
                "rate_limits",
            ];
            (
                format!("/virtual_keys/{index}"),
                *fields.choose(random).unwrap(),
            )
        }
    };
    let new = variants(field, KEYS[index]).choose(random).unwrap().clone();
    let fields = file.pointer_mut(&pointer).unwrap().as_object_mut().unwrap();
    fields.insert(field.to_owned(), new.clone());
    fields.retain(|_, value| !value.is_null());
    format!("{pointer}/{field} = {new}")
}

fn statuses(node: &Node) -> Vec<u16> {
    let values = KEYS
        .into_iter()
        .flat_map(|key| (0..3).map(move |version| value(key, version)));
    let request = Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5));
    values
        .map(|value| node.ask(&request.clone().bearer(&value)).status())
        .collect()
}

#[test]
fn a_reload_and_an_apply_admit_the_same_requests() {
    let mock = Mock::start();
    let issuers = json!([{"name": "k8s", "issuer": "i", "audience": "tyr", "allow_private_addresses": true,
        "jwks": format!("http://{}/jwks", mock.address)}]);
    let mut base = conf(&mock);
    base.more += &format!("governance: {}\n", json!({"issuers": issuers}));
    let [reloaded, applied] = [(); 2].map(|()| Node::start(&base));
    let keys = KEYS.map(|key| {
        json!({"name": key, "value": value(key, 1), "providers": [{"name": "openai"}], "retiring": variants("retiring", key)[1],
            "identities": [{"issuer": "k8s", "claims": {"sub": key}}]})
    });
    let mut file = json!({
        "teams": [{"name": "x"}, {"name": "y"}], "virtual_keys": keys,
        "governance": {"global": {}, "models": [{"name": "gpt-4o-mini"}]},
    });
    let mut random = StdRng::seed_from_u64(1);
    let mut edits = Vec::new();
    let mut seen = BTreeSet::new();
    for _ in 0..EDITS {
        let mut whole = conf(&mock);
        let items = |list: &Value| {
            String::from_iter(
                list.as_array()
                    .unwrap()
                    .iter()
                    .map(|it| format!("  - {it}\n")),
            )
        };
        whole.teams += &items(&file["teams"]);
        whole.keys += &items(&file["virtual_keys"]);
        let mut governance = file["governance"].clone();
        governance["issuers"] = issuers.clone();
        whole.more += &format!("governance: {governance}\n");
        reloaded.write_conf(&whole);
        let response = reloaded.admin("POST", "/api/reload");
        assert_eq!(response.status(), 200, "{}", response.text());
        apply(&applied, "", &format!("{file:#}"));

        let expected = statuses(&reloaded);
        assert_eq!(statuses(&applied), expected, "after {edits:#?}");
        seen.extend(
            expected
                .into_iter()
                .enumerate()
                .map(|(at, status)| (at % 3 == 0, status)),
        );
        edits.push(edit(&mut file, &mut random));
    }
    // A retiring value was admitted, and each kind of refusal has occurred.
    for outcome in [
        (true, 200),
        (false, 200),
        (false, 401),
        (false, 403),
        (false, 429),
    ] {
        assert!(seen.contains(&outcome), "{outcome:?}");
    }
    assert!(edits.iter().any(|edit| edit.ends_with("/value = null")));
}
