//! Workloads that present a token in place of a virtual key.

use std::fs;

use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, OPENAI_SECRET};
use crate::harness::issuer::Issuer;
use crate::harness::{Ask, Conf, Mock, Node, Upstream, eventually};
use crate::realtime;
use crate::websocket::{Client, upgrade};

/// The first second of the year 2100.
pub const FAR: u64 = 4_102_444_800;

/// An issuer whose keys are in a file.
pub struct FileIssuer {
    pub signer: Issuer,
    jwks: NamedTempFile,
}

impl FileIssuer {
    pub fn create() -> Self {
        let signer = Issuer::new("k1");
        let jwks = NamedTempFile::new().unwrap();
        fs::write(&jwks, signer.set().to_string()).unwrap();
        Self { signer, jwks }
    }

    pub fn entry(&self, name: &str) -> Value {
        let jwks = format!("file.{}", self.jwks.path().display());
        json!({"name": name, "issuer": "https://issuer", "audience": "tyr", "jwks": jwks})
    }
}

pub fn key(name: &str, claims: &Value) -> Value {
    let identities = json!([{"issuer": "east", "claims": claims}]);
    json!({"name": name, "providers": [{"name": "openai"}], "identities": identities})
}

fn nightly() -> Value {
    key("nightly", &json!({"sub": "nightly"}))
}

/// Starts a node whose file has the key `nightly`.
fn start(mut conf: Conf, issuers: &[Value]) -> Node {
    conf.keys += &format!("  - {}\n", nightly());
    conf.more = format!("governance: {}\n", json!({"issuers": issuers}));
    Node::start(&conf)
}

fn standard() -> (Upstream, FileIssuer, Node) {
    let upstream = Upstream::chat();
    let issuer = FileIssuer::create();
    let node = start(
        Conf::for_upstream(upstream.address),
        &[issuer.entry("east")],
    );
    (upstream, issuer, node)
}

fn request() -> Ask {
    Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5)).without("authorization")
}

#[track_caller]
fn assert_key(node: &Node, token: &str, name: &str) {
    let response = node.ask(&Ask::get("/v1/usage").bearer(token));
    assert_eq!(response.json()["key"], name, "{}", response.text());
}

#[track_caller]
fn assert_refused(node: &Node, token: &str, cause: &str) {
    let response = node.ask(&request().bearer(token));
    assert_eq!(response.status(), 401, "{cause}: {}", response.text());
    assert_contains(&response.text(), &[cause]);
}

fn token_with(issuer: &FileIssuer, changes: &Value) -> String {
    let mut claims = json!({"iss": "https://issuer", "aud": ["tyr"], "sub": "nightly", "exp": FAR});
    let fields = claims.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    issuer.signer.sign(&claims)
}

#[test]
fn a_token_works_in_every_key_header_and_reaches_no_provider_or_log() {
    let upstream = Upstream::chat();
    let issuer = FileIssuer::create();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers = conf
        .providers
        .replace("    keys:", "    client_credential: pass\n    keys:");
    let node = start(conf, &[issuer.entry("east")]);
    let token = issuer.signer.token("nightly", FAR);
    for request in [
        request().bearer(&token).header("x-copy", &token),
        request().bearer(&token).header("x-tyr-key", &token),
        request().bearer(&token).header("x-bf-vk", "a-former-key"),
        request().header("x-api-key", &token),
        request().header("x-goog-api-key", &token),
        request().bearer(&token).header("x-tyr-key", KEY),
        request().bearer("own-secret").header("x-tyr-key", &token),
    ] {
        assert_eq!(node.ask(&request).status(), 200);
    }
    let records = node.records_exactly(7);
    assert_eq!(
        records
            .iter()
            .filter(|record| record.key == "nightly")
            .count(),
        6
    );
    let seen = upstream.seen();
    assert_contains(seen[5].header("authorization").unwrap(), &[OPENAI_SECRET]);
    assert_eq!(seen[6].header("authorization"), Some("Bearer own-secret"));
    node.await_log(&["tyr::access", "demo"]);
    let outputs = format!("{seen:?}{}", node.process.log());
    assert!(token.split('.').all(|part| !outputs.contains(part)));
}

