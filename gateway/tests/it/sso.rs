//! Signing in with an account: a scripted issuer for everything that can be wrong, and a real OpenID
//! provider with a real browser (gateway/tests/console/sign-in.mjs).

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::harness::client::ask;
use crate::harness::issuer::Issuer;
use crate::harness::tls::{Authority, TlsProvider};
use crate::harness::{Answer, Ask, Conf, Exchange, Node, Upstream, eventually, tyr_binary};

/// The first second of the year 2100.
const FAR: u64 = 4_102_444_800;

/// An error of the issuer quotes this.
const QUOTED: &str = "the request with its secret";

/// What the issuer's token endpoint answers.
type Token = Arc<Mutex<Option<String>>>;

fn issuer(keys: Value, token: Token) -> Upstream {
    issuer_with(keys, token, false)
}

fn issuer_with(keys: Value, token: Token, sends_iss: bool) -> Upstream {
    Upstream::start(move |exchange: &mut Exchange| {
        let host = exchange.seen.header("host").unwrap_or_default();
        let at = |path: &str| format!("http://{host}{path}");
        let answer = match exchange.seen.path.as_str() {
            "/.well-known/openid-configuration" => json!({
                "issuer": at(""), "authorization_endpoint": at("/authorize"),
                "token_endpoint": at("/token"), "jwks_uri": at("/keys"),
                "authorization_response_iss_parameter_supported": sends_iss,
            }),
            "/keys" => {
                let accepted = exchange.seen.header("accept").unwrap_or_default();
                if !accepted.contains("application/jwk-set+json") {
                    return exchange.fail(406, &[]);
                }
                keys.clone()
            }
            // A code counts once.
            "/token" => match token.lock().unwrap().take() {
                Some(token) => json!({"id_token": token}),
                None => {
                    let error = json!({"error": "invalid_grant", "error_description": QUOTED});
                    return exchange.json(400, &error);
                }
            },
            other => panic!("{other}"),
        };
        exchange.json(200, &answer);
    })
}

fn node(issuer: &Upstream) -> Node {
    Node::start(&conf(issuer.address))
}

pub fn conf(issuer: SocketAddr) -> Conf {
    // No request reaches these providers.
    let mut conf = Conf::for_upstream(issuer);
    conf.admin += &format!(
        "  oidc:\n    - {{name: corp, issuer: 'http://{issuer}', client_id: tyr, client_secret: s, \
         allow_private_addresses: true, roles: {{sre: viewer, leads: admin}}, teams: {{devs: search}}}}\n"
    );
    conf.teams = "  - {name: search}\n".to_owned();
    conf
}

/// An issuer at which everybody is an administrator and a developer.
pub struct Accounts {
    pub issuer: Upstream,
    keys: Issuer,
    token: Token,
}

impl Accounts {
    pub fn start() -> Self {
        let (keys, token) = (Issuer::new("k1"), Token::default());
        let issuer = issuer(keys.set(), token.clone());
        Accounts {
            issuer,
            keys,
            token,
        }
    }

    pub fn conf(&self) -> Conf {
        conf(self.issuer.address)
    }

    pub fn sign_in(&self, node: &Node, name: &str) -> Answer {
        self.sign_in_with(node, name, &json!({}))
    }

    /// `changes` replace the usual claims.
    pub fn sign_in_with(&self, node: &Node, name: &str, changes: &Value) -> Answer {
        let (attempt, query) = begin(node);
        let discovery = self.issuer.seen().pop().expect("a request");
        let url = format!("http://{}", discovery.header("host").expect("a host"));
        let mut claims = json!({"iss": url, "aud": "tyr", "exp": FAR, "nonce": query["nonce"],
            "sub": format!("id-of-{name}"), "email": format!("{name}@example.com"),
            "groups": ["leads", "devs"]});
        claims
            .as_object_mut()
            .unwrap()
            .extend(changes.as_object().cloned().unwrap());
        *self.token.lock().unwrap() = Some(self.keys.sign(&claims));
        come_back(node, &attempt, &query["state"])
    }

