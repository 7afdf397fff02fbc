use policy::TokenCount::Uncached;
use policy::{PerMillion, ProviderId};

use super::*;

fn model() -> Model {
    let price = Price::from(Rates {
        input: PerMillion(1_000_000),
        cache_write: PerMillion(2_000_000),
        output: PerMillion(4_000_000),
        reasoning: PerMillion(4_000_000),
        audio_output: PerMillion(32_000_000),
        ..Rates::default()
    });
    Model {
        max_output_tokens: Some(5_000),
        ..Model::new(ProviderId(0), "m", price)
    }
}

fn text() -> RequestProfile {
    RequestProfile {
        answers: 2,
        ..RequestProfile::for_text(ApiOperation::ChatCompletions, 400)
    }
}

fn always(tokens: u64) -> OutputPrediction {
    OutputPrediction::exactly(tokens)
}

#[test]
fn the_worst_output_is_the_stated_bound_or_else_a_long_response() {
    for (stated, longest, model_max, expected) in [
        (Some(64_000), None, 128_000, 64_000),
        (Some(100), Some(20_000), 128_000, 100),
        (None, None, 128_000, UNTRIED_OUTPUT),
        (None, Some(300), 128_000, ORDINARY_OUTPUT),
        (None, Some(20_000), 128_000, 20_000),
        (None, Some(20_000), 5_000, 5_000),
    ] {
        let (mut profile, mut model) = (text(), model());
        (profile.max_output_tokens, model.max_output_tokens) = (stated, Some(model_max));
        let demand = profile.demand(&model, Dialect::OpenAi, longest.map(always));
        assert_eq!(demand.worst_tokens[Uncached], 100 + 2 * expected);
        assert_eq!(demand.worst_cost, NanoUsd(200 + 4 * 2 * expected));
    }
}

#[test]
fn a_reported_prompt_replaces_the_estimate_and_keeps_the_rest() {
    let mut demand = text().demand(&model(), Dialect::OpenAi, None);
    let fee = 7;
    demand.strict_cost.0 += fee;
    let reported = Usage {
        input: 10,
        cache_read: 90,
        output: 1,
        ..Usage::default()
    };
    let demand = text().with_reported_prompt(&demand, &model(), &reported, 30);
    assert_eq!((demand.tokens[Uncached], demand.cost.0), (40, 10 + 4 * 30));
    assert_eq!(demand.strict_tokens[Uncached], 10 + 2 * 5_000);
    assert_eq!(demand.worst_cost.0, 10 + 4 * 2 * 5_000);
    assert_eq!(demand.strict_cost.0, demand.worst_cost.0 + fee);
}

#[test]
fn a_demand_has_the_likely_answer_and_the_longest() {
    let demand = |profile: RequestProfile, predicted: Option<u64>| {
        profile.demand(&model(), Dialect::OpenAi, predicted.map(always))
    };
    let cold = demand(text(), None);
    assert_eq!(cold.tokens[Uncached], 100 + 2 * 1024);
    assert_eq!(cold.strict_tokens[Uncached], 100 + 2 * 5_000);
    assert_eq!(cold.cost, NanoUsd(100 + 4 * 2 * 1024));
    assert_eq!(cold.prompt_cost, NanoUsd(200), "as if written to a cache");
    assert_eq!(demand(text(), Some(30)).tokens[Uncached], 160);
    assert_eq!(
        demand(text(), Some(9_000)).tokens[Uncached],
        100 + 2 * 5_000
    );
    let bounded = RequestProfile {
        max_output_tokens: Some(10),
        ..text()
    };
    let bounded = demand(bounded, Some(30));
    assert_eq!(
        (bounded.tokens[Uncached], bounded.strict_tokens[Uncached]),
        (120, 120)
    );
}

#[test]
fn what_is_asked_for_decides_the_price() {
    let cost = |profile: RequestProfile| {
        profile
            .demand(&model(), Dialect::OpenAi, Some(always(10)))
            .cost
    };
    assert_eq!(cost(text()), NanoUsd(100 + 4 * 20));
    let spoken = RequestProfile {
        answer: OutputModality::Audio,
        ..text()
    };
    assert_eq!(cost(spoken), NanoUsd(100 + 32 * 20));
    let mut priority = text();
    priority.terms.read_tier("priority", Dialect::OpenAi);
    assert_eq!(cost(priority), NanoUsd(2 * (100 + 4 * 20)));
}

#[test]
fn a_count_replaces_the_strict_estimate_of_its_own_vocabulary() {
    // The estimate by size is 100.
    for (name, dialect, tokens, expected) in [
        ("gpt-4o-mini", Dialect::OpenAi, 60, 70),
        ("openai/gpt-5", Dialect::OpenAi, 60, 70),
        ("mistral-large", Dialect::OpenAi, 60, 100),
        ("mistral-large", Dialect::OpenAi, 150, 160),
        ("claude-haiku-4-5", Dialect::Anthropic, 60, 100),
    ] {
        let (mut profile, mut model) = (text(), model());
        let rest_bytes = 40;
        profile.counted = Some(PromptCount { tokens, rest_bytes });
        model.base_model = name.into();
        let demand = profile.demand(&model, dialect, None);
        assert_eq!(demand.prompt_tokens, Tokens(expected), "{name}");
    }
}

#[test]
fn some_calls_have_no_output_and_one_takes_nothing() {
    let of = |endpoint| {
        let profile = RequestProfile { endpoint, ..text() };
        profile.demand(&model(), Dialect::OpenAi, None)
    };
    assert_eq!(of(ApiOperation::Embeddings).strict_tokens[Uncached], 100);
    assert_eq!(of(ApiOperation::CountTokens).strict_tokens[Uncached], 0);
}

fn long_model() -> Model {
    Model {
        max_output_tokens: Some(128_000),
        ..model()
    }
}

#[test]
fn a_key_without_a_bound_earns_a_lower_worst_case() {
    let worst = |responses| {
        let predicted = (responses > 0).then_some(OutputPrediction {
            responses,
            ..always(400)
        });
        text().worst_output(&long_model(), predicted)
    };
    assert_eq!([0, 1, 2, 100].map(worst), [32_000, 16_000, 8_192, 8_192]);
}

#[test]
fn a_ceiling_leaves_room_for_reasoning_and_for_the_likely_response() {
    use ApiOperation::{Messages, Realtime};
    for (endpoint, stated, budget, likely, floor) in [
        (Messages, Some(128_000), 0, 400, Some(8_192)),
        (Messages, Some(32_000), 0, 6_000, Some(12_000)),
        (Messages, Some(64_000), 31_999, 400, Some(40_191)),
        (Messages, Some(31_999), 0, 400, None),
        (Messages, None, 0, 400, None),
        (Realtime, Some(128_000), 0, 400, None),
    ] {
        let mut profile = RequestProfile {
            endpoint,
            max_output_tokens: stated,
            ..text()
        };
        profile.reasoning.budget = budget;
        let found = profile.output_floor(&long_model(), Some(always(likely)));
        assert_eq!(found, floor, "{endpoint:?} {stated:?}");
    }
}
