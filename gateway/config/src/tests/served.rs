//! `providers[].models`: what is served, what other entities may name, and warnings.

use std::path::PathBuf;
use std::sync::Arc;

use policy::{Capability, Price};

use super::{lines, resolved};
use crate::{References, check, check_at, parse_all};

const TEXT: &str = "\
version: 1
server: {listen: 127.0.0.1:1}
providers:
  - {name: openai, keys: [{value: sk-k}], models: ['gpt-6-*', gpt-4o-mini]}
  - {name: second, base_url: https://api.openai.com/v1, keys: [{value: sk-k}], models: [gpt-6-luna]}
models:
  - {name: gpt-6-sol, provider: openai, price: free}
  - {name: best, choices: [openai/gpt-6-astra, openai/gpt-6-later]}
virtual_keys:
  - {name: demo, value: sk-tyr-of-this-test, providers: [{name: openai, models: [gpt-6-luna, best-of-all]}]}
";

fn warnings(text: &str) -> String {
    let document = parse_all(&[(PathBuf::from("t.yaml"), text.to_owned())]);
    let warnings = document.and_then(|document| check(&document, References::Skip));
    lines(&warnings.unwrap_or_else(|problems| problems))
}

#[test]
fn patterns_serve_what_the_list_has_beside_the_entries() {
    let text = TEXT.replace(", best-of-all", "");
    let policy = resolved(&text, &Arc::default()).live.policy;
    let find = |provider: &str, name: &str| {
        let id = policy.model_of(provider, name);
        id.map(|id| policy.model(id))
    };
    let luna = find("openai", "gpt-6-luna").expect("it is listed");
    assert!(luna.is_implicit && luna.price.is_known());
    assert_eq!(luna.capabilities.supports(Capability::Vision), Some(true));
    assert!(luna.max_input_tokens > Some(100_000));
    // An entry comes first.
    let sol = find("openai", "gpt-6-sol").expect("it has an entry");
    assert_eq!((sol.is_implicit, &sol.price), (false, &Price::FREE));
    // An alias may name what the list will have later.
    let later = find("openai", "gpt-6-later").expect("an alias has it");
    assert_eq!(later.price, Price::UNKNOWN);
    // A name without `*` is served until the end; the vendor is known by the address.
    assert!(find("openai", "gpt-4o-mini").is_some_and(|model| model.retires.is_some()));
    assert!(find("second", "gpt-6-luna").is_some_and(|model| model.price.is_known()));
    assert!(find("openai", "gpt-5.2").is_none());
    let all = resolved(&text.replace("'gpt-6-*'", "'*'"), &Arc::default());
    assert!(
        all.live
            .policy
            .model_of("openai", "gpt-realtime-2.1")
            .is_some()
    );
}

#[test]
fn names_that_serve_nothing_are_warned_of() {
    let text = TEXT.replace(", openai/gpt-6-later", "");
    for (from, to, expected) in [
        (
            "openai/gpt-6-astra",
            "openai/gpt-6-astro",
            "t.yaml:8: models[1].choices[0]: the price list has no model 'gpt-6-astro' of provider \
             'openai', so it is not served: did you mean 'gpt-6-astra'?",
        ),
        (
            "",
            "",
            "t.yaml:10: virtual_keys[0].providers[0].models[1]: there is no model of provider 'openai' called 'best-of-all'",
        ),
        (", best-of-all", "", ""),
        (
            "best-of-all",
            "gpt-6-lune",
            "t.yaml:10: virtual_keys[0].providers[0].models[1]: the price list has no model \
             'gpt-6-lune' of provider 'openai', so it is not served: did you mean 'gpt-6-luna'?",
        ),
        (
            "gpt-4o-mini]",
            "'llama-*']",
            "t.yaml:4: providers[0].models[1]: the price list has no model 'llama-*' of provider \
             'openai', so it is not served: to serve it, add it to the section `models` with a price",
        ),
        (
            "base_url: https://api.openai.com/v1",
            "base_url: http://10.0.0.1/v1, allow_private_addresses: true",
            "t.yaml:5: providers[1].models: the price list has no models of provider 'second': \
             list them in the section `models`, with a price",
        ),
    ] {
        let text = text.replace(from, to);
        let text = match from {
            "" | ", best-of-all" | "best-of-all" => text,
            _ => text.replace(", best-of-all", ""),
        };
        assert_eq!(warnings(&text), expected, "{to}");
    }
}

#[test]
fn a_check_names_models_that_retire_soon() {
    let text = "version: 1\nserver: {listen: 127.0.0.1:1}\n\
                providers: [{name: openai, keys: [{value: sk-k}]}]\n\
                models: [{name: gpt-4o-mini, provider: openai, price: catalogue}]\n";
    let document = parse_all(&[(PathBuf::from("t.yaml"), text.to_owned())]).expect("it is right");
    // 2026-12-01 and 2026-12-21.
    for (now, expected) in [
        (1_796_083_200_000, ""),
        (
            1_797_811_200_000,
            "t.yaml:4: models[0].name: requests fail from 2027-01-14 on, when the model is \
             retired: its vendor recommends 'gpt-6-luna'",
        ),
    ] {
        let found = check_at(&document, References::Skip, policy::Timestamp(now));
        assert_eq!(lines(&found.expect("it is right")), expected);
    }
}

#[test]
fn a_variable_in_the_form_of_a_shell_gets_a_warning() {
    for (value, warns) in [("$OPENAI_KEY", true), ("$ecret", false)] {
        let found = warnings(&TEXT.replace("sk-k", value).replace(", best-of-all", ""));
        assert_eq!(found.contains("write `env.NAME`"), warns, "{found}");
    }
}
