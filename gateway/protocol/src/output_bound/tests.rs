use super::ApiOperation::{
    ChatCompletions, Completions, Converse, Embeddings, GenerateContent, Messages, Responses,
};
use super::*;

/// Each case has the fields of a body before and after a bound of 100 is written.
#[track_caller]
fn check(needs_max_tokens: bool, cases: &[(ApiOperation, &str, &str)]) {
    let bound = OutputBound {
        tokens: 100,
        needs_max_tokens,
    };
    for (endpoint, before, after) in cases {
        let (before, after) = (format!("{{{before}}}"), format!("{{{after}}}"));
        let write = |body: &str| bound.write(*endpoint, body.as_bytes()).unwrap();
        assert_eq!(write(&before).unwrap_or(before), after, "{endpoint:?}");
        assert_eq!(write(&after), None, "{after}");
    }
}

#[test]
fn a_bound_is_lowered_where_it_stands() {
    check(
        false,
        &[
            (
                ChatCompletions,
                r#""max_tokens":900,"x":[1,  2.50]"#,
                r#""max_tokens":100,"x":[1,  2.50]"#,
            ),
            (
                ChatCompletions,
                r#""max_tokens":900,"max_completion_tokens":50"#,
                r#""max_tokens":100,"max_completion_tokens":50"#,
            ),
            (
                ChatCompletions,
                r#""max_tokens":null,"max_completion_tokens":500"#,
                r#""max_tokens":null,"max_completion_tokens":100"#,
            ),
            (Completions, r#""max_tokens":-1"#, r#""max_tokens":100"#),
            (Messages, r#""max_tokens":101"#, r#""max_tokens":100"#),
            (Messages, r#""max_tokens": 0"#, r#""max_tokens": 0"#),
            (
                Messages,
                r#""max_tokens":900,"thinking":{"budget_tokens":899}"#,
                r#""max_tokens":100,"thinking":{"budget_tokens":99}"#,
            ),
            (
                GenerateContent,
                r#""generation_config":{"max_output_tokens":0}"#,
                r#""generation_config":{"max_output_tokens":100}"#,
            ),
        ],
    );
}

#[test]
fn an_absent_bound_is_added_in_the_endpoints_own_words() {
    check(
        false,
        &[
            (ChatCompletions, "", r#""max_completion_tokens":100"#),
            (
                ChatCompletions,
                r#""max_tokens":null"#,
                r#""max_completion_tokens":100"#,
            ),
            (Completions, "", r#""max_tokens":100"#),
            (Messages, "", r#""max_tokens":100"#),
            (
                Responses,
                r#""max_output_tokens":null"#,
                r#""max_output_tokens":100"#,
            ),
            (Converse, "", r#""inferenceConfig":{"maxTokens":100}"#),
            (
                GenerateContent,
                "",
                r#""generationConfig":{"maxOutputTokens":100}"#,
            ),
            (Embeddings, "", ""),
        ],
    );
}

#[test]
fn a_server_of_open_models_finds_no_larger_bound() {
    check(
        true,
        &[
            (
                ChatCompletions,
                r#""max_completion_tokens":5"#,
                r#""max_tokens":5"#,
            ),
            (
                ChatCompletions,
                r#""max_tokens":-1,"max_completion_tokens":5"#,
                r#""max_tokens":5"#,
            ),
            (
                ChatCompletions,
                r#""n_predict":2e3"#,
                r#""n_predict":100,"max_tokens":100"#,
            ),
            (
                Completions,
                r#""max_tokens":0,"options":{"num_predict":-2}"#,
                r#""max_tokens":100,"options":{"num_predict":100}"#,
            ),
            (
                Responses,
                r#""n\u005fpredict":"900","max_tokens":7"#,
                r#""n_predict":100,"max_tokens":7,"max_output_tokens":100"#,
            ),
        ],
    );
}

#[test]
fn a_repeated_field_is_refused() {
    let bound = OutputBound {
        tokens: 100,
        needs_max_tokens: true,
    };
    let body = br#"{"n_predict":1,"n_predict":900}"#;
    assert!(bound.write(ChatCompletions, body).is_err());
}
