//! A node's worth of admin state with secrets planted in it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::{Body, to_bytes};
use cluster_store::{DailyUsage, ReconciliationQuery, StoredUsage, SummaryQuery, UsageSummary};
use gateway_config::EntityIndex;
use gateway_config::live::{AdminAccess, AdminToken, LiveConfig, RequestBounds};
use gateway_config::permissions::Permissions;
use gateway_mcp::McpServerPool;
use gateway_telemetry::Metrics;
use gateway_telemetry::metrics::UsageStatus;
use gateway_telemetry::readiness::Readiness;
use gateway_telemetry::tags::Tags;
use http::{HeaderMap, Method, Request, StatusCode};
use policy::{
    ActualUsage, AdmissionDecision, AllowList, BaseConfig, Candidate, CounterId, CounterTable,
    CredentialRef, Customer, Demand, Dialect, Enforcement, Grant, KeyHash, Limit, LimitCounter,
    ManualClock, Model, ModelId, NanoUsd, OnTight, PerMillion, Period, Price, Provider, ProviderId,
    Rates, RouteTarget, Rule, RuleScope, RuleSet, RuleSpec, Scope, ScopeKind, Snapshot, Team,
    Timestamp, Tokens, Unit, UsagePredictor, VirtualKey, WindowKind, admit,
};
use rpds::RedBlackTreeMapSync;
use serde_json::{Value, json};
use tower_service::Service;

use super::ledger::Ledger;
use crate::entities::{EntityKind, EntitySource};
use crate::{
    AdminState, AuditReader, AuditUnavailable, AuditedChange, ReloadProblem, SessionSigner,
    UsagePage, UsageReader, UsageUnavailable, router,
};

pub(super) const ADMIN: &str = "canary-admin-token-0123456789";
pub(super) const OPERATOR: &str = "canary-operator-token-012345";
pub(super) const VIEWER: &str = "canary-viewer-token-01234567";
pub(super) const KEY_VALUE: &str = "sk-tyr-canary-demo-0123456789";
/// 2026-11-22T12:00:00Z
pub(super) const NOON: Timestamp = Timestamp(1_795_348_800_000);

pub(super) struct World {
    pub(super) router: Router,
    pub(super) live: Arc<ArcSwap<LiveConfig>>,
    pub(super) clock: Arc<ManualClock>,
    pub(super) readiness: Arc<Readiness>,
    pub(super) reloads: Arc<AtomicU64>,
    /// What the next reload answers.
    pub(super) problems: Arc<Mutex<Vec<ReloadProblem>>>,
    pub(super) store: Arc<Mutex<UsageStatus>>,
    pub(super) ledger: Arc<Ledger>,
}

pub(super) struct Answer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) text: String,
}

impl Answer {
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.text).expect("a JSON body")
    }

    pub(super) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).map(|value| value.to_str());
        value.and_then(Result::ok).unwrap_or("")
    }
}

struct Records;

impl UsageReader for Records {
    fn key_usage(
        &self,
        _: cluster_store::KeyUsageQuery<'_>,
    ) -> Result<std::collections::HashMap<String, u64>, UsageUnavailable> {
        Ok([].into())
    }

    fn sessions(&self) -> Result<cluster_store::sessions::SessionLog, UsageUnavailable> {
        Err(UsageUnavailable {
            reason: "the store is no database".to_owned(),
        })
    }

    fn record(&self, request_id: &str) -> Result<Option<Value>, UsageUnavailable> {
        match request_id {
            "away" => Err(UsageUnavailable {
                reason: "the store is away".to_owned(),
            }),
            "r1" => Ok(Some(usage_record("r1"))),
            _ => Ok(None),
        }
    }

    fn oldest(
        &self,
        _: &std::ops::Range<Timestamp>,
        _: Option<&str>,
    ) -> Result<Vec<cluster_store::UsageRecord>, UsageUnavailable> {
        Ok(Vec::new())
    }

    fn traffic(
        &self,
        _: &std::ops::Range<Timestamp>,
    ) -> Result<cluster_store::Traffic, UsageUnavailable> {
        Ok(cluster_store::Traffic::default())
    }

    fn latencies(
        &self,
        _: &[std::ops::Range<Timestamp>],
        _: Timestamp,
    ) -> Result<cluster_store::Latencies, UsageUnavailable> {
        Ok(cluster_store::Latencies::default())
    }

    fn completeness(&self) -> Result<cluster_store::Completeness, UsageUnavailable> {
        Ok(cluster_store::Completeness::default())
    }