#[test]
fn invalid_tokens_are_refused_with_their_cause() {
    let (upstream, issuer, node) = standard();
    let valid = token_with(&issuer, &json!({}));
    assert_key(&node, &valid, "nightly");
    for (changes, cause) in [
        (json!({"iss": null}), "issuer"),
        (json!({"iss": "https://other"}), "issuer"),
        (json!({"aud": null}), "audience"),
        (json!({"aud": "vault"}), "audience"),
        (json!({"exp": null}), "`exp`"),
        (json!({"exp": 1_000_000_000}), "expired"),
        (json!({"nbf": FAR}), "not valid yet"),
        (json!({"sub": "nightly-2"}), "no virtual key"),
    ] {
        assert_refused(&node, &token_with(&issuer, &changes), cause);
    }
    // It ends like the cached token.
    let other = token_with(&issuer, &json!({"exp": FAR + 1}));
    let forged = [
        other.rsplit_once('.').unwrap().0,
        valid.rsplit_once('.').unwrap().1,
    ]
    .join(".");
    assert_refused(&node, &forged, "signature");
    assert_refused(&node, "eyJ.a.b", "malformed");
    assert_refused(&node, "nightly", "not known");
    assert_eq!(upstream.count(), 0);

    node.made("virtual-keys", &json!({"name": "odd", "value": forged}));
    assert_key(&node, &forged, "odd");
}

#[test]
fn a_cached_token_follows_changes_of_keys_and_issuers() {
    let (_upstream, issuer, node) = standard();
    let mut claims =
        json!({"kubernetes.io": {"namespace": "search"}, "groups": ["a", "b"], "id": 7});
    let both = token_with(&issuer, &claims);
    assert_key(&node, &both, "nightly");
    let required = json!({"/kubernetes.io/namespace": "search", "groups": "b", "id": "7"});
    assert_eq!(
        node.made("virtual-keys", &key("search", &required))["value"],
        Value::Null
    );
    assert_refused(&node, &both, "ambiguous");
    claims["sub"] = json!("indexer");
    let indexer = token_with(&issuer, &claims);
    assert_key(&node, &indexer, "search");
    claims["id"] = json!(8);
    assert_refused(&node, &token_with(&issuer, &claims), "no virtual key");
    node.printed("keys rotate search");
    assert_key(&node, &indexer, "search");
    node.admin("DELETE", "/api/virtual-keys/search");
    assert_refused(&node, &indexer, "no virtual key");
    assert_key(&node, &both, "nightly");

    let successor = Issuer::new("k2");
    fs::write(&issuer.jwks, successor.set().to_string()).unwrap();
    let renewed = request().bearer(&successor.token("nightly", FAR));
    eventually("the new keys are in use", || {
        (node.ask(&renewed).status() == 200).then_some(())
    });
    assert_refused(&node, &both, "unknown key");
}

#[test]
fn issuers_with_the_same_iss_stay_apart_and_fetched_keys_outlast_a_restart() {
    let east = FileIssuer::create();
    let west = FileIssuer::create();
    let set = east.signer.set();
    let web = Upstream::start(move |exchange| match exchange.number {
        0 => exchange.json(200, &set),
        _ => exchange.fail(503, &[]),
    });
    let mut fetched = east.entry("east");
    fetched["jwks"] = json!(format!("http://{}/keys", web.address));
    fetched["allow_private_addresses"] = json!(true);
    let upstream = Upstream::chat();
    let mut node = start(
        Conf::for_upstream(upstream.address),
        &[west.entry("west"), fetched],
    );
    let token = east.signer.token("nightly", FAR);
    eventually("the keys are fetched", || {
        (node.ask(&request().bearer(&token)).status() == 200).then_some(())
    });
    node.process.kill();
    node.start_again();
    assert_key(&node, &token, "nightly");
    assert_refused(&node, &west.signer.token("nightly", FAR), "no virtual key");
    assert_refused(&node, &west.signer.token("nightly", 1), "expired");
}

