//! Price lists: parsing, lookup and storage.

use policy::{Dialect, PerMillion, Price, Rates, Timestamp};

use super::builtin::builtin;
use super::list::{REDUCED_MAX, name_of};
use super::{ListError, ListedModel, ModelFacts, ModelMode, PriceList, PriceQuery, cache};

/// As it is published, with what such lists have beside prices.
const PUBLISHED: &str = r#"{
  "sample_spec": {"litellm_provider": "one of https://docs", "input_cost_per_token": 0.0, "output_cost_per_token": 0.0,
    "max_output_tokens": "max output tokens, if the provider specifies it"},
  "gpt-4o-mini": {"litellm_provider": "openai", "mode": "chat", "input_cost_per_token": 1.5e-07, "output_cost_per_token": 6e-07,
    "cache_read_input_token_cost": 7.5e-08, "max_input_tokens": 128000, "max_output_tokens": 16384,
    "search_context_cost_per_query": {"search_context_size_low": 0.03}},
  "claude-x": {"litellm_provider": "anthropic", "mode": "chat", "input_cost_per_token": 3e-06, "output_cost_per_token": 1.5e-05,
    "cache_read_input_token_cost": 3e-07, "cache_creation_input_token_cost": 3.75e-06,
    "cache_creation_input_token_cost_above_1hr": 6e-06, "output_cost_per_reasoning_token": 2e-05, "max_output_tokens": 64000},
  "text-embedding-3-small": {"litellm_provider": "openai", "mode": "embedding", "input_cost_per_token": "0.00000002"},
  "instruct": {"litellm_provider": "text-completion-openai", "mode": "completion", "input_cost_per_token": 1.5e-06, "output_cost_per_token": 2e-06},
  "azure/gpt-4o-mini": {"litellm_provider": "azure", "mode": "chat", "input_cost_per_token": 1.65e-07, "output_cost_per_token": 6.6e-07},
  "groq/llama": {"litellm_provider": "groq", "mode": "chat", "input_cost_per_token": 5e-08, "output_cost_per_token": 8e-08},
  "half": {"litellm_provider": "openai", "mode": "chat", "input_cost_per_token": 1e-07},
  "odd": {"litellm_provider": "openai", "mode": "chat", "input_cost_per_token": 1e-07, "output_cost_per_token": 1e-07, "cache_read_input_token_cost": -1},
  "whisper": {"litellm_provider": "openai", "mode": "audio_transcription", "input_cost_per_second": 0.0001},
  "gratis": {"litellm_provider": "openai", "mode": "chat", "input_cost_per_token": 0, "output_cost_per_token": 0.0},
  "nobodys": {"mode": "chat", "input_cost_per_token": 1e-07, "output_cost_per_token": 1e-07},
  "text": "no entry"
}"#;

const AT: Timestamp = Timestamp(1_790_000_000_000);

fn published() -> PriceList {
    let etag = Some("\"v1\"".to_owned());
    PriceList::published(PUBLISHED.as_bytes(), name_of("a"), etag, AT).expect("a list")
}

fn wanted<'a>(provider: &'a str, model: &'a str) -> PriceQuery<'a> {
    PriceQuery {
        catalogue_name: None,
        vendor: None,
        provider,
        dialect: Dialect::OpenAi,
        upstream_name: model,
    }
}