    fn forget(&self, _: &str) -> Result<bool, UsageUnavailable> {
        Ok(false)
    }

    fn refusals(
        &self,
        _: &cluster_store::SummaryQuery,
    ) -> Result<Option<cluster_store::RefusalSummary>, UsageUnavailable> {
        Ok(None)
    }

    fn budget_refusals(
        &self,
        _: Timestamp,
    ) -> Result<Vec<cluster_store::UsageRecord>, UsageUnavailable> {
        Ok(Vec::new())
    }

    fn recent(
        &self,
        query: &cluster_store::RequestFilter,
        limit: u32,
    ) -> Result<UsagePage, UsageUnavailable> {
        let records = [("r3", "a"), ("r2", "b"), ("r1", "a")].into_iter();
        let older = records.filter(|(id, key)| {
            query.older_than.as_deref().is_none_or(|after| *id < after)
                && query.key.as_deref().is_none_or(|wanted| wanted == *key)
        });
        let mut found: Vec<&str> = older.map(|(id, _)| id).collect();
        let more = found.len() > limit as usize;
        found.truncate(limit as usize);
        let next = found.last().filter(|_| more);
        Ok(UsagePage {
            next: next.map(|id| (*id).to_owned()),
            records: found.iter().map(|id| usage_record(id)).collect(),
        })
    }

    /// Nobody has used anything.
    fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, UsageUnavailable> {
        Ok(StoredUsage::new(query))
    }

    fn day(&self, _: Timestamp) -> Result<DailyUsage, UsageUnavailable> {
        let mut day = DailyUsage::default();
        let key = ("openai".to_owned(), "fast".to_owned());
        day.models.insert(key, [Default::default()].into());
        Ok(day)
    }

    fn summarise_into(
        &self,
        _: &SummaryQuery,
        _: cluster_store::RowSink<'_>,
    ) -> Result<UsageSummary, UsageUnavailable> {
        Ok(UsageSummary::default())
    }

    fn coverage(&self, _: &SummaryQuery) -> Result<cluster_store::UsageCoverage, UsageUnavailable> {
        Ok(cluster_store::UsageCoverage::default())
    }

    fn records_from(&self) -> Result<Option<Timestamp>, UsageUnavailable> {
        Ok(None)
    }

    fn kept_for(&self) -> Option<Duration> {
        None
    }
}

struct Trail;

impl AuditReader for Trail {
    fn last(&self) -> Result<u64, AuditUnavailable> {
        Ok(3)
    }

    fn after(&self, after: u64, most: usize) -> Result<Vec<AuditedChange>, AuditUnavailable> {
        if after == 99 {
            let reason = "the store is away".to_owned();
            return Err(AuditUnavailable { reason });
        }
        let changes = (after + 1..=3).map(|seq| AuditedChange {
            seq,
            at: NOON.to_rfc3339(),
            actor: "ops".to_owned(),
            peer: "192.0.2.1".to_owned(),
            action: "create".to_owned(),
            kind: "team".to_owned(),
            name: format!("t{seq}"),
            before: None,
            after: Some(json!({"name": format!("t{seq}")})),
            revision: Some(seq),
            hash: "00".repeat(32),
            key_id: None,
        });
        Ok(changes.take(most).collect())
    }
}

/// The rights of a role that every node knows.
pub(super) fn built_in(role: &str) -> Permissions {
    Permissions::built_in(role).expect("a known role")
}

impl World {
    pub(super) fn new() -> Self {
        Self::with_tokens(vec![
            token("ops", built_in("admin"), ADMIN),
            token("robot", built_in("operator"), OPERATOR),
            token("board", built_in("viewer"), VIEWER),
        ])
    }

    pub(super) fn with_tokens(admin_tokens: Vec<AdminToken>) -> Self {
        Self::with(admin_tokens, None)
    }

    /// Part of this cluster.
    pub(super) fn in_cluster(cluster: Arc<dyn crate::ClusterBackend>) -> Self {
        let tokens = vec![
            token("ops", built_in("admin"), ADMIN),
            token("board", built_in("viewer"), VIEWER),
        ];
        Self::with(tokens, Some(cluster))
    }

