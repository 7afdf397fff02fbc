//! The result of a run: counts, latencies and failed checks.

use std::io::Write;
use std::time::Duration;

const EXAMPLES: usize = 5;

/// Collects results during a run and is printed at its end.
#[derive(Debug)]
pub(crate) struct Report {
    scenario: &'static str,
    requests: u64,
    admitted: u64,
    refused: u64,
    unanswered: u64,
    broken: u64,
    examples: Vec<String>,
    /// Microseconds.
    total: Vec<u32>,
    first_byte: Vec<u32>,
    /// Complete responses per second, if the scenario measures that.
    pub(crate) goodput: Option<f64>,
}

impl Report {
    pub(crate) fn new(scenario: &'static str) -> Self {
        Self {
            scenario,
            requests: 0,
            admitted: 0,
            refused: 0,
            unanswered: 0,
            broken: 0,
            examples: Vec::new(),
            total: Vec::new(),
            first_byte: Vec::new(),
            goodput: None,
        }
    }

    /// Adds one request. `Err` contains the failed check.
    pub(crate) fn add(&mut self, outcome: Result<Outcome, String>) {
        self.requests += 1;
        match outcome {
            Ok(Outcome::Admitted { total, first_byte }) => {
                self.admitted += 1;
                self.total.push(micros(total));
                self.first_byte.push(micros(first_byte));
            }
            Ok(Outcome::Refused) => self.refused += 1,
            Ok(Outcome::Unanswered) => self.unanswered += 1,
            Err(promise) => self.broke(promise),
        }
    }

    /// Adds a failed check of the whole run.
    pub(crate) fn broke(&mut self, promise: String) {
        self.broken += 1;
        if self.examples.len() < EXAMPLES {
            self.examples.push(promise);
        }
    }

    /// Returns true if there were requests and no check failed.
    pub(crate) fn kept(&self) -> bool {
        self.broken == 0 && self.requests > 0
    }

    pub(crate) fn print(&self, out: &mut impl Write) -> std::io::Result<()> {
        writeln!(
            out,
            "{}: {} requests, {} answered, {} refused, {} failed",
            self.scenario, self.requests, self.admitted, self.refused, self.broken
        )?;
        if self.unanswered > 0 {
            writeln!(out, "  {} timed out or were not sent", self.unanswered)?;
        }
        if let Some(goodput) = self.goodput {
            writeln!(out, "  goodput: {goodput:.1} per second")?;
        }
        for example in &self.examples {
            writeln!(out, "  failed: {example}")?;
        }
        for (name, samples) in [("total", &self.total), ("first byte", &self.first_byte)] {
            let mut sorted = samples.clone();
            sorted.sort_unstable();
            if let (Some(last), false) = (sorted.last(), sorted.is_empty()) {
                let at = |share: f64| millis(quantile(&sorted, share));
                writeln!(
                    out,
                    "  {name} ms: p50 {:.3}  p99 {:.3}  p99.9 {:.3}  max {:.3}",
                    at(0.5),
                    at(0.99),
                    at(0.999),
                    millis(*last)
                )?;
            }
        }
        Ok(())
    }
}

/// The result of a request that passed its checks.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome {
    Admitted {
        total: Duration,
        first_byte: Duration,
    },
    Refused,
    /// It timed out or was not sent, in a scenario that allows that.
    Unanswered,
}

fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

fn millis(micros: u32) -> f64 {
    f64::from(micros) / 1000.0
}

/// Returns a quantile by the nearest-rank method.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss
)]
fn quantile(sorted: &[u32], share: f64) -> u32 {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted[rank.clamp(1, sorted.len()) - 1]
}
