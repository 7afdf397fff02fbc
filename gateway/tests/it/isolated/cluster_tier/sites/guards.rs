//! What the token and the disk of a site do not allow.

use cluster::site::{BearerToken, HubAccess, HubClient, wire};
use tokio::runtime::Runtime;
use tonic::{Code, Streaming};

use super::*;
use crate::harness::client::find;
use crate::harness::command::assert_contains;
use crate::harness::conf::{ADMIN, ANTHROPIC_SECRET, OPENAI_SECRET};
use crate::harness::tls;
use crate::isolated::harness::{fleet, postgres};

const OFFICE: &str = "team/office/usd/never/fixed";
const USD: u64 = 1_000_000_000;

/// A client with a token that does not follow the rules of a site.
pub(super) struct Caller(HubClient, Runtime);

impl Caller {
    pub(super) fn new(hub: &Hub, token: &str) -> Self {
        let access = HubAccess {
            url: format!("https://{}", hub.cable.address).parse().unwrap(),
            token: BearerToken::new(token).unwrap(),
            ca_pem: Some(hub.ca.clone()),
        };
        let runtime = tls::runtime();
        Self(runtime.block_on(access.connect()).unwrap(), runtime)
    }

    pub(super) fn watch(&mut self) -> Streaming<wire::Update> {
        let call = self.0.watch(wire::WatchRequest {
            protocol: cluster::site::BUNDLE_PROTOCOL,
            ..Default::default()
        });
        self.1.block_on(call).unwrap().into_inner()
    }

    fn lease(
        &mut self,
        counter: &str,
        period: i64,
        version: u64,
        wanted: u64,
    ) -> Result<u64, Code> {
        let claims = vec![wire::Claim {
            counter: counter.to_owned(),
            period,
            version,
            wanted,
            ..Default::default()
        }];
        let response = self.1.block_on(self.0.lease(wire::LeaseRequest {
            installation: 1,
            claims,
        }));
        response
            .map(|it| it.into_inner().grants[0].amount)
            .map_err(|it| it.code())
    }

    fn report(&mut self, installation: u64, records: &[&Value]) -> Result<(), Code> {
        let request = wire::ReportRequest {
            installation,
            records: records.iter().map(ToString::to_string).collect(),
            ..Default::default()
        };
        self.1
            .block_on(self.0.report(request))
            .map(drop)
            .map_err(|it| it.code())
    }
}

#[test]
fn a_site_before_version_0_5_is_refused_until_it_is_upgraded() {
    let hub = Hub::start(1);
    let mut caller = Caller::new(&hub, &hub.create("--offline-allowance 10"));
    let Caller(client, runtime) = &mut caller;
    let oldest = runtime.block_on(client.watch(wire::WatchRequest::default()));
    assert_eq!(oldest.unwrap_err().code(), Code::FailedPrecondition);
    for (version, is_refused) in [("0.4.0", true), ("0.5.0", false)] {
        let installation = 1;
        let report = wire::ReportRequest {
            installation,
            version: version.to_owned(),
            ..Default::default()
        };
        let watch = wire::WatchRequest {
            installation,
            protocol: cluster::site::BUNDLE_PROTOCOL,
            revision: 0,
        };
        let lease = wire::LeaseRequest {
            installation,
            claims: Vec::new(),
        };
        for refusal in [
            runtime.block_on(client.report(report)).err(),
            runtime.block_on(client.watch(watch)).err(),
            runtime.block_on(client.lease(lease)).err(),
        ] {
            let names_remedy = refusal.map(|it| it.message().contains("upgrade this site to 0.5"));
            assert_eq!(names_remedy, is_refused.then_some(true), "{version}");
        }
    }
}

fn hash(key: &str) -> String {
    hex::encode(policy::KeyHash::new(key.as_bytes()).0)
}

fn read_all(path: &std::path::Path) -> Vec<u8> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries
            .flat_map(|entry| read_all(&entry.unwrap().path()))
            .collect(),
        Err(_) => std::fs::read(path).unwrap_or_default(),
    }
}

