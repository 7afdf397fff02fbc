//! Converts OpenAI-style usage objects into Tyr's disjoint buckets.
//!
//! No token is in two buckets, and the buckets add up to the total that the provider reported.
//! Absent, null and malformed numbers are not counted, and an object without a single known number
//! is no usage at all.

use policy::Usage;

use crate::json_view::{self as view, number, take};
use crate::usage_accumulator::MissingCounts;

/// What OpenAI-style usage objects may say, under either set of names.
#[derive(Default)]
struct OpenAiUsage {
    input: Option<u64>,
    cached: Option<u64>,
    cache_written: u64,
    cache_written_long: u64,
    cache_hits: u64,
    /// Reads and writes of the cache under Anthropic's names, as Databricks and Snowflake have them.
    top_level_cache: (u64, u64),
    audio_input: u64,
    cached_audio: u64,
    image_input: u64,
    cached_images: u64,
    video_input: u64,
    output: Option<u64>,
    reasoning: u64,
    audio_output: u64,
    image_output: u64,
    total: Option<u64>,
    searches: u64,
    /// Only Perplexity reports a number of queries or the size of the search context.
    is_perplexity: bool,
    citations: u64,
    /// Perplexity counts these in no other number. Other servers include them in the output.
    top_level_reasoning: u64,
}

/// Counts the fees of xAI's searches. At X, a post costs as much as a search, and a profile twice that.
fn xai_searches(details: &[u8]) -> u64 {
    let count = |name: &[u8]| view::field(details, name).and_then(view::count);
    let at_x = match (count(b"x_posts_fetched"), count(b"x_users_fetched")) {
        (None, None) => count(b"x_search_calls").unwrap_or(0),
        (posts, profiles) => profiles
            .unwrap_or(0)
            .saturating_mul(2)
            .saturating_add(posts.unwrap_or(0)),
    };
    at_x.saturating_add(count(b"web_search_calls").unwrap_or(0))
}

impl OpenAiUsage {
    fn read(usage: &[u8]) -> Self {
        let mut read = Self::default();
        for (name, value) in view::fields(usage) {
            match name {
                b"prompt_tokens" | b"input_tokens" => read.input = view::count(value),
                b"completion_tokens" | b"output_tokens" => read.output = view::count(value),
                b"total_tokens" => read.total = view::count(value),
                // The spellings of DeepSeek, Moonshot and Mistral for cached tokens.
                b"prompt_cache_hit_tokens" | b"cached_tokens" | b"num_cached_tokens" => {
                    read.cache_hits = number(value)
                }
                b"cache_read_input_tokens" => read.top_level_cache.0 = number(value),
                b"cache_creation_input_tokens" => read.top_level_cache.1 = number(value),
                b"prompt_tokens_details" | b"input_tokens_details" | b"input_token_details" => {
                    read.prompt_details(value);
                }
                b"completion_tokens_details"
                | b"output_tokens_details"
                | b"output_token_details" => {
                    read.answer_details(value);
                }
                // Searches of Perplexity and xAI.
                b"num_search_queries" => {
                    read.searches = number(value);
                    read.is_perplexity = true;
                }
                b"search_context_size" => read.is_perplexity |= view::is_set(value),
                b"citation_tokens" => read.citations = number(value),
                b"reasoning_tokens" => read.top_level_reasoning = number(value),
                b"server_side_tool_usage_details" => read.searches = xai_searches(value),
                // Perplexity's Responses API.
                b"tool_calls_details" => {
                    let search = view::fields(value)
                        .find(|(name, _)| matches!(*name, b"search_web" | b"web_search"));
                    let calls = search.and_then(|(_, it)| view::field(it, b"invocation"));
                    read.searches = calls.map_or(read.searches, number);
                }
                // OpenRouter.
                b"server_tool_use_details" | b"server_tool_use" => {
                    let calls = view::field(value, b"web_search_requests");
                    read.searches = calls.map_or(read.searches, number);
                }
                _ => {}
            }
        }
        read.apply_top_level_cache();
        read
    }

    /// Some servers include these counts in those of the prompt. Others do not, like Anthropic.
    fn apply_top_level_cache(&mut self) {
        let (reads, writes) = self.top_level_cache;
        let both = reads.saturating_add(writes);
        if reads > 0 {
            self.cached = self.cached.max(Some(reads));
        }
        self.cache_written = self.cache_written.max(writes);
        if let Some(input) = &mut self.input {
            let with_cache = input.saturating_add(both);
            let all = with_cache.saturating_add(self.output.unwrap_or(0));
            if both > *input || self.total == Some(all) {
                *input = with_cache;
            }
        }
    }

    /// Tokens of the prompt, even if they follow only from the total.
    fn prompt(&self) -> Option<u64> {
        self.input.or_else(|| self.total?.checked_sub(self.output?))
    }

    /// The same for the response.
    fn answer(&self) -> Option<u64> {
        self.output.or_else(|| self.total?.checked_sub(self.input?))
    }

    fn prompt_details(&mut self, details: &[u8]) {
        for (name, value) in view::fields(details) {
            match name {
                // The second name is Perplexity's.
                b"cached_tokens" | b"cache_read_input_tokens" => {
                    self.cached = self.cached.max(view::count(value))
                }
                // Realtime sessions say which of the other counts have cached tokens.
                b"cached_tokens_details" => {
                    let cached = |name: &[u8]| view::field(value, name).map_or(0, number);
                    self.cached_audio = cached(b"audio_tokens");
                    self.cached_images = cached(b"image_tokens");
                }
                // The second name is Alibaba's, the third LiteLLM's.
                b"cache_write_tokens"
                | b"cache_creation_input_tokens"
                | b"cache_creation_tokens" => {
                    self.cache_written = self.cache_written.max(number(value));
                }
                b"cache_write_tokens_details" => {
                    self.cache_written_long =
                        view::field(value, b"ttl_12h_tokens").map_or(0, number);
                }
                b"cache_creation_token_details" => {
                    self.cache_written_long =
                        view::field(value, b"ephemeral_1h_input_tokens").map_or(0, number);
                }
                b"audio_tokens" => self.audio_input = number(value),
                b"image_tokens" => self.image_input = number(value),
                b"video_tokens" => self.video_input = number(value),
                _ => {}
            }
        }
    }

