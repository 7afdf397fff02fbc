//! Conversion of single settings of LiteLLM.

use crate::Format;

#[track_caller]
fn check(source: &str, expected: &[&str]) {
    super::check(Format::LiteLlm, source, expected);
}

/// Checks one entry with these parameters, followed by `rest`.
#[track_caller]
fn entry(params: &str, rest: &str, expected: &[&str]) {
    let source =
        format!("model_list:\n  - model_name: x\n    litellm_params: {{{params}}}\n{rest}\n");
    check(&source, expected);
}

#[test]
fn addresses_are_those_of_the_source() {
    for (params, rest, url) in [
        (
            "model: openai/m, api_base: 'http://10.0.0.1:8000/v1/chat/completions/'",
            "",
            "http://10.0.0.1:8000/v1",
        ),
        (
            "model: openai/m, base_url: 'http://10.0.0.1/v1'",
            "",
            "http://10.0.0.1/v1",
        ),
        (
            "model: openai/m",
            "litellm_settings: {api_base: 'http://10.0.0.1/v1'}",
            "http://10.0.0.1/v1",
        ),
        (
            "model: openai/m",
            "environment_variables: {OPENAI_API_BASE: 'http://10.0.0.1/v1'}",
            "http://10.0.0.1/v1",
        ),
        (
            "model: openai/m, api_base: os.environ/HOUSE",
            "environment_variables: {HOUSE: 'http://10.0.0.1/v1'}",
            "http://10.0.0.1/v1",
        ),
        (
            "model: openai/m, api_base: os.environ/HOUSE",
            "",
            "env.HOUSE",
        ),
        (
            "model: openai/m",
            "router_settings: {default_litellm_params: {api_base: 'http://10.0.0.1/v1'}}",
            "http://10.0.0.1/v1",
        ),
        (
            "model: openai/m, litellm_credential_name: c",
            "credential_list: [{credential_name: c, credential_values: {api_base: 'http://10.0.0.1/v1'}}]",
            "http://10.0.0.1/v1",
        ),
        (
            "model: azure/m, api_base: 'https://a.openai.azure.com/'",
            "",
            "https://a.openai.azure.com/openai/v1",
        ),
        ("model: azure/m", "", "env.AZURE_API_BASE"),
        (
            "model: anthropic/m, api_base: 'http://10.0.0.1/v1/messages'",
            "",
            "http://10.0.0.1",
        ),
        (
            "model: brandnew/m, api_base: 'https://api.brandnew.example/v1'",
            "",
            "https://api.brandnew.example/v1",
        ),
    ] {
        entry(params, rest, &[&format!("base_url: {url}")]);
    }
}

/// Tyr knows the public address by the provider's name.
#[test]
fn public_addresses_are_left_out() {
    for (model, expected) in [
        ("openai/m", ["- name: openai", "!kind: openai"]),
        ("anthropic/m", ["- name: anthropic", "!kind: anthropic"]),
        ("moonshot/m", ["- name: moonshot", "!kind: openai"]),
    ] {
        entry(&format!("model: {model}"), "", &expected);
    }
    let eu = "model: openai/m, api_base: 'https://eu.api.openai.com/v1'";
    entry(eu, "", &["base_url: https://eu.api.openai.com/v1"]);
}

