//! Models without an entry in the configuration: what their names mean.

use super::*;

/// Provider 0 azure has an entry for `gpt`; 1 openai and 3 router have only implicit
/// models. `fast` is an alias.
fn snapshot() -> Snapshot {
    let mut parts = parts();
    parts.providers.push(Provider {
        name: "router".into(),
        ..parts.providers[1].clone()
    });
    let model = |provider, name, is_implicit| Model {
        is_implicit,
        ..Model::new(ProviderId(provider), name, Price::FREE)
    };
    parts.models = vec![
        model(0, "gpt", false),
        model(1, "gpt", true),
        model(1, "mini", true),
        model(1, "fast", true),
        model(3, "mini", true),
        model(3, "openai/gpt", true),
        model(3, "meta/llama", true),
    ];
    parts.aliases = vec![("fast".into(), vec![ModelId(2)])];
    Snapshot::new(1, parts, [])
}

fn caller() -> VirtualKey {
    let mut caller = key(&[(0, ALL, 1), (1, ALL, 1)]);
    caller.grants.push(Grant {
        provider: "router".into(),
        ..caller.grants[0].clone()
    });
    caller
}

#[test]
fn a_pattern_takes_no_name_from_another_model() {
    let (snapshot, caller) = (snapshot(), caller());
    for (name, expected) in [
        ("gpt", &[0, 1][..]),
        ("openai/gpt", &[1]),
        ("router/openai/gpt", &[5]),
        ("mini", &[2, 4]),
        ("fast", &[2]),
        ("openai/fast", &[3]),
        ("meta/llama", &[6]),
        ("router/meta/llama", &[6]),
    ] {
        let decision = route(&snapshot, &caller, &request(name, Dialect::OpenAi, 0)).expect(name);
        let mut found: Vec<u32> = decision.choices.iter().map(|it| it.model.0).collect();
        found.sort_unstable();
        assert_eq!(found, expected, "{name}");
    }
    for (id, model) in snapshot.models().iter().enumerate() {
        let provider = &snapshot.provider(model.provider).name;
        let found = snapshot.model_of(provider, &model.name);
        assert_eq!(found, Some(ModelId(id as u32)), "{provider}/{}", model.name);
    }
}

#[test]
fn each_model_is_shown_once_by_a_name_that_means_it() {
    let (snapshot, caller) = (snapshot(), caller());
    let shown = visible_models(&snapshot, &caller);
    let names: Vec<&str> = shown.iter().map(|model| model.name.as_str()).collect();
    assert_eq!(
        names,
        [
            "fast",
            "gpt",
            "meta/llama",
            "mini",
            "openai/fast",
            "router/openai/gpt"
        ]
    );
    assert_eq!(&*shown[3].owned_by, "openai,router");
}