    /// Signs someone with these groups in, and returns the value of their key for a machine.
    pub fn key(&self, node: &Node, name: &str, device: &str, groups: &[&str]) -> String {
        let session = cookie(&self.sign_in_with(node, name, &json!({"groups": groups})));
        let answer = redeem(node, &login_code(node, &session, device).expect("a code"));
        answer.json()["value"]
            .as_str()
            .unwrap_or_else(|| panic!("{}", answer.text()))
            .to_owned()
    }

    /// Returns the cookie of a new session.
    pub fn session(&self, node: &Node, name: &str) -> String {
        cookie(&self.sign_in(node, name))
    }
}

/// A sign-in that has begun: the cookie, and the query that the issuer got.
fn begin(node: &Node) -> (String, BTreeMap<String, String>) {
    let answer = ask(node.admin, &Ask::get("/session/oidc/corp?next=/cluster"));
    let place = answer.header("location").expect("a redirect").to_owned();
    let (_, query) = place.split_once('?').unwrap_or_else(|| panic!("{place}"));
    let query = form_urlencoded::parse(query.as_bytes()).into_owned();
    (cookie(&answer), query.collect())
}

pub fn cookie(answer: &Answer) -> String {
    let cookie = answer.header("set-cookie").expect("a cookie");
    cookie.split(';').next().expect("its value").to_owned()
}

fn come_back(node: &Node, cookie: &str, state: &str) -> Answer {
    let path = format!("/session/callback?code=c&state={state}");
    ask(node.admin, &Ask::get(&path).header("cookie", cookie))
}

#[test]
fn only_the_right_token_signs_in() {
    let (own, stranger) = (Issuer::new("k1"), Issuer::new("k1"));
    let token = Token::default();
    let issuer = issuer(own.set(), token.clone());
    let node = node(&issuer);
    let url = format!("http://{}", issuer.address);
    let cases: [(&str, Value, &str); 8] = [
        ("as it should be", json!({}), "/cluster"),
        (
            "another issuer",
            json!({"iss": "http://evil"}),
            "/sign-in?refused=sso",
        ),
        (
            "another client",
            json!({"aud": "other"}),
            "/sign-in?refused=sso",
        ),
        (
            "for two clients",
            json!({"aud": ["tyr", "x"], "azp": "x"}),
            "/sign-in?refused=sso",
        ),
        ("expired", json!({"exp": 1}), "/sign-in?refused=sso"),
        (
            "of another sign-in",
            json!({"nonce": "x"}),
            "/sign-in?refused=sso",
        ),
        (
            "without a group",
            json!({"groups": []}),
            "/sign-in?refused=group",
        ),
        (
            "with another one",
            json!({"groups": "guests"}),
            "/sign-in?refused=group",
        ),
    ];
    for (what, changes, page) in cases {
        let (cookie, query) = begin(&node);
        let mut claims = json!({"iss": url, "aud": "tyr", "sub": "1", "email": "ann@corp",
            "exp": FAR, "nonce": query["nonce"], "groups": ["sre"]});
        let all = claims.as_object_mut().expect("an object");
        all.extend(changes.as_object().cloned().expect("an object"));
        *token.lock().unwrap() = Some(own.sign(&claims));
        let answer = come_back(&node, &cookie, &query["state"]);
        assert_eq!(answer.header("location"), Some(page), "{what}");
    }
    let (cookie, query) = begin(&node);
    let claims = json!({"iss": url, "aud": "tyr", "sub": "1", "exp": FAR,
        "nonce": query["nonce"], "groups": ["sre"]});
    for forged in [stranger.sign(&claims), unsigned(&claims), "x".to_owned()] {
        *token.lock().unwrap() = Some(forged);
        let answer = come_back(&node, &cookie, &query["state"]);
        assert_eq!(answer.header("location"), Some("/sign-in?refused=sso"));
    }
    node.await_log(&["sign-in refused", "audience"]);
}

