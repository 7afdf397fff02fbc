//! Tests of `unit_usage`.

use gateway_protocol::ApiOperation;
use policy::{NanoUsd, PerMillion, Price, ProviderId, Rates};

use super::*;

fn usage(change: impl Fn(&mut Usage)) -> Usage {
    let mut usage = Usage::default();
    change(&mut usage);
    usage
}

fn model(change: impl Fn(&mut Rates)) -> Model {
    let mut rates = Rates::default();
    change(&mut rates);
    Model::new(ProviderId(0), "m", Price::from(rates))
}

fn profile(endpoint: ApiOperation, units: Usage) -> RequestProfile {
    RequestProfile {
        units,
        ..RequestProfile::for_text(endpoint, 40)
    }
}

#[test]
fn tokens_count_if_they_are_reported_and_priced() {
    let one = PerMillion(1_000_000);
    let by_second = model(|rates| rates.audio_seconds = one);
    let by_token = model(|rates| (rates.audio_input, rates.output) = (one, one));
    let by_both = model(|rates| (rates.audio_input, rates.audio_seconds) = (one, one));
    let free = model(|_| ());
    let tokens = usage(|it| (it.audio_input, it.output) = (30, 5));
    let seconds = usage(|it| it.audio_seconds = 9);
    let asked = usage(|it| it.audio_seconds = 10);
    let estimate = |seconds: u64| {
        usage(|it| (it.input, it.audio_input, it.output) = (10, 21 * seconds, 4 * seconds))
    };
    for (model, reported, expected, basis) in [
        (&by_second, Some(seconds), seconds, Basis::Reported),
        (&by_second, None, asked, Basis::PartialEstimate),
        (
            &by_second,
            Some(tokens),
            tokens.plus(&asked),
            Basis::PartialEstimate,
        ),
        (&by_token, Some(tokens), tokens, Basis::Reported),
        (
            &by_token,
            Some(seconds),
            estimate(9),
            Basis::PartialEstimate,
        ),
        (&by_token, None, estimate(10), Basis::PartialEstimate),
        (&by_both, Some(tokens), tokens, Basis::Reported),
        (&by_both, None, asked, Basis::PartialEstimate),
        (
            &free,
            Some(tokens),
            tokens.plus(&asked),
            Basis::PartialEstimate,
        ),
    ] {
        let found =
            profile(ApiOperation::Transcriptions, asked).billed_usage(model, reported, 1_400);
        assert_eq!(found, (expected, basis), "{:?} {reported:?}", model.price);
    }
}

#[test]
fn limits_reserve_what_is_asked_for() {
    let dollar = PerMillion(1_000_000_000 * 1_000_000);
    let demand = |endpoint, units, model: &Model| profile(endpoint, units).unit_demand(model);
    let pictures = usage(|it| it.images = 3);
    let by_image = model(|rates| rates.images = dollar);
    let found = demand(ApiOperation::ImageEdits, pictures, &by_image);
    assert_eq!(
        (found.cost, found.strict_cost),
        (NanoUsd(3_000_000_000), NanoUsd(3_000_000_000))
    );
    assert_eq!(found.tokens[policy::TokenCount::Uncached], 0);
    let spoken = usage(|it| it.characters = 140);
    let by_token = model(|rates| rates.audio_output = PerMillion(1_000_000));
    let found = demand(ApiOperation::Speech, spoken, &by_token);
    assert_eq!(
        (found.cost, found.tokens[policy::TokenCount::Uncached]),
        (NanoUsd(210), 220)
    );
}

/// By OpenAI's table of tokens for each quality and size.
#[test]
fn pictures_need_tokens_by_quality_and_size() {
    for (kind, tokens) in [
        (Some("low/1024x1024"), 272),
        (Some("medium/1024x1024"), 1_056),
        (Some("high/1024x1024"), 4_160),
        (Some("high/1024x1536"), 6_240),
        (Some("auto/auto"), 6_240),
        (Some("high/99999999999x2"), 6_240),
        (None, 6_240),
    ] {
        assert_eq!(tokens_per_image("gpt-image-1", kind), tokens, "{kind:?}");
    }
}

#[test]
fn sound_at_an_address_is_as_long_as_its_transcript() {
    let by_second = model(|rates| rates.audio_seconds = PerMillion(1_000_000));
    let request = profile(ApiOperation::Transcriptions, Usage::default());
    let seconds = |bytes| {
        request
            .billed_usage(&by_second, None, bytes)
            .0
            .audio_seconds
    };
    assert_eq!([0, 5, 50_400].map(seconds), [60, 1, 3_600]);
    assert_eq!(request.unit_demand(&by_second).strict_cost, NanoUsd(60));
}

#[test]
fn only_free_requests_reserve_nothing_of_a_budget() {
    let priced = model(|rates| (rates.input, rates.characters) = (PerMillion(9), PerMillion(9)));
    for (endpoint, model, least) in [
        (ApiOperation::Speech, &priced, 1),
        (ApiOperation::Embeddings, &priced, 1),
        (ApiOperation::CountTokens, &priced, 0),
        (ApiOperation::Speech, &model(|_| ()), 0),
    ] {
        let empty = RequestProfile::for_text(endpoint, 0);
        let demand = empty.demand(model, policy::Dialect::OpenAi, None);
        assert_eq!(
            (demand.cost.0, demand.strict_cost.0),
            (least, least),
            "{endpoint:?}"
        );
    }
}
