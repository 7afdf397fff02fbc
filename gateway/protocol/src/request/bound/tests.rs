use super::min_output_tokens;
use crate::ApiOperation;

#[test]
fn providers_have_a_smallest_bound() {
    use ApiOperation::{ChatCompletions, Messages, Responses};
    let adaptive = r#"{"thinking":{"type":"adaptive"}}"#;
    let thinking = r#"{"model":"m","thinking":{"type":"enabled","budget_tokens":1024}}"#;
    for (endpoint, body, bound, least) in [
        (Responses, "{}", Some(1_000), 16),
        (ChatCompletions, "{}", None, 1),
        (ChatCompletions, thinking, Some(4_096), 1_025),
        (ChatCompletions, r#"{"thinking_budget":500}"#, None, 501),
        (Messages, adaptive, None, 1),
        (Messages, thinking, Some(4_096), 1_025),
        (Messages, thinking, Some(1_000), 1),
    ] {
        let found = min_output_tokens(endpoint, body.as_bytes(), bound);
        assert_eq!(found, least, "{endpoint:?} {body}");
    }
}