#[test]
fn a_site_learns_only_its_scope_and_loses_it_when_it_is_deleted() {
    let hub = Hub::start(1);
    for team in ["factory", "office"] {
        hub.node().made("routing-rules", &json!({"name": format!("rule-{team}"), "scope": "team", "subject": team, "when": "false", "targets": [{"provider": "openai"}]}));
    }
    let token = hub.create("--offline-allowance 5");
    let (mut site, mut caller) = (
        Node::start(&hub.site_conf(&token)),
        Caller::new(&hub, &token),
    );
    hub.await_allowance(5);
    let mut updates = caller.watch();
    caller.1.block_on(updates.message()).unwrap();
    let sent = super::bundle::bundle_text(&hub, &token);
    assert_contains(&sent, &[OPENAI_SECRET, &hash(KEY), "rule-factory"]);
    eventually("it has its bundle", || {
        (site.admin("GET", "/api/providers/openai").status() == 200).then_some(())
    });
    // Once it has stopped, no file changes while it is read.
    stop(&mut site);
    let disk = read_all(site.folder());
    assert!(find(&disk, hash(KEY).as_bytes()).is_some());
    assert!(find(&disk, OPENAI_SECRET.as_bytes()).is_none());
    for secret in [
        ANTHROPIC_SECRET,
        KEY,
        &hash(OTHER_KEY),
        &hash(ADMIN),
        fleet::SECRET,
        postgres::PASSWORD,
        "office",
    ] {
        assert!(
            !sent.contains(secret) && find(&disk, secret.as_bytes()).is_none(),
            "{secret}"
        );
    }
    assert_eq!(
        hub.node()
            .call_as(&token, "POST", "/api/teams", &json!({"name": "own"}))
            .status(),
        401
    );
    assert_eq!(ask(hub.node(), &token, "cent").status(), 401);
    for other in [ADMIN, KEY] {
        assert_eq!(
            Caller::new(&hub, other).report(1, &[]),
            Err(Code::Unauthenticated)
        );
    }

    hub.node().made(
        "roles",
        &json!({"name": "sites", "permissions": [{"resource": "sites", "operations": ["*"]}]}),
    );
    let manager = hub
        .node()
        .made("admin-tokens", &json!({"name": "manager", "role": "sites"}));
    let wide = json!({"name": "wide", "teams": ["office"], "providers": ["anthropic"]});
    assert_eq!(
        hub.node()
            .call_as(
                manager["value"].as_str().unwrap(),
                "POST",
                "/api/sites",
                &wide
            )
            .status(),
        403
    );

    hub.node().printed("sites delete plant-7");
    // A call can break with its connection, which is no answer.
    let answer = eventually("the hub answers", || {
        Some(caller.lease(BUDGET, 0, 1, USD)).filter(|it| *it != Err(Code::Unknown))
    });
    assert_eq!(answer, Err(Code::Unauthenticated));
    assert_eq!(
        eventually("the stream ends", || caller
            .1
            .block_on(updates.message())
            .err())
        .code(),
        Code::Unauthenticated
    );
    // A new token for the same name and disk.
    site.write_conf(&hub.site_conf(&hub.create("--offline-allowance 5")));
    site.start_again();
    eventually("it serves again", || {
        (ask(&site, KEY, "cent").status() == 200).then_some(())
    });
    hub.node().printed("sites delete plant-7");
    eventually("it drops the credential", || {
        (site.admin("GET", "/api/providers/openai").status() == 404).then_some(())
    });
    assert_contains(
        &ask(&site, KEY, "small").text(),
        &["does not accept its token"],
    );
}

