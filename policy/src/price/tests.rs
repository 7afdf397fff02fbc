use super::*;

#[test]
fn cost_rounds_up_once() {
    check(&[], "0", 0);
    check(&[1], "0.15", 150);
    // Two buckets of half a nano-dollar each are one, not two.
    check(&[1, 1], "0.0005", 1);
    check(&[1], "0.000000001", 1);
    check(&[1_000_000], "0.000000001", 1);
    check(&[1_000_001], "0.000000001", 2);
    check(&[1_000_000, 1_000_000], "2.5", 5_000_000_000);
    check(
        &[u64::MAX, u64::MAX, u64::MAX],
        "18446744073.709551615",
        u64::MAX,
    );
}

/// The first buckets hold `tokens`; every bucket has the same price.
#[track_caller]
fn check(tokens: &[u64], dollars_per_million: &str, nano: u64) {
    let each = PerMillion::from_decimal(dollars_per_million).unwrap();
    let bucket = |index: usize| tokens.get(index).copied().unwrap_or(0);
    let usage = Usage {
        input: bucket(0),
        cache_read: bucket(1),
        cache_write: bucket(2),
        ..Usage::default()
    };
    assert_eq!(
        Rates::all(each).cost(&usage),
        NanoUsd(nano),
        "{tokens:?} at {dollars_per_million}"
    );
}

/// A count of its own for each bucket.
const DISTINCT: Usage = Usage {
    input: 1,
    cache_read: 10,
    cache_write: 100,
    cache_write_1h: 1_000,
    output: 10_000,
    reasoning: 100_000,
    audio_input: 1_000_000,
    image_input: 10_000_000,
    image_cache_read: 100_000_000,
    audio_output: 1_000_000_000,
    image_output: 10_000_000_000,
    video_input: 100_000_000_000,
    video_output: 1_000_000_000_000,
    web_search: 10_000_000_000_000,
    images: 100_000_000_000_000,
    audio_seconds: 1_000_000_000_000_000,
    characters: 10_000_000_000_000_000,
    rerank: 100_000_000_000_000_000,
    file_search: 1_000_000_000_000_000_000,
    containers: 10_000_000_000_000_000_000,
};

#[test]
fn every_bucket_has_its_own_rate_and_other_units_are_no_tokens() {
    let counted = crate::Quota::default().used(&DISTINCT, 0);
    assert_eq!(counted[crate::TokenCount::Uncached], 1_111_011_111_101);
    assert_eq!(DISTINCT.prompt(), 100_111_001_111);
    assert_eq!(DISTINCT.total(), 1_111_111_111_111);
    assert!(!DISTINCT.is_zero() && Usage::default().is_zero());
    assert_eq!(
        Price::FREE.cost(&DISTINCT, PriceTermsRef::default()),
        NanoUsd::ZERO
    );
    // Each bucket alone at a price that only it has.
    for index in 0..usage::BUCKETS {
        let mut rates = [PerMillion(0); usage::BUCKETS];
        rates[index] = PerMillion(1_000_000);
        assert_eq!(
            Rates::from_array(rates).cost(&DISTINCT),
            NanoUsd(10_u64.pow(index as u32))
        );
    }
}

fn rates(input: u64, web_search: u64) -> Rates {
    Rates {
        input: PerMillion(input),
        web_search: PerMillion(web_search),
        ..Rates::default()
    }
}

/// 10 a token; 20 above 100 and 30 above 200 tokens; `flex` 5 and 15 above 100.
fn price() -> Price {
    let million = 1_000_000;
    let table = |plain: u64, above: &[(u64, u64)]| RateTable {
        rates: rates(plain * million, 7 * million),
        above: above
            .iter()
            .map(|(tokens, rate)| (*tokens, rates(rate * million, 7 * million)))
            .collect(),
    };
    Price {
        standard: table(10, &[(100, 20), (200, 30)]),
        tiers: vec![("flex".into(), table(5, &[(100, 15)]))],
        speeds: vec![("fast".into(), PriceMultiplier(2_500_000))],
        regions: vec![("us".into(), PriceMultiplier(1_100_000))],
        pictures: Vec::new(),
    }
}

#[test]
fn the_terms_and_the_length_of_the_prompt_decide() {
    let tier = |tier| PriceTermsRef {
        tier: Some(tier),
        ..PriceTermsRef::default()
    };
    let fast = PriceTermsRef {
        speed: Some("fast"),
        ..PriceTermsRef::default()
    };
    let fast_in_the_us = PriceTermsRef {
        region: Some("us"),
        ..fast
    };
    for (terms, prompt, rate, exact) in [
        (PriceTermsRef::default(), 0, 10, true),
        (PriceTermsRef::default(), 100, 10, true),
        (PriceTermsRef::default(), 101, 20, true),
        (PriceTermsRef::default(), 201, 30, true),
        (tier("flex"), 100, 5, true),
        (tier("flex"), 1_000, 15, true),
        (fast, 101, 50, true),
        // 20 × 2.5 × 1.1
        (fast_in_the_us, 101, 55, true),
        // Not listed: what providers usually take, but never less.
        (tier("priority"), 101, 40, false),
        (tier("batch"), 101, 10, true),
        (tier("economy"), 101, 20, false),
    ] {
        let quote = price().quote(terms, prompt);
        let expected = rates(rate * 1_000_000, 7_000_000);
        assert_eq!(quote.rates, expected, "{terms:?} with {prompt} tokens");
        assert_eq!(quote.is_exact, exact, "{terms:?}");
    }
    let unlisted = Price::FREE.quote(tier("priority"), 1);
    assert!(
        unlisted.is_exact,
        "nothing times two is known to be nothing"
    );
}

#[test]
fn a_price_in_a_region_has_its_multiplier_in_every_table() {
    for (tier, prompt) in [
        (None, 0),
        (None, 201),
        (Some("flex"), 0),
        (Some("flex"), 101),
    ] {
        let terms = |region| PriceTermsRef {
            tier,
            region,
            ..PriceTermsRef::default()
        };
        let expected = price().quote(terms(Some("us")), prompt);
        assert_eq!(price().in_region("us").quote(terms(None), prompt), expected);
    }
    assert_eq!(price().in_region("eu"), price());
}