/// The models of a pattern are those of the price list.
#[test]
fn patterns_become_models_of_a_provider() {
    for (name, model, provider, pattern) in [
        ("openai/*", "openai/*", "openai", "*"),
        ("*", "groq/*", "groq", "*"),
        ("work/*", "openai/*", "work", "*"),
        ("claude-*", "claude-*", "anthropic", "claude-*"),
    ] {
        let source = format!(
            "model_list:\n  - model_name: '{name}'\n    litellm_params: {{model: '{model}', rpm: 5}}\n\
             router_settings: {{optional_pre_call_checks: [enforce_model_rate_limits]}}\n"
        );
        let yaml = super::imported(Format::LiteLlm, &source).yaml;
        let (providers, _) = yaml.split_once("virtual_keys:").expect("it has a key");
        for line in [
            format!("  - name: {provider}\n"),
            format!("    models: [\"{pattern}\"]\n"),
            "      - {requests: 5, every: 1m}\n".to_owned(),
        ] {
            assert!(providers.contains(&line), "{name}: {line}{yaml}");
        }
    }
    for (name, params, why) in [
        ("gpt-*", "model: 'openai/*'", "Tyr cannot give other names"),
        ("*", "model: '*'", "`*` stands for every provider"),
    ] {
        let source =
            format!("model_list: [{{model_name: '{name}', litellm_params: {{{params}}}}}]\n");
        let note = format!("model_list[0] (line 1): the entry is not imported: {why}");
        check(&source, &["!providers:", &note]);
    }
    check(
        "model_list: [{model_name: '*', litellm_params: {model: 'openai/*', api_base: 'http://10.0.0.1/v1'}}]\n",
        &[
            "base_url: http://10.0.0.1/v1",
            "model_list[0] (line 1): at this address, the pattern serves at most the models that the price list has for `openai`",
        ],
    );
}

/// An unknown address must not be replaced by a public one.
#[test]
fn entries_without_a_known_address_are_left_out() {
    for (params, note) in [
        (
            "model: openai/m, litellm_credential_name: elsewhere",
            "model_list[0].litellm_params.litellm_credential_name (line 3): the entry is not imported: this credential",
        ),
        (
            "model: brandnew/m",
            "model_list[0].litellm_params.model (line 3): the entry is not imported: the address of `brandnew` is unknown",
        ),
        (
            "model: openai/m, api_base: '10.0.0.1'",
            "model_list[0].litellm_params.api_base (line 3): the entry is not imported: expected a URL",
        ),
        (
            "model: sagemaker/m",
            "model_list[0].litellm_params.model (line 3): the entry is not imported: Tyr does not support",
        ),
        (
            "model: os.environ/WHICH",
            "model_list[0].litellm_params.model (line 3): the entry is not imported: the name is in the environment variable `WHICH`",
        ),
    ] {
        entry(params, "", &["!providers:", "!models:", note]);
    }
}

#[test]
fn models_have_the_names_that_providers_know() {
    for (model, upstream) in [
        ("openai/responses/m", "m"),
        ("azure/o_series/m", "m"),
        ("groq/meta/llama", "meta/llama"),
        ("gpt-6-luna", "gpt-6-luna"),
    ] {
        let params = format!("model: {model}, api_base: 'http://10.0.0.1/v1'");
        entry(&params, "", &[&format!("upstream_name: {upstream}")]);
    }
}

#[test]
fn rates_are_limits_only_where_they_are_enforced() {
    let limit = "- {requests: 3, every: 1m}";
    let params = "model: openai/m, rpm: 3";
    let note = "model_list[0].litellm_params.rpm (line 3): not imported as a limit";
    entry(params, "", &[&format!("!{limit}"), note]);
    for enforced in [
        "{optional_pre_call_checks: [enforce_model_rate_limits]}",
        "{routing_strategy: usage-based-routing-v2}",
    ] {
        let router = format!("router_settings: {enforced}");
        entry(params, &router, &[limit, &format!("!{note}")]);
    }
}

#[test]
fn budgets_keep_their_periods() {
    for (period, every) in [
        ("1mo", "1M"),
        ("30d", "1M"),
        ("monthly", "1M"),
        ("daily", "1d"),
        ("12h", "12h"),
        ("weekly", "1w"),
        ("7d", "1w"),
        ("'3600'", "1h"),
    ] {
        let settings = format!("litellm_settings: {{max_budget: 10, budget_duration: {period}}}");
        let limit = format!("- {{limit_usd: 10, every: {every}}}");
        entry("model: openai/m", &settings, &[&limit]);
    }
}

#[test]
fn end_users_keep_their_budget() {
    let settings = "litellm_settings: {max_end_user_budget: 0.5, budget_duration: 1d}";
    entry(
        "model: openai/m",
        settings,
        &[
            "users:",
            "header: x-litellm-customer-id",
            "- {limit_usd: 0.5, every: 1d}",
            "from_body: true",
        ],
    );
}