#[test]
fn groups_that_the_issuer_omits_are_named_as_the_cause() {
    let accounts = Accounts::start();
    let node = Node::start(&accounts.conf());
    for (groups, omitted, page) in [
        (Value::Null, "groups", "/sign-in?refused=many-groups"),
        (Value::Null, "address", "/sign-in?refused=group"),
        (json!(["guests"]), "groups", "/sign-in?refused=group"),
        (json!(["leads"]), "groups", "/cluster"),
    ] {
        let claims = json!({"groups": groups, "_claim_names": {omitted: "src1"}});
        let answer = accounts.sign_in_with(&node, "ann", &claims);
        assert_eq!(answer.header("location"), Some(page), "{claims}");
    }
    node.await_log(&["sign-in refused", "ann@example.com", "more than 200"]);
    let page = ask(node.admin, &Ask::get("/sign-in?refused=many-groups"));
    assert!(page.text().contains("so many groups"), "{}", page.text());
}

/// A token that says itself that it needs no signature.
fn unsigned(claims: &Value) -> String {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    format!("{}.{}.", part(&json!({"alg": "none"})), part(claims))
}

#[test]
fn a_sign_in_counts_once_and_gives_the_rights_of_the_groups() {
    let own = Issuer::new("k1");
    let token = Token::default();
    let issuer = issuer(own.set(), token.clone());
    let node = node(&issuer);
    let (attempt, query) = begin(&node);
    assert_eq!(query["redirect_uri"], "http://tyr.test/session/callback");
    assert_eq!(query["code_challenge_method"], "S256");
    let claims = json!({"iss": format!("http://{}", issuer.address), "aud": "tyr", "sub": "1",
        "exp": FAR, "nonce": query["nonce"], "groups": ["sre"]});
    *token.lock().unwrap() = Some(own.sign(&claims));
    for (cookie, state) in [("", query["state"].as_str()), (&attempt, "other")] {
        let answer = come_back(&node, cookie, state);
        assert_eq!(answer.header("location"), Some("/sign-in?refused=state"));
    }
    let mixed_up = come_back(
        &node,
        &attempt,
        &format!("{}&iss=http://other.test", query["state"]),
    );
    assert_eq!(mixed_up.header("location"), Some("/sign-in?refused=sso"));
    let session = cookie(&come_back(&node, &attempt, &query["state"]));
    let again = come_back(&node, &attempt, &query["state"]);
    assert_eq!(again.header("location"), Some("/sign-in?refused=sso"));
    assert!(!node.await_log(&["invalid_grant"]).contains(QUOTED));
    let call = |request: Ask| {
        let request = request.without("authorization").header("cookie", &session);
        ask(node.admin, &request.header("origin", "http://tyr.test")).status()
    };
    assert_eq!(call(Ask::get("/api/teams")), 200);
    assert_eq!(call(Ask::post("/api/teams", &json!({"name": "t"}))), 403);
}

/// Returns a node, and the cookie of a developer's session.
fn signed_in() -> (Node, String) {
    let (own, token) = (Issuer::new("k1"), Token::default());
    let issuer = issuer(own.set(), token.clone());
    let node = node(&issuer);
    let (attempt, query) = begin(&node);
    let claims = json!({"iss": format!("http://{}", issuer.address), "aud": "tyr", "sub": "1",
        "exp": FAR, "nonce": query["nonce"], "groups": ["devs"]});
    *token.lock().unwrap() = Some(own.sign(&claims));
    let session = cookie(&come_back(&node, &attempt, &query["state"]));
    (node, session)
}

/// The requests of `tyr login`.
pub fn login(node: &Node, session: &str) -> Answer {
    redeem(node, &login_code(node, session, "d").expect("a code"))
}

pub fn login_code(node: &Node, session: &str, device: &str) -> Option<String> {
    // The example of RFC 7636, appendix B.
    let challenge = "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM";
    let form = format!("port=1&state=s&device={device}&challenge={challenge}");
    let request = Ask::form("/session/login", &form).header("cookie", session);
    let page = ask(node.admin, &request).text();
    page.split_once("code=")?
        .1
        .split('&')
        .next()
        .map(str::to_owned)
}

pub fn redeem(node: &Node, code: &str) -> Answer {
    let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
    ask(
        node.admin,
        &Ask::post("/session/key", &json!({"code": code, "verifier": verifier})),
    )
}

