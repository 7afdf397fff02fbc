//! The binary `load-driver`: the load of benchmarks, at rates that k6 cannot send from one core.
//!
//! Duration and number of requests are bounded. The exit code is 1 if a check fails. With a fixed
//! rate, latency is measured from the time at which a request was due, so the delays of a stalled
//! server count in full.

mod overload;
mod report;
mod scenarios;
mod target;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use report::Report;
use target::Target;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Maximum duration of a run.
const MAX_SECONDS: u64 = 600;
/// Maximum number of requests in a run.
const MAX_REQUESTS: u64 = 5_000_000;

#[derive(Debug, Parser)]
#[command(name = "load-driver", version)]
struct Command {
    #[command(subcommand)]
    scenario: Scenario,
}

#[derive(Debug, Args)]
struct TargetArgs {
    /// Base URL without `/v1`.
    #[arg(long, default_value = "http://127.0.0.1:8080")]
    target: String,
    /// Virtual key; empty sends none.
    #[arg(long, default_value = "")]
    key: String,
    #[arg(long, default_value = "gpt-4o-mini")]
    model: String,
}

#[derive(Debug, Args)]
struct OverloadArgs {
    /// Requests per second.
    #[arg(long, default_value_t = 1_000)]
    rate: u64,
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Maximum number of parallel requests; further ones are not sent.
    #[arg(long, default_value_t = 4_000)]
    in_flight: usize,
    /// Seconds after which a client gives up.
    #[arg(long, default_value_t = 5)]
    timeout: u64,
    /// Request streams of so many tokens, 5 ms apart.
    #[arg(long)]
    stream_tokens: Option<u64>,
}

impl OverloadArgs {
    fn offered(&self) -> overload::OfferedLoad {
        let requests = self.rate.saturating_mul(self.seconds.clamp(1, MAX_SECONDS));
        overload::OfferedLoad {
            rate: self.rate.max(1),
            requests: requests.min(MAX_REQUESTS),
            in_flight: self.in_flight.max(1),
            timeout: Duration::from_secs(self.timeout.clamp(1, MAX_SECONDS)),
            stream_tokens: self.stream_tokens,
        }
    }
}

#[derive(Debug, Subcommand)]
enum Scenario {
    /// Send requests at a fixed rate; each response must be complete and report usage.
    Unary {
        #[command(flatten)]
        at: TargetArgs,
        /// Requests per second.
        #[arg(long, default_value_t = 200)]
        rate: u64,
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        /// Maximum number of parallel requests.
        #[arg(long, default_value_t = 64)]
        in_flight: usize,
    },
    /// Run parallel streams; each must be complete and end with `[DONE]`.
    Streaming {
        #[command(flatten)]
        at: TargetArgs,
        #[arg(long, default_value_t = 50)]
        streams: usize,
        #[arg(long, default_value_t = 10)]
        seconds: u64,
        /// Output tokens per stream.
        #[arg(long, default_value_t = 20)]
        tokens: u64,
        /// Milliseconds between two output tokens.
        #[arg(long, default_value_t = 5)]
        token_ms: u64,
    },
    /// Send requests at a fixed rate, also above capacity; each refusal needs 503 and `retry-after`.
    Overload {
        #[command(flatten)]
        at: TargetArgs,
        #[command(flatten)]
        load: OverloadArgs,
    },
}

fn main() -> anyhow::Result<ExitCode> {
    let command = Command::parse();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let report = runtime.block_on(run(command.scenario))?;
    report.print(&mut std::io::stdout())?;
    Ok(if report.kept() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

async fn run(scenario: Scenario) -> anyhow::Result<Report> {
    let target = |at: &TargetArgs| Target::new(&at.target, &at.key, &at.model);
    let time = |seconds: u64| Duration::from_secs(seconds.clamp(1, MAX_SECONDS));
    match scenario {
        Scenario::Unary {
            at,
            rate,
            seconds,
            in_flight,
        } => {
            let count = (rate * seconds.clamp(1, MAX_SECONDS)).min(MAX_REQUESTS);
            Ok(scenarios::unary(target(&at)?, rate.max(1), count, in_flight.max(1)).await)
        }
        Scenario::Streaming {
            at,
            streams,
            seconds,
            tokens,
            token_ms,
        } => Ok(scenarios::streaming(
            target(&at)?,
            streams.max(1),
            time(seconds),
            tokens,
            token_ms,
        )
        .await),
        Scenario::Overload { at, load } => Ok(overload::run(target(&at)?, load.offered()).await),
    }
}