/// Two entries of one model name at two addresses, with these parameters.
#[track_caller]
fn pair(first: &str, second: &str, expected: &[&str]) {
    let source = format!(
        "model_list:
  - {{model_name: x, litellm_params: {{model: openai/m, api_base: 'http://10.0.0.1/v1', {first}}}}}
  - {{model_name: x, litellm_params: {{model: openai/m, api_base: 'http://10.0.0.2/v1', {second}}}}}
"
    );
    check(&source, expected);
}

#[test]
fn entries_keep_their_shares() {
    for (first, second, weights) in [
        ("weight: 9", "weight: 1", Some((9, 1))),
        ("weight: 0.75", "weight: 0.25", Some((3, 1))),
        ("rpm: 100", "rpm: 300", Some((1, 3))),
        ("tpm: 1e4", "tpm: 20000", Some((1, 2))),
        // A weight of any entry comes before its limits.
        ("weight: 2", "rpm: 3", Some((1, 0))),
        ("rpm: 3", "weight: 2", Some((0, 1))),
        ("timeout: 5", "weight: 2", Some((0, 1))),
        ("weight: 4", "weight: 4", None),
    ] {
        match weights {
            None => pair(first, second, &["!routing_rules:"]),
            Some((one, two)) => {
                let one = format!("- {{provider: openai, model: x, weight: {one}}}");
                let two = format!("- {{provider: openai-2, model: x, weight: {two}}}");
                pair(first, second, &[&one, &two]);
            }
        }
    }
}

#[test]
fn entries_keep_their_order() {
    pair(
        "order: 2",
        "order: 1",
        &[
            "- {provider: openai-2, model: x, weight: 1}",
            "- {provider: openai, model: x, weight: 0}",
        ],
    );
}

/// The price of a model that neither the source nor the price list has.
const FREE: &str = "price: free  # not in the price list";

#[test]
fn prices_keep_their_parts() {
    for (params, expected) in [
        (
            "model: openai/gpt-6-luna",
            &["price: catalogue", "!price:"][..],
        ),
        (
            "model: openai/m, input_cost_per_token: 0, output_cost_per_token: 0.0",
            &["price: free"],
        ),
        (
            "model: openai/m, input_cost_per_token: 2e-6, output_cost_per_token: '0.000008'",
            &["price: {input: 2, output: 8}"],
        ),
        (
            "model: openai/m, input_cost_per_token: 2e-6, output_cost_per_token: 8e-6, \
             input_cost_per_token_above_272k_tokens: 4e-6, output_cost_per_token_flex: 4e-6, \
             search_context_cost_per_query: {search_context_size_medium: 0.01}",
            &[
                "input: 2",
                "output: 8",
                "web_search: 10",
                "- {input_tokens: 272000, input: 4}",
                "flex: {output: 4}",
            ],
        ),
        (
            "model: openai/m, output_cost_per_second: 0.1",
            &[
                "price: catalogue  # not in the price list",
                "model_list[0].litellm_params.output_cost_per_second (line 3): not imported: Tyr has no such price",
            ],
        ),
        (
            "model: openai/m, api_base: 'http://10.0.0.1/v1'",
            &[
                FREE,
                "model_list[0] (line 2): the price list does not contain `x` of provider `openai`: its requests are free until",
            ],
        ),
        (
            "model: openai/m, api_base: 'https://models.example.com/v1'",
            &[
                "price: catalogue  # not in the price list",
                "model_list[0] (line 2): the price list does not contain `x` of provider `openai`: it is not served until",
            ],
        ),
    ] {
        entry(params, "", expected);
    }
}

#[test]
fn the_price_list_is_asked_for_the_right_model() {
    let azure = "api_base: 'https://a.openai.azure.com'";
    for (model, info, expected) in [
        (
            "azure/eu-1",
            "{base_model: azure/gpt-6-luna}",
            "catalogue_name: azure/gpt-6-luna",
        ),
        (
            "azure/eu-1",
            "{base_model: gpt-6-luna}",
            "catalogue_name: gpt-6-luna",
        ),
        (
            "azure/gpt-6-luna",
            "{}",
            "!catalogue_name: azure/gpt-6-luna",
        ),
        // A part of the deployment's name tells the model.
        (
            "azure/team-gpt-6-luna-eu",
            "{}",
            "catalogue_name: azure/gpt-6-luna",
        ),
    ] {
        let rest = format!("    model_info: {info}");
        entry(
            &format!("model: {model}, {azure}"),
            &rest,
            &["price: catalogue", expected],
        );
    }
}

