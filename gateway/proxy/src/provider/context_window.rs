//! Decides whether a prompt fits a model's context window.
//!
//! A prompt's size says too little: English has five bytes a token, Russian nine, and a log file two. A token
//! has at least one byte, so a prompt with fewer bytes than the window has tokens fits. Any other is counted
//! with the tokenizer `o200k`. Of a long text, only evenly spread samples are counted, which bounds the cost.

use bytes::Bytes;
use gateway_protocol::ApiOperation;
use gateway_protocol::request::{PromptText, RequestFacts};
use policy::Model;

use crate::state::offload::Offload;

/// The bytes of one sample. The tokenizer's time grows with the square of a word's length, so even a short
/// text is counted in such pieces.
const SAMPLE_BYTES: usize = 256;

/// The samples of the first count, which decides unless it is within a third of the window.
const ROUGH_SAMPLES: usize = 32;
const EXACT_SAMPLES: usize = 512;

static TOKENIZERS: Offload = Offload::new();

/// Returns the model's context window, if requests to this endpoint are checked against it.
pub(crate) fn checked(model: &Model, endpoint: ApiOperation) -> Option<u64> {
    let is_checked = model.checks_prompt_length && endpoint != ApiOperation::Embeddings;
    model.max_input_tokens.filter(|_| is_checked)
}

/// Returns the tokens of a request's prompt if they exceed `window`.
pub(crate) async fn excess(body: &Bytes, facts: &RequestFacts, window: u64) -> Option<u64> {
    if facts.prompt_bytes <= window {
        return None;
    }
    let (body, index, has_media) = (body.clone(), facts.index.clone(), facts.has_media);
    let counting = TOKENIZERS.run(move || {
        let prompt = PromptText::new(index.root(&body)?, has_media);
        Some(count_near(&prompt, window))
    });
    // Boxed, so that the futures of other requests stay small.
    Box::pin(counting).await.filter(|tokens| *tokens > window)
}

/// Counts the tokens of a prompt exactly enough to compare them with `window`.
fn count_near(prompt: &PromptText, window: u64) -> u64 {
    let rough = prompt.other_tokens + count(&prompt.text, ROUGH_SAMPLES);
    if rough.abs_diff(window) > window / 3 {
        return rough;
    }
    prompt.other_tokens + count(&prompt.text, EXACT_SAMPLES)
}

/// Counts the tokens of `text` from at most this many samples.
fn count(text: &str, samples: usize) -> u64 {
    let tokenizer = tiktoken_rs::o200k_base_singleton();
    let stride = text.len().div_ceil(samples).max(SAMPLE_BYTES);
    let (mut tokens, mut bytes) = (0, 0);
    for (number, start) in (0..text.len()).step_by(stride).enumerate() {
        // A varying offset keeps the samples from meeting the same part of each repeated record.
        let start = start + number * 7_919 % (stride - SAMPLE_BYTES + 1);
        let sample = &text[word_start(text, start)..word_start(text, start + SAMPLE_BYTES)];
        tokens += tokenizer.count_ordinary(sample) as u64;
        bytes += sample.len() as u64;
    }
    (tokens * text.len() as u64).div_ceil(bytes.max(1))
}

/// Moves a position back to a nearby space, because a word that is split has more tokens.
fn word_start(text: &str, position: usize) -> usize {
    let position = text.floor_char_boundary(position);
    let nearby = text.floor_char_boundary(position.saturating_sub(32));
    let space = text[nearby..position]
        .rfind(' ')
        .filter(|_| position < text.len());
    space.map_or(position, |space| nearby + space)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_count_any_kind_of_text_within_a_twentieth() {
        let log = |line: usize| {
            format!(
                "2027-01-09T01:{:02}:07Z id={:x} 200\n",
                line % 60,
                line * 2_654_435_761
            )
        };
        let prose = "The parties agree to this. ".repeat(9_000);
        let logs: String = (0..6_000).map(log).collect();
        for text in [
            "Стороны договорились о следующем порядке исполнения обязательств. ".repeat(110),
            "双方同意按照以下程序履行本合同项下的义务。".repeat(5_000),
            prose.clone() + &logs,
            prose,
            logs,
        ] {
            let exact = tiktoken_rs::o200k_base_singleton().count_ordinary(&text) as u64;
            let prompt = PromptText {
                text,
                other_tokens: 0,
            };
            let counted = count_near(&prompt, exact);
            assert!(
                counted.abs_diff(exact) <= exact / 20,
                "{counted} of {exact}"
            );
        }
        assert_eq!(count("", ROUGH_SAMPLES), 0);
    }
}