#[test]
fn tokens_of_cognito_and_keys_of_spiffe_work_and_the_log_names_a_refusal() {
    let issuer = FileIssuer::create();
    let mut set = issuer.signer.set();
    set["keys"][0]["use"] = "jwt-svid".into();
    fs::write(&issuer.jwks, set.to_string()).unwrap();
    let node = start(
        Conf::for_upstream(Upstream::chat().address),
        &[issuer.entry("east")],
    );
    let token = |usage: &str, client: &str| {
        token_with(
            &issuer,
            &json!({"aud": null, "token_use": usage, "client_id": client}),
        )
    };
    assert_key(&node, &token("access", "tyr"), "nightly");
    assert_refused(&node, &token("access", "other"), "another audience");
    assert_refused(&node, &token("id", "tyr"), "another audience");
    assert_refused(
        &node,
        &token_with(
            &issuer,
            &json!({"aud": "other", "token_use": "access", "client_id": "tyr"}),
        ),
        "another audience",
    );
    node.await_log(&["tyr::access", "\"detail\"", "another audience"]);
}

#[test]
fn a_new_signing_key_gets_a_retry_and_a_forged_one_a_final_refusal() {
    let [old, new, forged] = ["old", "new", "forged"].map(Issuer::new);
    let sets = [old.set(), new.set()];
    let web = Upstream::start(move |exchange| exchange.json(200, &sets[exchange.number.min(1)]));
    let issuer = json!({"name": "east", "issuer": "https://issuer", "audience": "tyr",
        "jwks": format!("http://{}/keys", web.address), "allow_private_addresses": true});
    let upstream = Upstream::chat();
    let node = start(Conf::for_upstream(upstream.address), &[issuer]);
    let final_status = |issuer: &Issuer| {
        let response = node.ask(&request().bearer(&issuer.token("nightly", FAR)));
        assert_eq!(
            response.status() == 503,
            response.header("retry-after").is_some()
        );
        Some(response.status()).filter(|status| *status != 503)
    };
    assert_eq!(eventually("the first fetch", || final_status(&old)), 200);
    assert_eq!([final_status(&forged), final_status(&new)][0], None);
    assert_eq!(eventually("the second fetch", || final_status(&new)), 200);
    assert_eq!(
        eventually("a fetch without the key", || final_status(&forged)),
        401
    );
}

#[test]
fn a_revocation_ends_sessions_and_outlasts_a_restart_and_an_apply() {
    let mock = Mock::start();
    let issuer = FileIssuer::create();
    let mut node = start(Conf::for_upstream(mock.address), &[issuer.entry("east")]);
    let token = issuer.signer.token("nightly", FAR);
    let mut responses = Client::open_with(&node, &upgrade("/v1/responses").bearer(&token));
    let mut session = Client::open_with(&node, &realtime::handshake().bearer(&token));
    let mut is_served = || {
        realtime::respond(&mut session, "hi");
        std::iter::from_fn(|| session.event().ok())
            .take_while(|event| event["type"] != "error")
            .any(|event| event["type"] == "response.done")
    };
    responses.create("hi");
    assert_eq!(responses.last_event()["type"], "response.completed");
    assert!(is_served());

    node.printed("keys revoke nightly");
    assert_refused(&node, &token, "revoked");
    responses.create("hi");
    assert_eq!(responses.last_event()["type"], "error");
    assert!(!is_served());

    node.process.kill();
    node.start_again();
    assert_refused(&node, &token, "revoked");
    let file =
        json!({"version": 1, "virtual_keys": [nightly(), key("new", &json!({"sub": "new"}))]});
    fs::write(node.folder().join("keys.yaml"), file.to_string()).unwrap();
    let printed = node.printed("apply --conf keys.yaml --adopt --yes");
    assert!(!printed.contains("sk-tyr-"), "{printed}");
    assert_refused(&node, &token, "revoked");
    assert_key(&node, &issuer.signer.token("new", FAR), "new");
    assert_contains(&node.printed("export"), &["identities"]);
}