/// A file with these names and parameters.
fn model_list(entries: &[(&str, &str)]) -> String {
    let entries = entries
        .iter()
        .map(|(name, params)| format!("{{model_name: '{name}', litellm_params: {{{params}}}}}"));
    format!("model_list: [{}]", entries.collect::<Vec<_>>().join(", "))
}

#[test]
fn entries_share_a_provider_only_with_their_own_keys_and_limits() {
    let (all, one) = ("model: openai/*", "model: openai/gpt-4o");
    let (key, budget) = (
        "api_key: os.environ/B",
        "max_budget: 1, budget_duration: 1d",
    );
    let parallel = "max_parallel_requests: 1";
    for ((name, model, first), second, is_shared) in [
        (("openai/*", all, ""), "", true),
        (("openai/*", all, ""), budget, true),
        (("openai/*", all, ""), key, false),
        (("openai/*", all, budget), "", false),
        (("prod", one, ""), key, true),
        (("prod", one, parallel), parallel, true),
        (("prod", one, parallel), key, false),
        (("prod", one, budget), budget, false),
        (("other", one, budget), budget, true),
    ] {
        let source = model_list(&[
            (name, &format!("{model}, {first}")),
            ("prod", &format!("{one}, {second}")),
        ]);
        let not = if is_shared { "!" } else { "" };
        check(&source, &[&format!("{not}provider: openai-2")]);
    }
}

#[test]
fn a_deployment_costs_what_its_own_name_says() {
    for (name, deployment, listed) in [
        ("gpt-4o", "gpt-4o-mini-eu", "gpt-4o-mini"),
        ("gpt-4o", "team-gpt-4o-mini", "gpt-4o-mini"),
        ("gpt-4o", "prod-gpt-4-1", "gpt-4.1"),
        ("gpt-4o", "main", "gpt-4o"),
        ("gpt-5.5", "eu-gpt-5-5", "gpt-5.5"),
        ("gpt-4o-mini", "my-gpt-4o-eu-mini", "gpt-4o-mini"),
    ] {
        let source = model_list(&[(name, &format!("model: azure/{deployment}"))]);
        check(&source, &[&format!("catalogue_name: azure/{listed}")]);
    }
}

#[test]
fn a_blocked_entry_is_left_out() {
    let rest =
        "    model_info: {blocked: true}\n  - {model_name: z, litellm_params: {model: gpt-4o}}";
    entry("model: gpt-4o", rest, &["!name: x", "name: z"]);
}

#[test]
fn an_own_price_keeps_the_listed_rates_of_the_cache() {
    let params = "model: gpt-4.1, input_cost_per_token: 0.000001, output_cost_per_token: 0.000004";
    entry(
        params,
        "",
        &["price: {input: 1, cache_read: 0.5, output: 4}"],
    );
}

#[test]
fn claude_at_azure_has_its_own_protocol() {
    let host = "https://r.services.ai.azure.com";
    for (given, url) in [
        (host, &*format!("{host}/anthropic")),
        ("os.environ/AZ", "env.AZ"),
    ] {
        let params = format!("model: azure_ai/claude-sonnet-4-6, api_base: '{given}'");
        entry(
            &params,
            "",
            &["kind: anthropic", &format!("base_url: {url}")],
        );
    }
}

#[test]
fn a_deployment_keeps_its_base_model() {
    let price = "input_cost_per_token: 0.000001, output_cost_per_token: 0.000004";
    for (base, more) in [("gpt-6-sol", ""), ("azure/gpt-6-sol", price)] {
        let params = format!("model: azure/prod, base_model: {base}, {more}");
        entry(&params, "", &["base_model: gpt-6-sol"]);
    }
}