    fn with(
        admin_tokens: Vec<AdminToken>,
        cluster: Option<Arc<dyn crate::ClusterBackend>>,
    ) -> Self {
        let live = Arc::new(ArcSwap::from_pointee(live(admin_tokens)));
        let clock = Arc::new(ManualClock::new(NOON));
        let readiness = Arc::new(Readiness::default());
        let reloads = Arc::new(AtomicU64::new(7));
        let problems = Arc::new(Mutex::new(Vec::new()));
        let store = Arc::new(Mutex::new(UsageStatus {
            store_ok: true,
            journal_ok: true,
            ..UsageStatus::default()
        }));
        let (counted, refused, status) = (
            Arc::clone(&reloads),
            Arc::clone(&problems),
            Arc::clone(&store),
        );
        let ledger = Arc::new(ledger());
        let router = router(AdminState {
            data_dir: std::env::temp_dir().into(),
            budgets: None,
            export: None,
            hub: None,
            conditions: Arc::default(),
            preview: Arc::new(|_| Err(Vec::new())),
            services: None,
            live: Arc::clone(&live),
            metrics: Arc::new(Metrics::new()),
            clock: Arc::clone(&clock) as Arc<dyn policy::Clock>,
            readiness: Arc::clone(&readiness),
            reload: Arc::new(move || {
                let problems = refused.lock().expect("no panic holds it").clone();
                if problems.is_empty() {
                    Ok(crate::ReloadResponse {
                        revision: counted.fetch_add(1, Ordering::Relaxed) + 1,
                        warnings: Vec::new(),
                    })
                } else {
                    Err(problems)
                }
            }),
            store_status: Arc::new(move || *status.lock().expect("no panic holds it")),
            node: "n1".into(),
            entities: Arc::clone(&ledger) as Arc<dyn crate::EntityBackend>,
            audit: Arc::new(Trail),
            predictor: Arc::new(UsagePredictor::default()),
            cluster,
            usage: Some(Arc::new(Records)),
            prices: Arc::default(),
            local_signer: SessionSigner::new(None),
            mcp: McpServerPool::new(None),
            has_tls: false,
        });
        World {
            router,
            live,
            clock,
            readiness,
            reloads,
            problems,
            store,
            ledger,
        }
    }

    pub(super) async fn send(&self, request: Request<Body>) -> Answer {
        let mut router = self.router.clone();
        let response = router.call(request).await.expect("a router never fails");
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.expect("a whole body");
        Answer {
            status: parts.status,
            headers: parts.headers,
            text: String::from_utf8(body.to_vec()).expect("text"),
        }
    }

    pub(super) async fn call(&self, method: Method, path: &str, token: &str) -> Answer {
        let mut request = Request::builder().method(method).uri(path);
        if !token.is_empty() {
            request = request.header("authorization", format!("Bearer {token}"));
        }
        let request = request.body(Body::empty()).expect("a valid request");
        self.send(request).await
    }