#[test]
fn entries_are_taken_whole_or_not_at_all() {
    let list = published();
    assert_eq!(list.len(), 7);
    let claude = PriceQuery {
        dialect: Dialect::Anthropic,
        ..wanted("claude", "claude-x")
    };
    let expected = ListedModel {
        delisted_at: None,
        vendor: "anthropic".into(),
        price: Price::from(Rates {
            input: PerMillion(3_000_000_000),
            cache_read: PerMillion(300_000_000),
            cache_write: PerMillion(3_750_000_000),
            cache_write_1h: PerMillion(6_000_000_000),
            output: PerMillion(15_000_000_000),
            reasoning: PerMillion(20_000_000_000),
            audio_input: PerMillion(3_000_000_000),
            image_input: PerMillion(3_000_000_000),
            image_cache_read: PerMillion(300_000_000),
            audio_output: PerMillion(15_000_000_000),
            image_output: PerMillion(15_000_000_000),
            video_input: PerMillion(3_000_000_000),
            video_output: PerMillion(15_000_000_000),
            web_search: PerMillion(10_000_000_000_000),
            ..Rates::default()
        }),
        scheduled: Vec::new(),
        max_output_tokens: Some(64_000),
        retires: None,
        facts: ModelFacts {
            mode: ModelMode::Chat,
            ..ModelFacts::default()
        },
    };
    assert_eq!(list.find(&claude), Some(&expected));
    // What an entry does not say costs as much as what it stands for.
    let mini = list
        .find(&wanted("openai", "gpt-4o-mini"))
        .expect("it is there");
    assert_eq!(
        mini.price.standard.rates.cache_write_1h,
        PerMillion(150_000_000)
    );
    assert_eq!(mini.price.standard.rates.cache_read, PerMillion(75_000_000));
    assert_eq!(mini.price.standard.rates.reasoning, PerMillion(600_000_000));
    let embedding = list.find(&wanted("openai", "text-embedding-3-small"));
    let embedding = embedding.expect("input alone costs");
    assert_eq!(embedding.price.standard.rates.output, PerMillion(0));
    assert_eq!(embedding.price.standard.rates.input, PerMillion(20_000_000));
}

#[test]
fn a_model_finds_its_price_at_its_vendor() {
    let list = published();
    let output = |wanted: &PriceQuery<'_>| {
        list.find(wanted)
            .map(|listed| listed.price.standard.rates.output.0)
    };
    for (provider, model, expected) in [
        ("openai", "gpt-4o-mini", Some(600_000_000)),
        // A provider of any name, by its protocol.
        ("our-openai", "gpt-4o-mini", Some(600_000_000)),
        ("openai", "instruct", Some(2_000_000_000)),
        // Another vendor of the list, by its name.
        ("azure", "gpt-4o-mini", Some(660_000_000)),
        ("groq", "llama", Some(80_000_000)),
        // It does not cost what somebody else asks for it.
        ("groq", "gpt-4o-mini", None),
        ("openai", "claude-x", None),
        ("openai", "llama", None),
        ("openai", "gratis", None),
        ("openai", "half", None),
        ("openai", "odd", None),
        ("openai", "whisper", Some(0)),
        ("openai", "", None),
    ] {
        let found = output(&wanted(provider, model));
        assert_eq!(found, expected, "{provider} {model}");
    }
    let named = PriceQuery {
        catalogue_name: Some("azure/gpt-4o-mini"),
        ..wanted("openai", "my-deployment")
    };
    assert_eq!(output(&named), Some(660_000_000));
    let unknown = PriceQuery {
        catalogue_name: Some("gpt-5"),
        ..wanted("openai", "gpt-4o-mini")
    };
    assert_eq!(output(&unknown), None, "the name that is given, or nothing");
}

#[test]
fn what_is_no_list_is_refused() {
    let read =
        |raw: &[u8]| PriceList::published(raw, name_of("a"), None, AT).map(|list| list.len());
    for raw in ["", "[]", "null", "{", "{\"a\": }", "<html>", "{} {}"] {
        let found = read(raw.as_bytes());
        assert!(
            matches!(found, Err(ListError::NotAList(_))),
            "{raw}: {found:?}"
        );
    }
    for raw in [
        "{}",
        r#"{"a": 1}"#,
        r#"{"a": {"litellm_provider": "openai"}}"#,
    ] {
        assert_eq!(read(raw.as_bytes()), Err(ListError::Empty), "{raw}");
    }
    assert_eq!(read(b"{\"a\xff\": {}}"), Err(ListError::NotUtf8));
    let entry =
        r#"{"litellm_provider":"openai","input_cost_per_token":1e-6,"output_cost_per_token":1e-6}"#;
    let many: Vec<String> = (0..60_000)
        .map(|number| format!("\"model-{number}\":{entry}"))
        .collect();
    let many = format!("{{{}}}", many.join(","));
    assert!(many.len() < super::list::RAW_MAX, "it could be fetched");
    assert_eq!(read(many.as_bytes()), Err(ListError::TooLarge));
}