#[test]
fn a_site_cannot_lease_or_book_outside_its_scope_nor_lower_usage() {
    let hub = Hub::start(1);
    let mut caller = Caller::new(&hub, &hub.create("--offline-allowance 95"));
    assert_eq!(caller.lease(BUDGET, 0, 1, u64::MAX), Ok(95 * USD));
    assert_eq!(
        [(OFFICE, 0), (BUDGET, 1), ("\0'", i64::MAX)]
            .map(|(counter, period)| caller.lease(counter, period, 2, USD)),
        [Ok(0); 3]
    );
    assert_eq!(hub.rows("SELECT counter FROM limit_lease"), BUDGET);

    let id = hub
        .node()
        .ask(&request(OTHER_KEY, "cent", 1_000))
        .header("x-request-id")
        .unwrap()
        .to_owned();
    let mut record = eventually("its record", || {
        Some(hub.node().admin("GET", &format!("/api/usage/{id}"))).filter(|it| it.status() == 200)
    })
    .json();
    let charge =
        |counter| json!({"counter": counter, "epoch": 0, "amount": 30 * USD, "expires_at_ms": 1});
    (record["request_id"], record["provider"], record["charges"]) = (
        json!(format!("{id}.result")),
        json!("anthropic"),
        json!([charge(OFFICE), charge(BUDGET)]),
    );
    assert_eq!(caller.report(1, &[&record]), Ok(()));
    let booked = format!(
        "SELECT concat_ws(' ', virtual_key, team, provider, request_id LIKE '{id}%') FROM usage_record WHERE boot = 2"
    );
    assert_eq!(hub.rows(&booked), "site/plant-7 site/plant-7 f");

    record["charges"][1]["amount"] = json!(1);
    assert_eq!(caller.report(2, &[&record]), Ok(()));
    record["charges"][1]["amount"] = json!(-1);
    assert_eq!(caller.report(1, &[&record]), Err(Code::InvalidArgument));
    assert_eq!(
        caller.report(1, &[&Value::Null; 501]),
        Err(Code::InvalidArgument)
    );
    assert_eq!(
        caller.lease(BUDGET, 0, 3, 0),
        Ok(0),
        "it claims to have spent nothing"
    );
    let cells = hub.fleet.database.cells();
    assert_eq!((cells[OFFICE], cells[BUDGET]), (10 * USD, 30 * USD));
    assert_eq!(spend_all(hub.node(), 1_000), 7);
    assert_eq!(
        (3..20).find(|number| caller.report(*number, &[]).is_err()),
        Some(17)
    );
}

#[test]
fn a_team_that_leaves_the_scope_takes_its_keys_and_its_lease_along() {
    let hub = Hub::start(1);
    let site = hub.site(60, "--offline-for 7d");
    hub.node().call(
        "PUT",
        "/api/sites/plant-7",
        &json!({"name": "plant-7", "teams": ["office"]}),
    );
    eventually("the other key works", || {
        (ask(&site, OTHER_KEY, "small").status() == 200).then_some(())
    });
    assert_eq!(
        (
            ask(&site, KEY, "small").status(),
            ask(&site, OTHER_KEY, "cent").status()
        ),
        (401, 404)
    );
    eventually("the lease is returned", || {
        (hub.rows("SELECT sum(leased) FROM limit_lease") == "0").then_some(())
    });
}

#[test]
fn a_site_reads_only_the_usage_of_its_scope() {
    let hub = Hub::start(1);
    let Caller(mut client, runtime) = Caller::new(&hub, &hub.create(""));
    for key in [KEY, OTHER_KEY] {
        assert_eq!(ask(hub.node(), key, "cent").status(), 200);
    }
    eventually("the store has the spend", || {
        (hub.fleet.database.usage().records == 2).then_some(())
    });
    let mut query = |counters: &[&str]| {
        let response = runtime.block_on(client.query(wire::QueryRequest {
            installation: 1,
            counters: counters.iter().map(ToString::to_string).collect(),
        }));
        let usage = response.map_err(|status| status.code())?.into_inner().usage;
        Ok(Vec::from_iter(
            usage.into_iter().map(|usage| (usage.counter, usage.amount)),
        ))
    };
    assert_eq!(
        query(&[OFFICE, "no counter", BUDGET]),
        Ok(vec![(BUDGET.to_owned(), USD / 100)])
    );
    assert_eq!(query(&[BUDGET; 513]), Err(Code::InvalidArgument));
}
