use super::*;

fn search(body: &str) -> Result<NamedModels, RequestBodyError> {
    let index = super::super::prompt_size::measure(body, usize::MAX)?.index;
    search_from(index.root_of_text(body), FieldRole::Top)
}

#[track_caller]
fn check(body: &str, expected: &[&str]) {
    let found = search(body).unwrap();
    let found: Vec<&str> = found
        .names
        .iter()
        .chain(&found.terms.mentioned)
        .map(|name| &**name)
        .collect();
    assert_eq!(found, expected, "{body}");
}

#[test]
fn names_are_found_where_the_body_configures_the_request() {
    check(r#"{"model":"a","messages":[]}"#, &[]);
    check(
        r#"{"model":"a","tools":[{"type":"advisor_20260301","name":"advisor","model":"b"}]}"#,
        &["b"],
    );
    check(
        r#"{"fallbacks":[{"model":"b","max_tokens":3},{"model":"c"}],"model":"a"}"#,
        &["b", "c"],
    );
    check(r#"{"model":"a","fallbacks":"default"}"#, &["default"]);
    check(r#"{"model":"a","models":["b","c","b"]}"#, &["b", "c"]);
    check(
        r#"{"model":"a","extra":{"deep":[{"mod\u0065l":"b"}]}}"#,
        &["b"],
    );
    check(r#"{"model":"a","fallback\u0073":["b"]}"#, &["b"]);
}

#[test]
fn a_value_that_cannot_be_read_hides_no_model() {
    check(r#"{"model":"a","user":1e999,"fallbacks":["b"]}"#, &["b"]);
    let deep = format!(r#"{{"user":{}{}}}"#, "[".repeat(200), "]".repeat(200));
    assert!(matches!(
        search(&deep),
        Err(RequestBodyError::TooDeep { .. })
    ));
    for value in [r#""\ud800""#, &"[".repeat(200)] {
        let body = format!(r#"{{"model":"a","user":{value},"fallbacks":["b"]}}"#);
        let refused = search(&body).unwrap_err();
        assert!(
            matches!(refused, RequestBodyError::NotJson { .. }),
            "{value}"
        );
    }
}

#[test]
fn what_is_said_names_no_model() {
    for field in CONTENT {
        check(
            &format!(r#"{{"model":"a","{field}":{{"model":"b"}}}}"#),
            &[],
        );
        let nested = format!(r#"{{"model":"a","tools":[{{"{field}":{{"model":"b"}}}}]}}"#);
        check(&nested, &[]);
    }
    // A schema for an argument called `model`.
    check(
        r#"{"model":"a","tools":[{"function":{"parameters":{"properties":{"model":{"type":"string"}}}}}]}"#,
        &[],
    );
}

#[test]
fn more_models_than_a_request_can_mean_are_refused() {
    let list = |names: usize| {
        let names: Vec<String> = (0..names).map(|name| format!("\"m{name}\"")).collect();
        format!(r#"{{"model":"a","models":[{}]}}"#, names.join(","))
    };
    assert_eq!(search(&list(16)).unwrap().names.len(), 16);
    let refused = search(&list(17)).unwrap_err();
    assert_eq!(refused, RequestBodyError::TooManyModels { limit: 16 });
}

#[test]
fn only_a_search_tool_with_a_bound_counts_searches() {
    let cases = [
        (
            r#""tools":[{"type":"web_search_20250305","max_uses":5}]"#,
            5,
        ),
        (r#""max_tool_calls":3,"tools":[{"type":"web_search"}]"#, 3),
        (r#""tools":[{"type":"web_search"}]"#, 0),
        (r#""max_tool_calls":3,"tools":[{"type":"function"}]"#, 0),
    ];
    for (fields, searches) in cases {
        let found = search(&format!(r#"{{"model":"a",{fields}}}"#)).unwrap();
        assert_eq!(found.terms.searches, searches, "{fields}");
    }
}
