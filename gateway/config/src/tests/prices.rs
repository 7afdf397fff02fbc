//! `catalogue`, `price: catalogue` and regions: their effects and their
//! problems.

use std::path::PathBuf;
use std::sync::Arc;

use policy::{ModelId, Nearness, Price};

use super::{lines, resolved};
use crate::prices::builtin;
use crate::{References, check, parse_all};

const TEXT: &str = "\
version: 1
server: {listen: 127.0.0.1:1}
cluster: {region: eu}
catalogue: {source: https://prices.example/list.json?token=t, every: 12h}
providers:
  - {name: near, kind: openai, region: eu, base_url: https://a.example, keys: [{name: k, value: sk-k}]}
  - {name: far, kind: openai, region: us, base_url: https://b.example, keys: [{name: k, value: sk-k}]}
  - {name: nowhere, kind: openai, base_url: https://c.example, keys: [{name: k, value: sk-k}]}
models:
  - {name: m, provider: near, price: catalogue, catalogue_name: openai/m}
  - {name: m, provider: far, price: free}
  - {name: m, provider: nowhere, price: {input: 1, output: 2}}
";

#[test]
fn prices_of_a_list_are_unknown_until_it_is_there() {
    let live = resolved(TEXT, &Arc::default()).live;
    let prices: Vec<Price> = live
        .policy
        .models()
        .iter()
        .map(|model| model.price.clone())
        .collect();
    assert_eq!(prices[0], Price::UNKNOWN);
    assert_eq!(prices[1], Price::FREE);
    assert!(prices[2].is_known());
    let source = live.pricing.source.expect("it is configured");
    assert_eq!(source.every.as_secs(), 12 * 3_600);
    assert_eq!(
        source.to_string(),
        "https://prices.example/list.json",
        "a query may hold a secret"
    );
    assert_eq!(
        live.pricing.list.len(),
        builtin().len(),
        "until there is another"
    );
}

/// The standard rates of a model at this address, by the built-in list.
fn rates_at((name, kind): (&str, &str), url: &str, model: &str) -> policy::Rates {
    let text = format!(
        "version: 1
server: {{listen: 127.0.0.1:1}}
providers: [{{name: {name}, kind: {kind}, base_url: {url}, keys: [{{name: k, value: sk-k}}]}}]
models: [{{name: '{model}', provider: {name}, price: catalogue}}]"
    );
    let live = resolved(&text, &Arc::default()).live;
    live.policy.models()[0].price.standard.rates
}

#[test]
fn hosts_for_data_residency_cost_more() {
    for (global, regional, model) in [
        ("api.openai.com", "us.api.openai.com", "gpt-5.5"),
        ("api.openai.com", "eu.api.openai.com", "gpt-5.5"),
        ("api.openai.com", "gov.api.openai.com", "gpt-4.1"),
        ("api.openai.com", "jp.api.openai.com", "gpt-5.5"),
        ("api.x.ai", "us.api.x.ai", "grok-4.7"),
        (
            "api.mistral.ai",
            "api.eu.mistral.ai",
            "mistral-medium-latest",
        ),
    ] {
        let input = |host| {
            rates_at(("p", "openai"), &format!("https://{host}/v1"), model)
                .input
                .0
        };
        assert!(input(global) > 0, "{global}");
        assert_eq!(input(regional), input(global) * 11 / 10, "{regional}");
    }
}

#[test]
fn bedrock_mantle_has_its_own_prices_under_both_names() {
    let url = "https://bedrock-mantle.us-east-1.api.aws/anthropic";
    for name in ["bedrock", "bedrock_mantle"] {
        let rates = rates_at((name, "anthropic"), url, "anthropic.claude-opus-4-8");
        assert_eq!(rates.input.0, 5_500_000_000, "{name}");
    }
}

#[test]
fn a_region_of_bedrock_keeps_the_discount_of_the_cache() {
    let url = "https://bedrock-runtime.eu-west-1.amazonaws.com";
    let rates = rates_at(("p", "bedrock"), url, "global.amazon.nova-2-lite-v1:0");
    assert_eq!(
        (rates.input.0, rates.cache_read.0),
        (340_000_000, 85_000_000)
    );
}

#[test]
fn regional_endpoints_of_vertex_ai_cost_more() {
    for (location, input) in [("global", 1_500_000_000), ("europe-west4", 1_650_000_000)] {
        let url = format!("https://aiplatform.googleapis.com/v1/projects/p/locations/{location}");
        let text = format!(
            "version: 1
server: {{listen: 127.0.0.1:1}}
providers: [{{name: v, kind: gemini, base_url: {url}/publishers/google, keys: [{{name: k, value: sk-k}}]}}]
models: [{{name: gemini-3.5-flash, provider: v, price: catalogue}}]"
        );
        let live = resolved(&text, &Arc::default()).live;
        assert_eq!(
            live.policy.models()[0].price.standard.rates.input.0,
            input,
            "{location}"
        );
    }
}

#[test]
fn models_of_bedrock_have_the_price_of_their_region() {
    for (region, input) in [("us-east-1", 620_000_000), ("ap-northeast-1", 740_000_000)] {
        let text = format!(
            "version: 1
server: {{listen: 127.0.0.1:1}}
providers: [{{name: bedrock, auth: {{type: aws, region: {region}}}}}]
models: [{{name: deepseek.v3.2, provider: bedrock, price: catalogue}}]"
        );
        let live = resolved(&text, &Arc::default()).live;
        assert_eq!(
            live.policy.models()[0].price.standard.rates.input.0,
            input,
            "{region}"
        );
    }
}

#[test]
fn regions_make_providers_near_or_far() {
    let nearness = |text: &str| {
        let live = resolved(text, &Arc::default()).live;
        [0, 1, 2].map(|id| live.policy.nearness(ModelId(id)))
    };
    use Nearness::{Anywhere, Elsewhere, Here};
    assert_eq!(nearness(TEXT), [Here, Elsewhere, Anywhere]);
    // The default says that the node does not know where it is.
    let unknown = TEXT.replace("cluster: {region: eu}\n", "");
    assert_eq!(nearness(&unknown), [Anywhere; 3]);
}

#[test]
fn a_model_that_the_list_in_the_binary_lacks_is_named() {
    let section = "catalogue: {source: https://prices.example/list.json?token=t, every: 12h}\n";
    let warnings = |name: &str| {
        let text = TEXT.replace(section, "").replace("openai/m", name);
        let texts = [(PathBuf::from("t.yaml"), text)];
        let document = parse_all(&texts).unwrap();
        lines(&check(&document, References::Skip).unwrap())
    };
    assert_eq!(warnings("gpt-6-luna"), "");
    assert_eq!(
        warnings("gpt-0"),
        "t.yaml:9: models[0].price: the price list has no model 'gpt-0', so it is not served: \
         state its price, or its name in the list as `catalogue_name`"
    );
}

#[test]
fn what_is_wrong_with_a_catalogue_is_said() {
    for (from, to, expected) in [
        (
            "price: free}",
            "price: free, catalogue_name: x}",
            "t.yaml:11: models[1].catalogue_name: needs `price: catalogue`",
        ),
        (
            "every: 12h",
            "every: 10ms",
            "t.yaml:4: catalogue.every: must be a second or more",
        ),
        (
            "https://prices.example/list.json?token=t",
            "ftp://prices.example/list.json",
            "t.yaml:4: catalogue.source: expected `https://…`, `http://…` or the path of a file",
        ),
        (
            "source: https://prices.example/list.json?token=t, ",
            "",
            "t.yaml:4: catalogue: `source` is missing",
        ),
    ] {
        let text = TEXT.replace(from, to);
        assert_ne!(text, TEXT, "{from}");
        let texts = [(PathBuf::from("t.yaml"), text)];
        let judged = parse_all(&texts).and_then(|document| check(&document, References::Skip));
        let problems = judged.expect_err(expected);
        assert_eq!(lines(&problems), expected);
    }
}

#[test]
fn catalogue_name_says_which_model_a_deployment_or_a_profile_is() {
    let profile = "arn:aws:bedrock:us-east-1:1:application-inference-profile/a1";
    let named = "arn:aws:bedrock:us-east-1:1:inference-profile/us.meta.llama4";
    for (upstream, listed, expected) in [
        ("prod", "azure/gpt-5", "gpt-5"),
        ("gpt-7", "openai/gpt-5", "gpt-7"),
        (profile, "us.meta.llama3", "us.meta.llama3"),
        (named, "us.meta.llama3", named),
    ] {
        let fields = format!("catalogue_name: {listed}, upstream_name: '{upstream}'");
        let text = TEXT.replace("catalogue_name: openai/m", &fields);
        let live = resolved(&text, &Arc::default()).live;
        assert_eq!(&*live.policy.model(ModelId(0)).base_model, expected);
    }
}

/// The rate for input of a model that `provider` serves by `*`, or else by an entry.
fn input_rate((name, fields): (&str, &str), model: &str, by_pattern: bool) -> Option<u64> {
    let rest = if by_pattern {
        ", models: ['*']}]".to_owned()
    } else {
        format!("}}]\nmodels: [{{name: {model}, provider: {name}, price: catalogue}}]")
    };
    let text = format!("version: 1\nproviders: [{{name: {name}, {fields}{rest}");
    let live = resolved(&text, &Arc::default()).live;
    let found = live.policy.models().iter().find(|it| &*it.name == model)?;
    Some(found.price.standard.rates.input.0)
}

#[test]
fn patterns_and_entries_have_the_same_regional_price() {
    let region = "auth: {type: aws, region: ap-northeast-1}";
    let private = format!("kind: bedrock, allow_private_addresses: true, {region}");
    for provider in [
        ("own", &*private),
        ("bedrock", region),
        ("bedrock_mantle", region),
    ] {
        let rates = [true, false].map(|it| input_rate(provider, "deepseek.v3.2", it));
        assert_eq!(rates, [Some(740_000_000); 2], "{provider:?}");
    }
}

#[test]
fn a_pattern_at_a_cloud_serves_the_models_of_its_protocol() {
    let (aws, azure) = (
        "bedrock-mantle.us-east-1.api.aws",
        "r.services.ai.azure.com",
    );
    for (name, host, kind, served, other) in [
        (
            "own",
            aws,
            "anthropic",
            "anthropic.claude-fable-5-2",
            "us.anthropic.claude-sonnet-4-6",
        ),
        (
            "own",
            aws,
            "anthropic",
            "anthropic.claude-sonnet-5-5",
            "claude-sonnet-5-5",
        ),
        (
            "own",
            aws,
            "openai",
            "openai.gpt-6-luna",
            "anthropic.claude-sonnet-5-5",
        ),
        (
            "bedrock_mantle",
            aws,
            "openai",
            "zai.glm-5",
            "eu-west-2/zai.glm-5",
        ),
        (
            "bedrock",
            aws,
            "anthropic",
            "anthropic.claude-haiku-4-5",
            "zai.glm-5",
        ),
        ("own", azure, "anthropic", "claude-sonnet-5-5", "gpt-6-luna"),
        ("own", azure, "openai", "gpt-6-luna", "grok-4.3"),
        ("azure_ai", azure, "openai", "grok-4.3", "claude-sonnet-5-5"),
    ] {
        let fields =
            format!("kind: {kind}, base_url: 'https://{host}/{kind}', keys: [{{value: k}}]");
        let found = [served, other].map(|it| input_rate((name, &fields), it, true).is_some());
        assert_eq!(found, [true, false], "{name} {fields}");
    }
}

#[test]
fn every_model_of_a_pattern_at_a_cloud_costs_the_same_with_an_entry() {
    let prices = |text: &str| -> Vec<_> {
        let live = resolved(text, &Arc::default()).live;
        let models = live.policy.models().iter();
        let rates = |it: &policy::Rates| {
            [
                it.input,
                it.output,
                it.cache_read,
                it.cache_write_1h,
                it.web_search,
            ]
        };
        models
            .map(|it| (it.name.clone(), rates(&it.price.standard.rates)))
            .collect()
    };
    let (aws, azure) = (
        "bedrock-mantle.eu-west-2.api.aws",
        "r.services.ai.azure.com",
    );
    for (name, host) in [
        ("own", aws),
        ("bedrock", aws),
        ("own", azure),
        ("azure", azure),
        ("azure_ai", azure),
    ] {
        for kind in ["openai", "anthropic"] {
            let provider = format!(
                "version: 1\nproviders:\n- {{name: {name}, kind: {kind}, \
                 base_url: 'https://{host}/{kind}', keys: [{{value: k}}]"
            );
            let by_pattern = prices(&format!("{provider}, models: ['*']}}"));
            let mut text = format!("{provider}}}\nmodels:\n");
            for (model, _) in &by_pattern {
                text += &format!("- {{name: '{model}', provider: {name}, price: catalogue}}\n");
            }
            for (one, other) in by_pattern.iter().zip(prices(&text)) {
                assert_eq!(*one, other, "{provider}");
            }
        }
    }
}

#[test]
fn its_own_name_in_the_list_leaves_a_model_at_mantle_its_regional_price() {
    let text = "version: 1
providers: [{name: bedrock_mantle, auth: {type: aws, region: ap-northeast-1}}]
models: [{name: deepseek.v3.2, provider: bedrock_mantle, price: catalogue, catalogue_name: bedrock_mantle/deepseek.v3.2}]";
    let live = resolved(text, &Arc::default()).live;
    assert_eq!(
        live.policy.models()[0].price.standard.rates.input.0,
        740_000_000
    );
}