    /// A call with a body and headers.
    pub(super) async fn write(
        &self,
        method: Method,
        path: &str,
        token: &str,
        headers: &[(&str, &str)],
        body: &Value,
    ) -> Answer {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header("authorization", format!("Bearer {token}"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let body = match body {
            Value::Null => Body::empty(),
            body => Body::from(body.to_string()),
        };
        self.send(request.body(body).expect("a valid request"))
            .await
    }

    pub(super) async fn read(&self, path: &str) -> Answer {
        self.call(Method::GET, path, VIEWER).await
    }

    /// Books one request of the key `demo` and leaves a second one in flight.
    pub(super) fn book_and_hold(&self) -> policy::Reservation {
        let live = self.live.load();
        let key = live.policy.key_named("demo").expect("a key").clone();
        let demand = Demand {
            tokens: Tokens(100).into(),
            cost: NanoUsd(2_000_000),
            strict_tokens: Tokens(100).into(),
            strict_cost: NanoUsd(2_000_000),
            ..Demand::default()
        };
        let candidate = Candidate {
            model: ModelId(0),
            demand,
        };
        let admitted = || match admit(&live.policy, &key, None, &[candidate], NOON) {
            AdmissionDecision::Admit(admitted) => admitted.reservation,
            AdmissionDecision::Reject(rejection) => panic!("refused: {rejection}"),
        };
        let actual = ActualUsage {
            requests: 1,
            tokens: Tokens(40).into(),
            cost: NanoUsd(1_500_000),
        };
        let _charges = admitted().settle(&actual, NOON);
        admitted()
    }
}

pub(super) fn token(name: &str, rights: Permissions, value: &str) -> AdminToken {
    AdminToken {
        scoped: None,
        name: name.into(),
        role: "some".into(),
        owner: None,
        expires_at: None,
        rights,
        hash: KeyHash::new(value.as_bytes()),
    }
}

fn live(admin_tokens: Vec<AdminToken>) -> LiveConfig {
    LiveConfig {
        discovered: Arc::default(),
        memory: Arc::default(),
        content: Arc::default(),
        former_site_tokens: Default::default(),
        sites: Arc::default(),
        profiles: vec![gateway_protocol::vendor::Profile::DEFAULT; snapshot().models().len()]
            .into(),
        policy: snapshot(),
        upstreams: Arc::default(),
        counters: Arc::default(),
        bounds: RequestBounds {
            max_held_bodies: 1 << 30,
            max_requests: 10_000,
            max_thread_delay: std::time::Duration::from_millis(500),
            max_memory: u64::MAX,
            max_body: 1,
            body_min_rate: 1,
            max_json_depth: 1,
            max_json_values: 1,
            write_stall: std::time::Duration::ZERO,
            keep_alive: std::time::Duration::ZERO,
        },
        budget_status: None,
        access_log_sample: 1.0,
        max_teams_in_metrics: None,
        cors: Arc::default(),
        users: Arc::default(),
        workloads: Arc::default(),
        pricing: Default::default(),
        admin: Arc::new(AdminAccess {
            tokens: admin_tokens,
            ..AdminAccess::default()
        }),
        alerts: Arc::default(),
        prompts: Arc::default(),
        mcp: Arc::default(),
        tool_redaction: Arc::default(),
        entries: EntityIndex::default(),
        unresolved: RedBlackTreeMapSync::new_sync(),
        entity_conflict: None,
        dangling: Default::default(),
        redacted: Arc::new(gateway_config::RedactedFile::new(
            json!({"version": 1, "virtual_keys": []}),
            [json!({
                "name": "demo",
                "value": "***",
                "sha256": hex::encode(KeyHash::new(KEY_VALUE.as_bytes()).0),
                "team": "search",
                "rate_limits": [{"requests": 1000, "every": "1m"}],
                "budgets": [{"limit_usd": 10, "every": "1d", "enforcement": "strict"}],
            })],
        )),
    }
}

/// What the file and the API made, besides what `snapshot` holds.
fn ledger() -> Ledger {
    let ledger = Ledger::default();
    let file = |line: u32| EntitySource::File {
        place: format!("conf/tyr.yaml:{line}"),
    };
    let key = |name: &str| {
        json!({
            "name": name,
            "sha256": "***",
            "active": true,
            "providers": [{"name": "openai", "models": ["*"], "weight": 1}],
        })
    };
    ledger.put(EntityKind::VirtualKey, file(9), key("demo"));
    ledger.put(EntityKind::VirtualKey, EntitySource::Api, key("a/b"));
    ledger.put(EntityKind::VirtualKey, EntitySource::Api, key("zeta"));
    ledger.put(
        EntityKind::Customer,
        EntitySource::Api,
        json!({"name": "acme"}),
    );
    let team = json!({"name": "search", "customer": "acme"});
    ledger.put(EntityKind::Team, file(4), team);
    let provider = json!({
        "name": "openai",
        "kind": "openai",
        "base_url": "https://api.openai.com/v1",
        "keys": [{"name": "main", "value": "***"}],
    });
    ledger.put(EntityKind::Provider, EntitySource::Api, provider);
    let model = json!({"name": "gpt-4o-mini", "provider": "openai", "price": "free"});
    ledger.put(EntityKind::Model, EntitySource::Api, model);
    ledger
}

fn snapshot() -> Snapshot {
    let anything = AllowList::all();
    let one = AllowList::from_names(vec!["gpt-4o-mini".to_owned()]).expect("names");
    let [of_key, of_team, of_customer] = scopes();
    let demo = VirtualKey {
        team: Some("search".into()),
        scope: Some(of_key),
        ..key("demo", KEY_VALUE, anything, 1)
    };
    let others = ["a/b", "zeta"].map(|name| key(name, name, one.clone(), 2));
    let parts = BaseConfig {
        providers: vec![provider()],
        models: vec![model()],
        aliases: vec![("fast".into(), vec![ModelId(0)])],
        teams: vec![Team {
            models: Default::default(),
            name: "search".into(),
            customer: Some("acme".into()),
            weight: 1,
            scope: Some(of_team),
            tools: None,
        }],
        customers: vec![Customer {
            models: Default::default(),
            name: "acme".into(),
            scope: Some(of_customer),
            tools: None,
        }],
        rules: RuleSet::new(vec![rule()]),
        ..BaseConfig::default()
    };
    Snapshot::new(7, parts, std::iter::once(demo).chain(others))
}

/// Sends requests with a certain header to the only model.
fn rule() -> Rule {
    let spec = RuleSpec {
        name: "spare".into(),
        scope: RuleScope::Global,
        priority: 1,
        when: "headers['x-tier'] == 'free'".to_owned(),
        targets: vec![RouteTarget {
            provider: Some("openai".into()),
            model: Some("gpt-4o-mini".into()),
            credential: None,
            weight: 1,
        }],
        fallbacks: vec!["openai/gone".into()],
        chain: false,
        shadow: false,
        enabled: true,
    };
    Rule::compile(spec).expect("a right rule")
}

fn key(name: &str, value: &str, models: AllowList, weight: u32) -> VirtualKey {
    VirtualKey {
        name: name.into(),
        hash: KeyHash::new(value.as_bytes()),
        retiring: Vec::new(),
        team: None,
        customer: None,
        grants: vec![Grant {
            passthrough: false,
            provider: "openai".into(),
            models,
            weight,
            scope: None,
        }],
        tools: None,
        scope: None,
        tags: Tags::new(),
        active: name != "zeta",
        not_before: None,
        person_scope: None,
        options: None,
        expires_at: None,
    }
}

/// The limits of the key `demo`, of its team and of its customer.
fn scopes() -> [Arc<Scope>; 3] {
    const USD: u64 = 1_000_000_000;
    let minute = Period::Fixed(std::time::Duration::from_secs(60));
    let (eventual, strict) = (Enforcement::Eventual, Enforcement::Strict);
    let scope = |kind, entity: &str, limits: &[(Unit, Period, u64, Enforcement)]| {
        let limits = limits.iter().map(|(unit, period, amount, enforcement)| {
            let window = match unit {
                Unit::Usd => WindowKind::Calendar,
                _ => WindowKind::Sliding,
            };
            let id = CounterId {
                scope: kind,
                entity: entity.into(),
                unit: *unit,
                period: Some(*period),
                window,
                name: None,
                generation: 0,
            };
            Limit {
                models: None,
                counter: LimitCounter::new(&Arc::new(CounterTable::new())),
                id,
                amount: *amount,
                enforcement: *enforcement,
                shadow: false,
                fair: false,
                count: policy::TokenCount::Uncached,
                queue: None,
                on_tight: OnTight::Refuse,
                overridden: None,
            }
        });
        Arc::new(Scope {
            kind,
            entity: entity.into(),
            limits: limits.collect(),
        })
    };
    let requests = (Unit::Requests, minute, 1_000, eventual);
    let a_day = (Unit::Usd, Period::DAY, 10 * USD, strict);
    let tokens = (Unit::Tokens, minute, 5_000, eventual);
    let a_month = (
        Unit::Usd,
        Period::utc(policy::CalendarUnit::Month),
        1_000 * USD,
        eventual,
    );
    [
        scope(ScopeKind::VirtualKey, "demo", &[requests, a_day]),
        scope(ScopeKind::Team, "search", &[tokens]),
        scope(ScopeKind::Customer, "acme", &[a_month]),
    ]
}

fn provider() -> Provider {
    Provider {
        name: "openai".into(),
        dialect: Dialect::OpenAi,
        credentials: vec![CredentialRef {
            name: "main".into(),
            weight: 1,
            models: AllowList::all(),
        }],
        region: None,
        scope: None,
    }
}

/// A dollar per million tokens of input, four per million of output.
fn model() -> Model {
    let price = Price::from(Rates {
        input: PerMillion(1_000_000_000),
        output: PerMillion(4_000_000_000),
        ..Rates::default()
    });
    Model {
        max_output_tokens: Some(16_384),
        ..Model::new(ProviderId(0), "gpt-4o-mini", price)
    }
}

/// Returns a record with the fields that every record has.
pub(super) fn usage_record(id: &str) -> Value {
    json!({
        "request_id": id, "key": "a", "model_requested": "fast", "endpoint": "chat_completions", "stream": false,
        "usage": {"input": 1, "cache_read": 0, "cache_write": 0, "cache_write_1h": 0, "output": 1, "reasoning": 0},
        "cost_nano_usd": 5, "basis": "reported", "status": 200, "started_at_ms": 1, "duration_ms": 1,
        "attempts": 1, "end": "success", "charges": [],
    })
}