#[test]
fn what_is_kept_comes_back() {
    let list = published();
    let bytes = list.to_bytes();
    let back = PriceList::from_bytes(&bytes).expect("it was written");
    assert_eq!(back, list);
    assert_eq!(back.fetched_at(), AT);
    assert_eq!(back.etag_of(&name_of("a")), Some("\"v1\""));
    assert_eq!(back.etag_of(&name_of("b")), None, "of another source");
    let text = String::from_utf8(bytes).expect("JSON");
    let other = text.replace("\"form\":1", "\"form\":2");
    assert_eq!(
        PriceList::from_bytes(other.as_bytes()),
        Err(ListError::OtherForm(2))
    );
    let large = vec![b' '; REDUCED_MAX + 1];
    assert_eq!(PriceList::from_bytes(&large), Err(ListError::TooLarge));
    // A price that stands for an unknown one is none.
    let dear = format!("[{0},{0},{0},{0},{0},{0}]", u64::MAX);
    let only = format!(
        r#"{{"form":1,"source":"{}","fetched_at":1,"models":{{"a":{{"vendor":"openai","price":{dear}}}}}}}"#,
        "0".repeat(64)
    );
    assert_eq!(
        PriceList::from_bytes(only.as_bytes()),
        Err(ListError::Empty)
    );
}

/// Version 0.1 stores and sends prices only. The rest comes from the list in the binary
/// until the list is fetched again, which its ETag must not prevent.
#[test]
fn a_list_of_an_earlier_version_is_completed() {
    let text = String::from_utf8(builtin().to_bytes()).expect("JSON");
    let mut old: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    old["etag"] = "\"v1\"".into();
    for (_, model) in old["models"].as_object_mut().expect("models") {
        model.as_object_mut().expect("a model").remove("facts");
    }
    let read = PriceList::from_bytes(old.to_string().as_bytes()).expect("it is a list");
    assert!(read.to_bytes() == builtin().to_bytes());
    assert_eq!(read.etag_of(&name_of("builtin")), None);
}

/// A published list has to fit in one message to the other nodes.
#[test]
fn the_whole_list_fits() {
    let size = builtin().to_bytes().len();
    assert!(size < REDUCED_MAX * 3 / 4, "{size}");
}

#[test]
fn the_last_good_list_is_kept_on_disk() {
    let folder = tempfile::tempdir().expect("a folder");
    assert_eq!(cache::load_last_good(folder.path()), None, "there was none");
    let list = published();
    cache::save(folder.path(), &list.to_bytes()).expect("it is kept");
    assert_eq!(cache::load_last_good(folder.path()), Some(list));
    let names: Vec<_> = std::fs::read_dir(folder.path())
        .expect("a folder")
        .map(|entry| entry.expect("an entry").file_name())
        .collect();
    assert_eq!(names, ["prices.json"], "nothing is left beside it");
    std::fs::write(folder.path().join("prices.json"), "{").expect("a file");
    assert_eq!(cache::load_last_good(folder.path()), None, "it is broken");
}

/// In dollars, as the vendors publish them.
#[test]
fn models_that_are_sold_by_units_are_listed() {
    let list = builtin();
    let one = |rate: PerMillion| rate.0 / 1_000_000;
    let price = |provider, model| {
        let listed = list.find(&wanted(provider, model)).expect(model);
        listed.price.standard.rates
    };
    // $0.006 a minute, $15 per million characters, and $2 per 1,000 searches.
    assert_eq!(one(price("openai", "whisper-1").audio_seconds), 100_000);
    assert_eq!(one(price("openai", "tts-1").characters), 15_000);
    assert_eq!(one(price("cohere", "rerank-v3.5").rerank), 2_000_000);
    assert_eq!(price("openai", "omni-moderation-latest"), Rates::default());
    let read = PriceList::from_bytes(&list.to_bytes()).expect("it is a list");
    assert_eq!(
        read.find(&wanted("openai", "tts-1")),
        list.find(&wanted("openai", "tts-1"))
    );
}

/// Input, output and cache read in dollars per million in the first three months of 2027, after a
/// round trip through the stored format.
fn scheduled_rates(rates: &str, changes: &[&str]) -> [[u64; 3]; 3] {
    let changes = changes.join(",");
    let text = format!(
        r#"{{"m": {{"litellm_provider": "openai", {rates}, "scheduled_pricing": [{changes}]}}}}"#
    );
    let list = PriceList::published(text.as_bytes(), name_of("a"), None, AT).expect("a list");
    let list = PriceList::from_bytes(&list.to_bytes()).expect("its own format");
    ["2027-01-01", "2027-02-01", "2027-03-01"].map(|day| {
        let now = Timestamp::from_date(day).expect("a day");
        let rates = &list
            .entry("m")
            .expect("listed")
            .price_at(now)
            .standard
            .rates;
        [rates.input, rates.output, rates.cache_read].map(|rate| rate.0 / 1_000_000_000)
    })
}

