use super::min_output_tokens;
use crate::ApiOperation;

#[test]
fn providers_have_a_smallest_bound() {
    use ApiOperation::{ChatCompletions, Messages, Responses};
    for (endpoint, budget, bound, least) in [
        (Responses, 0, Some(1_000), 16),
        (ChatCompletions, 0, None, 1),
        (ChatCompletions, 1_024, Some(4_096), 1_025),
        (ChatCompletions, 500, None, 501),
        (Messages, 0, None, 1),
        (Messages, 1_024, Some(4_096), 1_025),
        (Messages, 1_024, Some(1_000), 1),
    ] {
        let found = min_output_tokens(endpoint, budget, bound);
        assert_eq!(found, least, "{endpoint:?} {budget}");
    }
}
