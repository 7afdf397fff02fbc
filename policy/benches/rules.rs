//! What routing by rules costs a request.

use std::hint::black_box;

use criterion::{Criterion, criterion_group, criterion_main};
use policy::{
    BaseConfig, Dialect, ModelId, OutputLengthPredictor, RouteRequest, RouteTarget, Rule, RuleSet,
    RuleSpec, Snapshot, Timestamp, route,
};

#[path = "../tests/fixture/mod.rs"]
#[allow(dead_code, reason = "other benchmarks and tests use the rest")]
mod fixture;

const HEADERS: &[(&str, &str)] = &[
    ("accept", "*/*"),
    ("content-length", "512"),
    ("content-type", "application/json"),
    ("user-agent", "bench"),
    ("x-region", "eu-west"),
];

fn snapshot(conditions: &[String]) -> Snapshot {
    let rule = |(index, when): (usize, &String)| RuleSpec {
        name: format!("rule-{index}").into(),
        when: when.clone(),
        targets: vec![RouteTarget {
            provider: Some("openai".into()),
            weight: 1,
            ..RouteTarget::default()
        }],
        enabled: true,
        ..RuleSpec::default()
    };
    let rules = conditions.iter().enumerate().map(rule);
    let parts = BaseConfig {
        aliases: vec![("fast".into(), vec![ModelId(0)])],
        rules: RuleSet::new(
            rules
                .map(|spec| Rule::compile(spec).expect("valid"))
                .collect(),
        ),
        ..fixture::one_model()
    };
    Snapshot::new(1, parts, [])
}

fn rules(criterion: &mut Criterion) {
    let key = fixture::key("demo");
    let call = RouteRequest {
        model: "gpt",
        request_type: "chat",
        dialect: Dialect::OpenAi,
        is_translated: false,
        unit: policy::BillingUnit::Token,
        headers: HEADERS,
        params: &[],
        user: None,
        user_scope: None,
        seed: 7,
        now: Timestamp(1_795_380_200_000),
        demand: policy::DemandEstimator::default(),
    };
    let plain =
        |index: usize| format!("headers['x-region'] == 'us-{index}' && model in ['a', 'b', 'gpt']");
    let cases: [(&str, Vec<String>); 5] = [
        ("none", vec![]),
        ("1 plain", vec![plain(0)]),
        ("10 plain", (0..10).map(plain).collect()),
        (
            "1 pattern",
            vec!["model.matches('^claude-[0-9]+') && request_type == 'chat'".to_owned()],
        ),
        (
            "1 percent",
            vec!["budget_used > 80.0 && model == 'gpt'".to_owned()],
        ),
    ];
    for (name, conditions) in cases {
        let snapshot = snapshot(&conditions);
        criterion.bench_function(&format!("route, rules: {name}"), |bencher| {
            bencher.iter(|| route(black_box(&snapshot), &key, black_box(&call)));
        });
    }
}

fn predictor(criterion: &mut Criterion) {
    let predictor = OutputLengthPredictor::default();
    let mut tokens = 0_u64;
    criterion.bench_function("predictor: learn", |bencher| {
        bencher.iter(|| {
            tokens = tokens.wrapping_mul(31).wrapping_add(7) % 4_000;
            predictor.learn(black_box("demo"), black_box("gpt"), tokens);
        });
    });
    criterion.bench_function("predictor: predict", |bencher| {
        bencher.iter(|| predictor.predict(black_box("demo"), black_box("gpt")));
    });
}

criterion_group!(benches, rules, predictor);
criterion_main!(benches);