#[test]
fn a_login_keeps_what_an_administrator_has_set() {
    let accounts = Accounts::start();
    let node = Node::start(&accounts.conf());
    let session = accounts.session(&node, "ann");
    let first = login(&node, &session).json();
    let path = format!(
        "/api/virtual-keys/{}",
        first["name"].as_str().unwrap().replace(' ', "%20")
    );
    let mut key = node.shown(&path);
    key["rate_limits"] = json!([{"concurrent": 7}]);
    key["providers"][0]["models"] = json!(["gpt-4o-mini"]);
    assert_eq!(node.call("PUT", &path, &key).status(), 200);
    assert_eq!(node.admin("POST", &format!("{path}/revoke")).status(), 200);

    let session = accounts.session(&node, "ann");
    let second = login(&node, &session).json();
    let status = |login: &Value| {
        node.ask(&Ask::get("/v1/models").bearer(login["value"].as_str().unwrap()))
            .status()
    };
    assert_eq!((status(&first), status(&second)), (401, 200));
    let mut key = node.shown(&path);
    assert_eq!(key["rate_limits"][0]["concurrent"], 7);
    assert_eq!(key["providers"][0]["models"], json!(["gpt-4o-mini"]));
    assert_eq!(
        (&key["team"], &key["expires_at"]),
        (&json!("search"), &second["expires_at"])
    );

    key["active"] = false.into();
    assert_eq!(node.call("PUT", &path, &key).status(), 200);
    assert_eq!(login(&node, &session).status(), 403);
}

#[test]
fn a_personal_key_follows_the_issuer_until_it_is_edited() {
    let accounts = Accounts::start();
    let mut conf = accounts.conf();
    conf.teams += "  - {name: web}\n";
    let node = Node::start(&conf);
    let session = accounts.session(&node, "ann");
    let first = login(&node, &session).json();
    let name = first["name"].as_str().unwrap().replace(' ', "%20");
    let path = format!("/api/virtual-keys/{name}");
    let renewed = || {
        assert_eq!(login(&node, &session).status(), 200);
        node.shown(&path)
    };
    conf.admin = conf.admin.replace("devs: search", "devs: web");
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    let mut key = renewed();
    assert_eq!(key["team"], "web");

    key["team"] = json!("search");
    key["expires_at"] = json!("2099-01-01T00:00:00Z");
    key["providers"].as_array_mut().unwrap().pop();
    assert_eq!(node.call("PUT", &path, &key).status(), 200);
    for field in ["team", "expires_at", "providers"] {
        assert_eq!(renewed()[field], key[field]);
    }

    key["expires_at"] = json!("2020-01-01T00:00:00Z");
    assert_eq!(node.call("PUT", &path, &key).status(), 200);
    assert_eq!(login(&node, &session).status(), 403);
    key.as_object_mut().unwrap().remove("expires_at");
    assert_eq!(node.call("PUT", &path, &key).status(), 200);
    assert!(renewed()["expires_at"].is_string());
}

#[test]
fn an_issuer_that_names_itself_must_do_so() {
    let (own, token) = (Issuer::new("k1"), Token::default());
    let issuer = issuer_with(own.set(), token.clone(), true);
    let (node, url) = (node(&issuer), format!("http://{}", issuer.address));
    let (attempt, query) = begin(&node);
    let claims = json!({"iss": url, "aud": "tyr", "sub": "1", "exp": FAR,
        "nonce": query["nonce"], "groups": ["sre"]});
    *token.lock().unwrap() = Some(own.sign(&claims));
    for (iss, page) in [
        ("", "/sign-in?refused=sso"),
        (&format!("&iss={url}"), "/cluster"),
    ] {
        let answer = come_back(&node, &attempt, &format!("{}{iss}", query["state"]));
        assert_eq!(answer.header("location"), Some(page));
    }
}

#[test]
fn a_session_ends_when_its_issuer_is_replaced() {
    let (node, session) = signed_in();
    let request = Ask::get("/api/teams")
        .without("authorization")
        .header("cookie", &session);
    assert_eq!(ask(node.admin, &request).status(), 403);
    let conf = std::fs::read_to_string(node.conf_path()).unwrap();
    node.write_text(&conf.replace("', client_id", "/other', client_id"));
    eventually("the session ends", || {
        (ask(node.admin, &request).status() == 401).then_some(())
    });
    assert_eq!(login(&node, &session).status(), 401);
}

