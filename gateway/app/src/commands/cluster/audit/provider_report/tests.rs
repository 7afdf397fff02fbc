//! Reports as the providers return them.

use policy::Timestamp;
use serde_json::json;

use super::*;

/// 2024-11-03T12:00:00Z
const NOW: Timestamp = Timestamp(1_730_635_200_000);

fn days(text: &str) -> Vec<(String, String, [u64; 3])> {
    let report = ProviderReport::parse(text).unwrap_or_else(|error| panic!("{error}: {text}"));
    let mut rows = Vec::new();
    for (day, models) in report.whole_days(NOW) {
        for (model, tokens) in models {
            let tokens = [tokens.input, tokens.cached, tokens.output];
            rows.push((day.clone(), model.clone(), tokens));
        }
    }
    rows
}

fn row(day: &str, model: &str, tokens: [u64; 3]) -> (String, String, [u64; 3]) {
    (day.to_owned(), model.to_owned(), tokens)
}

/// A page of two days; the second one is not over.
fn openai(model: Option<&str>) -> String {
    let bucket = |start: u64, input: u64| {
        json!({
            "object": "bucket", "start_time": start, "end_time": start + 86_400,
            "results": [{
                "object": "organization.usage.completions.result", "input_tokens": input,
                "output_tokens": 500, "input_cached_tokens": 800, "num_model_requests": 5,
                "project_id": null, "model": model, "batch": null,
            }],
        })
    };
    let buckets = [bucket(1_730_505_600, 1_000), bucket(1_730_592_000, 1)];
    json!({"object": "page", "data": buckets, "has_more": false, "next_page": null}).to_string()
}

#[test]
fn openai_reports() {
    let expected = [row("2024-11-02", "gpt-5", [1_000, 800, 500])];
    let page = openai(Some("gpt-5"));
    assert_eq!(days(&page), expected);
    assert_eq!(days(&format!("[{page}]")), expected);
    let twice = [row("2024-11-02", "gpt-5", [2_000, 1_600, 1_000])];
    assert_eq!(days(&format!("\u{feff}{page}\r\n{page}")), twice);
    let csv = "start_time,end_time,start_time_iso,model,input_tokens,output_tokens,input_cached_tokens\r\n\
        1730505600,1730592000,x,\"gpt-5\",1000,500,800\r\n\
        1730592000,1730678400,x,gpt-5,1,1,0\r\n";
    assert_eq!(days(csv), expected);
    assert_eq!(days(&csv.replace(',', ";")), expected);
}

#[test]
fn anthropic_reports() {
    let expected = [row("2024-11-02", "claude-5", [100 + 30 + 4 + 5, 30, 7])];
    let page = json!({
        "data": [{
            "starting_at": "2024-11-02T00:00:00Z", "ending_at": "2024-11-03T00:00:00Z",
            "results": [{
                "uncached_input_tokens": 100, "cache_read_input_tokens": 30, "output_tokens": 7,
                "cache_creation":
                    {"ephemeral_1h_input_tokens": 4, "ephemeral_5m_input_tokens": 5},
                "model": "claude-5", "server_tool_use": {"web_search_requests": 0},
            }],
        }],
        "has_more": false, "next_page": null,
    });
    assert_eq!(days(&page.to_string()), expected);
    let csv = "usage_date_utc,model_version,api_key,usage_input_tokens_no_cache,\
        usage_input_tokens_cache_write_5m,usage_input_tokens_cache_write_1h,\
        usage_input_tokens_cache_read,usage_output_tokens\n\
        2024-11-02,claude-5,\"a \"\"key\"\", b\",100,5,4,30,7\n";
    assert_eq!(days(csv), expected);
}

#[test]
fn a_day_with_a_part_of_its_hours_is_not_compared() {
    let hours = openai(Some("gpt-5")).replace("1730505600", "1730509200");
    assert_eq!(days(&hours), []);
    let report = ProviderReport::parse(&hours).unwrap();
    assert_eq!(report.part_days(NOW), 2);
}

#[test]
fn other_files_are_refused() {
    let costs = openai(Some("gpt-5")).replace("usage.completions", "costs");
    for (text, expected) in [
        ("", "not a usage report that Tyr knows"),
        ("a,b\n1,2", "not a usage report that Tyr knows"),
        ("{\"data\": [{}]}", "not a usage report that Tyr knows"),
        (&*costs, "not a usage report that Tyr knows"),
        ("{\"data\": ", "not valid JSON"),
        (&*openai(None), "the report is not grouped by model"),
        (
            "start_time,model,input_tokens,output_tokens\n1730505600,m,many,1",
            "line 2, at \"many\": input_tokens is missing or not valid",
        ),
    ] {
        let error = ProviderReport::parse(text).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}: {text}");
    }
}