#[test]
fn models_at_aws_keep_the_price_of_their_region() {
    let mantle = "model: bedrock_mantle/deepseek.v3.2, aws_region_name";
    let second = format!("  - {{model_name: y, litellm_params: {{{mantle}: eu-west-2}}}}");
    entry(
        &format!("{mantle}: us-east-1"),
        &second,
        &[
            "price: catalogue",
            "!catalogue_name: bedrock_mantle/deepseek.v3.2",
        ],
    );
    entry(
        "model: 'bedrock/arn:aws:bedrock:eu-west-2:1:application-inference-profile/a', aws_region_name: eu-west-2",
        "    model_info: {base_model: deepseek.v3.2}",
        &[
            "base_model: deepseek.v3.2",
            "!catalogue_name: deepseek.v3.2",
        ],
    );
}

#[test]
fn a_router_of_azure_has_the_name_of_its_deployment() {
    entry(
        "model: azure_ai/model_router/mine, api_base: 'https://r.services.ai.azure.com'",
        "",
        &["upstream_name: mine", "catalogue_name: azure/model-router"],
    );
}

#[test]
fn each_model_that_is_not_served_is_named() {
    let source = "model_list:
  - {model_name: flash, litellm_params: {model: gemini/gemini-2.5-flash, api_base: 'https://proxy.example/v1beta'}}
  - {model_name: granite, litellm_params: {model: watsonx/granite}}
  - {model_name: 'ollama/*', litellm_params: {model: 'ollama/*', api_base: 'http://10.0.0.1:11434'}}
  - {model_name: 'mine/*', litellm_params: {model: 'openai_like/*', api_base: 'http://10.0.0.2/v1'}}
  - {model_name: 'openai/*', litellm_params: {model: 'openai/*', api_base: 'https://reseller.example/v1'}}
";
    let result = super::imported(Format::LiteLlm, source);
    let notes = super::notes(&result);
    let missing = notes
        .lines()
        .filter_map(|line| line.strip_suffix("` is not served")?.rsplit('`').next());
    assert_eq!(Vec::from_iter(missing), ["granite", "mine/*"], "{notes}");
    assert!(
        notes.contains("at most the models that the price list has for `openai`"),
        "{notes}"
    );
    assert!(result.yaml.contains("kind: gemini") && result.yaml.contains("litellm_session_id"));
}

#[test]
fn a_model_keeps_the_name_of_its_maker() {
    for (params, upstream) in [
        ("model: openrouter/openrouter/auto", "openrouter/auto"),
        ("model: groq/groq/compound", "groq/compound"),
        ("model: nvidia_nim/nvidia/nemotron", "nvidia/nemotron"),
        (
            "model: openai/openai/oss, api_base: 'http://10.0.0.1/v1'",
            "openai/oss",
        ),
        (
            "model: nvidia/nemotron, custom_llm_provider: nvidia_nim",
            "nvidia/nemotron",
        ),
    ] {
        let params = format!("{params}, api_key: os.environ/K");
        entry(&params, "", &[&format!("upstream_name: {upstream}")]);
    }
}

#[test]
fn fallbacks_include_their_own_fallbacks() {
    let models = "abcdefg".chars().map(|name| {
        format!("  - {{model_name: {name}, litellm_params: {{model: openai/gpt-4o, api_key: os.environ/K}}}}\n")
    });
    let models: String = models.collect();
    for (settings, expected) in [
        ("fallbacks: [a: [b], b: [c], c: [b, a]]", "bc"),
        ("fallbacks: [a: [b, d], b: [c]]", "bcd"),
        (
            "fallbacks: [a: [x], b: [c]], model_group_alias: {x: b}",
            "bc",
        ),
        ("fallbacks: [b: [c]], default_fallbacks: [b]", "bc"),
        (
            "context_window_fallbacks: [a: [b], b: [c]], fallbacks: [c: [d]]",
            "bcd",
        ),
        (
            "fallbacks: [a: [b], b: [c], c: [d], d: [e], e: [f], f: [g]]",
            "bcdef",
        ),
    ] {
        let names = Vec::from_iter(expected.chars().map(|name| format!("openai/{name}")));
        check(
            &format!("model_list:\n{models}router_settings: {{{settings}}}\n"),
            &[&format!("fallbacks: [{}]", names.join(", "))],
        );
    }
}
