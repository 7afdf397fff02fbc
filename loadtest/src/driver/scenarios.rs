//! The scenarios and their checks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::report::{Outcome, Report};
use crate::target::{ChatResponse, Target};

/// Repeated to fill a request to about 1 KiB.
pub(crate) const FILLER: &str =
    "Tell me something about the sea, in plain words and not too long. ";

pub(crate) fn request(target: &Target, text: &str, stream: bool) -> Bytes {
    let body = json!({
        "model": target.model, "stream": stream, "messages": [{"role": "user", "content": text}],
    });
    body.to_string().into()
}

/// Sends `count` requests at `rate` per second.
pub(crate) async fn unary(target: Target, rate: u64, count: u64, in_flight: usize) -> Report {
    let mut report = Report::new("unary");
    let body = request(&target, &FILLER.repeat(14), false);
    let slots = Arc::new(Semaphore::new(in_flight));
    let mut running = JoinSet::new();
    let start = Instant::now();
    for n in 0..count {
        let due = start + Duration::from_nanos(n * 1_000_000_000 / rate);
        tokio::time::sleep_until(due).await;
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else {
            break;
        };
        let (target, body) = (target.clone(), body.clone());
        running.spawn(async move {
            let answer = target.chat(body).await;
            drop(slot);
            whole(answer?).map(|first_byte| Outcome::Admitted {
                total: due.elapsed(),
                first_byte,
            })
        });
        while let Some(Ok(outcome)) = running.try_join_next() {
            report.add(outcome);
        }
    }
    finish(running, &mut report).await;
    report
}

pub(crate) async fn finish(mut running: JoinSet<Result<Outcome, String>>, report: &mut Report) {
    while let Some(joined) = running.join_next().await {
        report.add(joined.unwrap_or_else(|e| Err(format!("the driver failed: {e}"))));
    }
}

/// Checks that a response has status 200 and is JSON with text and usage.
pub(crate) fn whole(answer: ChatResponse) -> Result<Duration, String> {
    if answer.status != 200 {
        return Err(format!("status {}: {}", answer.status, text(&answer.body)));
    }
    let body: Value =
        serde_json::from_slice(&answer.body).map_err(|e| format!("the body is not JSON: {e}"))?;
    if body["choices"][0]["message"]["content"]
        .as_str()
        .is_none_or(str::is_empty)
    {
        return Err("the response has no text".into());
    }
    if body["usage"]["completion_tokens"]
        .as_u64()
        .is_none_or(|n| n == 0)
    {
        return Err("the response has no usage".into());
    }
    Ok(answer.first_byte)
}

fn text(body: &[u8]) -> String {
    String::from_utf8_lossy(&body[..body.len().min(200)]).into_owned()
}

/// Runs `streams` parallel streams for `time`.
pub(crate) async fn streaming(
    target: Target,
    streams: usize,
    time: Duration,
    tokens: u64,
    token_ms: u64,
) -> Report {
    let mut report = Report::new("streaming");
    let body = request(
        &target,
        &format!("[[mock tokens={tokens} token_ms={token_ms}]]"),
        true,
    );
    let end = Instant::now() + time;
    let mut running = JoinSet::new();
    for _ in 0..streams {
        let (target, body) = (target.clone(), body.clone());
        running.spawn(async move {
            let mut outcomes = Vec::new();
            while Instant::now() < end {
                let start = Instant::now();
                let outcome = target
                    .chat(body.clone())
                    .await
                    .and_then(|answer| complete(&answer, tokens));
                let failed = outcome.is_err();
                outcomes.push(outcome.map(|first_byte| Outcome::Admitted {
                    total: start.elapsed(),
                    first_byte,
                }));
                if failed {
                    // Do not flood a target that is down.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
            outcomes
        });
    }
    while let Some(joined) = running.join_next().await {
        match joined {
            Ok(outcomes) => outcomes.into_iter().for_each(|outcome| report.add(outcome)),
            Err(e) => report.broke(format!("the driver failed: {e}")),
        }
    }
    report
}

/// Checks that a stream has status 200, is SSE, contains every token and no unrequested usage
/// chunk, and ends with `[DONE]`.
pub(crate) fn complete(answer: &ChatResponse, tokens: u64) -> Result<Duration, String> {
    if answer.status != 200 {
        return Err(format!("status {}: {}", answer.status, text(&answer.body)));
    }
    let kind = answer
        .headers
        .get("content-type")
        .and_then(|v| v.to_str().ok())
        .unwrap_or_default();
    if !kind.starts_with("text/event-stream") {
        return Err(format!("content-type '{kind}' is not an event stream"));
    }
    let body = String::from_utf8_lossy(&answer.body);
    let data: Vec<&str> = body
        .lines()
        .filter_map(|line| line.strip_prefix("data: "))
        .collect();
    if data.last() != Some(&"[DONE]") {
        return Err(format!(
            "the stream ends in {:?}, not in [DONE]",
            data.last()
        ));
    }
    let mut pieces = 0;
    for line in &data[..data.len() - 1] {
        let chunk: Value =
            serde_json::from_str(line).map_err(|e| format!("event is not JSON: {e}"))?;
        if chunk["choices"].as_array().is_none_or(Vec::is_empty) {
            return Err("the stream has a usage chunk without `include_usage`".into());
        }
        let content = chunk["choices"][0]["delta"]["content"].as_str();
        pieces += u64::from(content.is_some_and(|text| !text.is_empty()));
    }
    if pieces != tokens {
        return Err(format!("received {pieces} of {tokens} tokens"));
    }
    Ok(answer.first_byte)
}

/// Checks that a refusal has `retry-after` and an error message.
pub(crate) fn refused(answer: &ChatResponse) -> Result<Outcome, String> {
    let status = answer.status;
    let after = answer
        .headers
        .get("retry-after")
        .and_then(|v| v.to_str().ok());
    if after
        .and_then(|text| text.parse::<u64>().ok())
        .is_none_or(|seconds| seconds == 0)
    {
        return Err(format!("{status} with invalid retry-after {after:?}"));
    }
    let body: Value = serde_json::from_slice(&answer.body)
        .map_err(|e| format!("{status} without a JSON body: {e}"))?;
    if body["error"]["message"].as_str().is_none_or(str::is_empty) {
        return Err(format!("{status} without error.message"));
    }
    Ok(Outcome::Refused)
}