#[test]
fn scheduled_prices_replace_the_fields_that_they_name() {
    let paid = r#""input_cost_per_token": 4e-6, "output_cost_per_token": 8e-6, "cache_read_input_token_cost": 1e-6"#;
    let free = r#""input_cost_per_token": 0, "output_cost_per_token": 0"#;
    let february = r#"{"effective_at": "2027-02-01T01:00:00+01:00", "input_cost_per_token": 5e-6}"#;
    let march = r#"{"effective_at": "2027-03-01", "cache_read_input_token_cost": null}"#;
    let undated = r#"{"effective_at": "soon", "input_cost_per_token": 5e-6}"#;
    let to_free = format!(r#"{{"effective_at": "2027-02-01", {free}}}"#);
    let too_many = [&[february; 32][..], &[march]].concat();
    for (rates, changes, expected) in [
        (
            paid,
            &[march, february][..],
            [[4, 8, 1], [5, 8, 1], [5, 8, 5]],
        ),
        (paid, &too_many, [[4, 8, 1], [5, 8, 1], [5, 8, 1]]),
        (paid, &[undated, &to_free], [[4, 8, 1]; 3]),
        (free, &[february], [[5, 0, 5]; 3]),
    ] {
        assert_eq!(scheduled_rates(rates, changes), expected, "{changes:?}");
    }
}

#[test]
fn a_fine_tuned_model_has_the_price_of_its_class() {
    let list = builtin();
    let class = list.entry("ft:gpt-4o-mini-2024-07-18").unwrap();
    let name = "ft:gpt-4o-mini-2024-07-18:acme::9xyz";
    assert_eq!(list.find(&wanted("openai", name)), Some(class));
    assert_eq!(list.find(&wanted("openai", "ft:other:acme::9xyz")), None);
}

#[test]
fn priority_costs_three_quarters_more_at_mistral() {
    let list = builtin();
    let price = &list.entry("mistral/mistral-large-4").unwrap().price;
    let (_, tier) = price.tiers.iter().find(|it| &*it.0 == "priority").unwrap();
    let rates = |it: &Rates| [it.input.0, it.cache_read.0, it.output.0];
    assert_eq!(
        rates(&tier.rates),
        rates(&price.standard.rates).map(|it| it * 7 / 4)
    );
}

#[test]
fn models_of_vertex_are_found_with_their_publisher() {
    for name in ["google/gemini-3.8-flash", "openai/gpt-oss-120b-maas"] {
        let query = PriceQuery {
            vendor: Some("vertex_ai"),
            ..wanted("vertex", name)
        };
        assert!(
            builtin()
                .find(&query)
                .unwrap()
                .vendor
                .starts_with("vertex_ai")
        );
    }
}

#[test]
fn models_of_azure_are_found_in_its_own_spelling() {
    let list = builtin();
    for (name, listed) in [
        ("DeepSeek-V3.2", "azure_ai/deepseek-v3.2"),
        ("claude-haiku-4-5-20251001", "azure_ai/claude-haiku-4-5"),
    ] {
        for vendor in ["azure", "azure_ai"].map(Some) {
            let query = PriceQuery {
                vendor,
                ..wanted("own", name)
            };
            assert_eq!(list.find(&query), Some(list.entry(listed).unwrap()));
        }
    }
}

#[test]
fn an_alias_has_the_entry_that_it_names() {
    let list = br#"{
        "m-2": {"litellm_provider": "v", "input_cost_per_token": 1e-6, "output_cost_per_token": 2e-6},
        "m-latest": {"alias_of": "m-2"}, "lost": {"alias_of": "m-1"}, "circle": {"alias_of": "circle"}
    }"#;
    let models = super::litellm::read(list).unwrap();
    assert_eq!(
        Vec::from_iter(models.keys().map(|it| &**it)),
        ["m-2", "m-latest"]
    );
    assert_eq!(models["m-latest"], models["m-2"]);
}
