//! The scenario `overload`: requests at a fixed rate, whatever the target can serve.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::report::{Outcome, Report};
use crate::scenarios::{self, FILLER};
use crate::target::{ChatResponse, Target};

/// The load that is offered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OfferedLoad {
    /// Requests per second.
    pub(crate) rate: u64,
    pub(crate) requests: u64,
    /// A request that is due while so many are running is not sent.
    pub(crate) in_flight: usize,
    /// After this time a client closes its connection.
    pub(crate) timeout: Duration,
    /// Output tokens of a stream; `None`: unary requests.
    pub(crate) stream_tokens: Option<u64>,
}

/// Sends each request when it is due. It may be answered, refused with 503, or time out.
///
/// Goodput counts the responses that end in the last two thirds of the load. Before, queues still
/// fill; afterwards they drain without new requests.
pub(crate) async fn run(target: Target, load: OfferedLoad) -> Report {
    let mut report = Report::new("overload");
    let mut text = FILLER.repeat(14);
    if let Some(tokens) = load.stream_tokens {
        text.push_str(&format!("[[mock tokens={tokens} token_ms=5]]"));
    }
    let body = scenarios::request(&target, &text, load.stream_tokens.is_some());
    let mut running = JoinSet::new();
    let start = Instant::now();
    let due = |n: u64| start + Duration::from_nanos(n * 1_000_000_000 / load.rate);
    let (from, to) = (due(load.requests / 3), due(load.requests));
    let steady = Arc::new(AtomicU32::new(0));
    for due in (0..load.requests).map(due) {
        tokio::time::sleep_until(due).await;
        while let Some(Ok(outcome)) = running.try_join_next() {
            report.add(outcome);
        }
        if running.len() >= load.in_flight {
            report.add(Ok(Outcome::Unanswered));
            continue;
        }
        let (target, body, steady) = (target.clone(), body.clone(), Arc::clone(&steady));
        running.spawn(async move {
            let chat = tokio::time::timeout_at(due + load.timeout, target.chat(body));
            let Ok(answer) = chat.await else {
                return Ok(Outcome::Unanswered);
            };
            let outcome = check(answer?, due, load.stream_tokens)?;
            if matches!(outcome, Outcome::Admitted { .. }) && (from..to).contains(&Instant::now()) {
                steady.fetch_add(1, Ordering::Relaxed);
            }
            Ok(outcome)
        });
    }
    scenarios::finish(running, &mut report).await;
    report.goodput = Some(f64::from(steady.load(Ordering::Relaxed)) / (to - from).as_secs_f64());
    report
}

fn check(answer: ChatResponse, due: Instant, tokens: Option<u64>) -> Result<Outcome, String> {
    if answer.status == 503 {
        return scenarios::refused(&answer);
    }
    let total = due.elapsed();
    let first_byte = match tokens {
        Some(tokens) => scenarios::complete(&answer, tokens)?,
        None => scenarios::whole(answer)?,
    };
    Ok(Outcome::Admitted { total, first_byte })
}