#[test]
fn a_developer_sees_only_their_own_keys() {
    let (node, session) = signed_in();
    node.made_key(&json!({"name": "of-a-colleague", "team": "search"}));
    let call = |request: Ask| {
        ask(
            node.admin,
            &request
                .without("authorization")
                .header("cookie", &session)
                .header("origin", "http://tyr.test"),
        )
    };
    assert_eq!(call(Ask::get("/")).header("location"), Some("/me"));
    assert!(call(Ask::get("/me")).text().contains("You have no key yet"));

    let name = login(&node, &session).json()["name"].take();
    let keys = call(Ask::get("/api/virtual-keys")).json();
    assert_eq!(
        (&keys["data"][0]["name"], &keys["data"][1]),
        (&name, &Value::Null)
    );
    assert_eq!(
        call(Ask::get("/api/virtual-keys/of-a-colleague")).status(),
        404
    );
    assert_eq!(
        call(Ask::post(
            "/api/virtual-keys",
            &json!({"name": "more", "team": "search"})
        ))
        .status(),
        403
    );
}

#[test]
fn a_login_does_not_prolong_the_session() {
    let (node, session) = signed_in();
    let login = login(&node, &session);
    // The same person and the same end give the same text.
    assert_eq!(
        login.json()["session"],
        session.replace("tyr_session=", "tyr-session-"),
        "{}",
        login.text()
    );
}

#[test]
fn an_issuer_may_have_a_private_authority() {
    let authority = Authority::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, authority.pem()).unwrap();
    let issuer = TlsProvider::start(&authority.issue(&["127.0.0.1"]), &["http/1.1"]);
    let mut conf = Conf::for_upstream(issuer.address);
    conf.admin += &format!(
        "  oidc: [{{name: corp, issuer: 'https://{}', client_id: tyr, \
         allow_private_addresses: true, roles: {{sre: viewer}}}}]\n",
        issuer.address
    );
    let requests_with = |path: String| {
        let node = Node::start_with(&conf, vec![("SSL_CERT_FILE", path)]);
        ask(node.admin, &Ask::get("/session/oidc/corp"));
        (issuer.seen().len(), node)
    };
    let (requests, node) = requests_with("/none".to_owned());
    assert_eq!(requests, 0);
    node.await_log(&["cannot read a certificate from SSL_CERT_FILE"]);
    node.await_log(&["sign-in refused", "configure it as trusted"]);
    assert_eq!(requests_with(file.path().display().to_string()).0, 1);
}

/// These tests need a browser.
mod system_tier {
    use super::*;

    #[test]
    fn a_person_signs_in_with_a_browser_and_gets_a_key() {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/console/sign-in.mjs");
        let mut browser = Command::new("node")
            .arg(script)
            .env("TYR_BIN", tyr_binary())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("node starts");
        let mut lines = BufReader::new(browser.stdout.take().expect("a pipe")).lines();
        let issuer = lines.next().expect("the issuer's address").expect("text");
        let upstream = Upstream::chat();
        let mut conf = Conf::for_upstream(upstream.address);
        conf.teams = "  - {name: search, rate_limits: [{requests: 1, every: 1d}]}\n".to_owned();
        conf.admin += &format!(
            "  oidc:\n    - {{name: corp, issuer: '{issuer}', client_id: tyr, client_secret: secret, \
         scopes: [groups], allow_private_addresses: true, roles: {{sre: operator}}, teams: {{devs: search}}}}\n"
        );
        let node = Node::start(&conf);
        let mut input = browser.stdin.take().expect("a pipe");
        writeln!(input, "http://{} http://{}", node.admin, node.data).expect("the script waits");
        assert!(browser.wait().expect("it ended").success());
        let record = node.records_exactly(1).remove(0);
        assert_eq!(record.team.as_deref(), Some("search"));
        assert!(record.key.starts_with("ann@example.com "), "{}", record.key);
    }
}