    fn answer_details(&mut self, details: &[u8]) {
        for (name, value) in view::fields(details) {
            match name {
                b"reasoning_tokens" => self.reasoning = number(value),
                b"audio_tokens" => self.audio_output = number(value),
                b"image_tokens" => self.image_output = number(value),
                _ => {}
            }
        }
    }
}

/// Usage of chat, completions and responses.
pub(crate) fn openai(usage: &[u8]) -> Option<Usage> {
    let read = OpenAiUsage::read(usage);
    if read.input.is_none() && read.output.is_none() {
        return None;
    }
    let (prompt, output) = (read.prompt().unwrap_or(0), read.answer().unwrap_or(0));
    // Some providers leave reasoning out of the completion tokens, but include
    // it in the total.
    let beside = match (read.input, read.output, read.total) {
        (Some(_), Some(_), Some(total)) => total.saturating_sub(prompt.saturating_add(output)),
        _ => 0,
    };
    let (citations, beside, searches) = if read.is_perplexity {
        // Each request has the fee of a search.
        (
            read.citations,
            beside.max(read.top_level_reasoning),
            read.searches.max(1),
        )
    } else {
        (0, beside, read.searches)
    };
    let mut input = prompt.saturating_add(citations);
    let mut cache_read = take(&mut input, read.cached.unwrap_or(read.cache_hits));
    let image_cache_read = take(&mut cache_read, read.cached_images);
    let mut cache_write = take(&mut input, read.cache_written);
    let cache_write_1h = take(&mut cache_write, read.cache_written_long);
    let audio_input = read.audio_input.saturating_sub(read.cached_audio);
    let audio_input = take(&mut input, audio_input);
    let image_input = read.image_input.saturating_sub(read.cached_images);
    let image_input = take(&mut input, image_input);
    let video_input = take(&mut input, read.video_input);
    let mut output = output.saturating_add(beside);
    let reasoning = take(&mut output, read.reasoning.max(beside));
    Some(Usage {
        input,
        cache_read,
        cache_write,
        cache_write_1h,
        audio_input,
        image_input,
        image_cache_read,
        video_input,
        reasoning,
        audio_output: take(&mut output, read.audio_output),
        image_output: take(&mut output, read.image_output),
        output,
        web_search: searches,
        ..Usage::default()
    })
}

/// Returns the counts that a usage object of chat, completions or responses lacks.
pub(crate) fn missing_counts(usage: &[u8]) -> MissingCounts {
    let read = OpenAiUsage::read(usage);
    MissingCounts {
        prompt: read.prompt().is_none(),
        answer: read.answer().is_none(),
    }
}

/// Usage of embeddings: input only; some providers report just a total. No input has
/// zero tokens, so that number means that the server does not count.
pub(crate) fn embeddings(usage: &[u8]) -> Option<Usage> {
    let read = OpenAiUsage::read(usage);
    let mut input = [read.input, read.total]
        .into_iter()
        .flatten()
        .find(|count| *count > 0)?;
    Some(Usage {
        cache_read: take(&mut input, read.cached.unwrap_or(0)),
        audio_input: take(&mut input, read.audio_input),
        image_input: take(&mut input, read.image_input),
        video_input: take(&mut input, read.video_input),
        input,
        ..Usage::default()
    })
}

/// Usage of OpenAI's hosted image tool (`tool_usage.image_gen`), which another
/// model serves. Tokens that are in no part of the breakdown are images.
pub(crate) fn image_tool(usage: &[u8]) -> Usage {
    let mut all = [0; 2];
    let mut text = [0; 2];
    let (mut cached, mut cached_images) = (0, None);
    for (name, value) in view::fields(usage) {
        match name {
            b"input_tokens" => all[0] = number(value),
            b"output_tokens" => all[1] = number(value),
            b"cached_tokens" => cached = number(value),
            b"cached_tokens_details" => {
                cached_images = view::field(value, b"cached_image_tokens").map(number);
            }
            b"input_tokens_details" => text[0] = text_tokens(value),
            b"output_tokens_details" => text[1] = text_tokens(value),
            _ => {}
        }
    }
    let [mut image_input, mut image_output] = all;
    let mut input = take(&mut image_input, text[0]);
    let output = take(&mut image_output, text[1]);
    let image_cache_read = take(&mut image_input, cached_images.unwrap_or(0));
    let cache_read = take(&mut input, cached.saturating_sub(image_cache_read));
    Usage {
        input,
        cache_read,
        image_input,
        image_cache_read,
        output,
        image_output,
        ..Usage::default()
    }
}

fn text_tokens(details: &[u8]) -> u64 {
    view::field(details, b"text_tokens").map_or(0, number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_at_x_counts_by_what_it_fetches() {
        for (fetched, searches) in [
            ("", 3),
            (r#","x_posts_fetched":44,"x_users_fetched":3"#, 51),
        ] {
            let details = format!(r#"{{"web_search_calls":1,"x_search_calls":2{fetched}}}"#);
            let usage = format!(r#"{{"server_side_tool_usage_details":{details}}}"#);
            assert_eq!(OpenAiUsage::read(usage.as_bytes()).searches, searches);
        }
    }
}