#[test]
fn only_administrators_set_identities() {
    let (_upstream, issuer, node) = standard();
    node.made("teams", &json!({"name": "web"}));
    let permissions = json!([{"resource": "*", "operations": ["*"]}]);
    node.made(
        "roles",
        &json!({"name": "lead", "teams": ["web"], "permissions": permissions}),
    );
    let lead = node.made("admin-tokens", &json!({"name": "lead", "role": "lead"}));
    let call = |method, path: &str, body: &Value| {
        node.call_as(
            lead["value"].as_str().unwrap(),
            method,
            &format!("/api/virtual-keys{path}"),
            body,
        )
        .status()
    };
    let mut shop = key("shop", &json!({"sub": "shop"}));
    shop["team"] = json!("web");
    assert_eq!(call("POST", "", &shop), 403);
    node.made("virtual-keys", &shop);
    shop["rate_limits"] = json!([{"requests": 1, "every": "1h"}]);
    assert_eq!(call("PUT", "/shop", &shop), 200);
    let token = issuer.signer.token("shop", FAR);
    for status in [200, 429] {
        assert_eq!(node.ask(&request().bearer(&token)).status(), status);
    }
    for identities in [json!([]), nightly()["identities"].clone()] {
        shop["identities"] = identities;
        assert_eq!(call("PUT", "/shop", &shop), 403);
    }
    node.printed("keys revoke shop");
    assert_eq!(call("POST", "/shop/rotate", &json!({})), 403);
    assert_refused(&node, &token, "revoked");
}

#[test]
fn mistakes_in_identities_are_reported() {
    let (_upstream, _issuer, node) = standard();
    for (index, (issuer, claims, status, message)) in [
        ("east", json!({}), 400, "every token"),
        ("east", json!({"aud": "tyr"}), 400, "every token"),
        ("east", json!({"sub": ""}), 400, "must not be empty"),
        ("eats", json!({"sub": "a"}), 400, "no token issuer 'eats'"),
        ("east", json!({"sub": "repo:*"}), 201, "not a wildcard"),
        ("east", json!({"/sub": "nightly"}), 201, "ambiguous"),
    ]
    .into_iter()
    .enumerate()
    {
        let mut body = key(&format!("key-{index}"), &claims);
        body["identities"][0]["issuer"] = json!(issuer);
        let response = node.call("POST", "/api/virtual-keys", &body);
        assert_eq!(response.status(), status, "{body}");
        assert_contains(&response.text(), &[message]);
    }
    node.write_text(
        &fs::read_to_string(node.conf_path())
            .unwrap()
            .replace("\"east\"", "\"west\""),
    );
    assert_contains(
        &node.admin("POST", "/api/reload").text(),
        &["would lose its token issuer 'east'"],
    );
}

#[test]
fn a_later_key_without_a_value_inherits_objects_only_within_its_team() {
    let (provider, issuer) = (crate::key_names::provider(), FileIssuer::create());
    let mut conf = Conf::for_upstream(provider.address);
    conf.teams = "  - {name: web}\n  - {name: shop}\n".to_owned();
    conf.more = format!(
        "governance: {}\n",
        json!({"issuers": [issuer.entry("east")]})
    );
    let node = Node::start(&conf);
    let (token, others) = (token_with(&issuer, &json!({})), conf.keys.clone());
    let mut replace = |team: &str| {
        let mut key = nightly();
        key["team"] = team.into();
        for keys in [others.clone(), format!("{others}  - {key}\n")] {
            conf.keys = keys;
            node.write_conf(&conf);
            assert_eq!(node.admin("POST", "/api/reload").status(), 200);
        }
    };
    replace("web");
    let object = crate::key_names::create(&node, &token);
    replace("web");
    assert_eq!(crate::key_names::read(&node, &object, &token), 200);
    replace("shop");
    crate::harness::eventually("it is another key", || {
        (crate::key_names::read(&node, &object, &token) == 404).then_some(())
    });
}
