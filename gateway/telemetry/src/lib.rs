//! Log lines and metrics of the process.
//!
//! - Logging never blocks a request. If the reader of standard output stalls,
//!   lines are dropped and counted.
//! - Other crates that log heads and bodies below `info` are capped at `info`, so
//!   no log level shows a credential.
//! - Label values of metrics come from the configuration only.
//!
//! [`init`] sets the process-wide subscriber and the bridge of `log` records.

mod avoided;
mod bridge;
pub mod budgets;
mod cluster;
mod content;
mod credentials;
mod factory;
mod governance;
mod json_lines;
mod lines;
#[cfg(test)]
mod log_tests;
mod mcp;
pub mod metrics;
pub mod otlp;
mod panics;
mod prices;
pub mod process;
pub mod readiness;
pub mod series;
mod shares;
mod sites;
pub mod tags;
mod teams;
#[cfg(test)]
mod tests;
pub mod tool_audit;
pub mod tool_redaction;

pub use content::ContentMetrics;
pub use gateway_content::secret_detector;
pub use governance::GovernanceMetrics;
use json_lines::JsonLines;
pub use lines::LogGuard;
pub(crate) use lines::dropped_lines;
pub use mcp::McpServerSample;
pub use metrics::Metrics;
pub use panics::count_panics;
pub use prices::PriceListMetrics;
pub use series::{FinishedRequest, ModelSeries};
pub use teams::{TeamMetrics, TeamSeries};
use tracing::Subscriber;
use tracing_subscriber::filter::{FilterExt, FilterFn, LevelFilter};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::{EnvFilter, Registry, fmt};

pub use self::cluster::state_word;

/// The level when neither a filter nor `RUST_LOG` is given.
pub(crate) const DEFAULT_FILTER: &str = "info";

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line, with the fields at its top level.
    Json,
    /// Plain text for a terminal.
    Text,
}

impl LogFormat {
    /// Text for a terminal, else JSON.
    pub fn of_stdout() -> Self {
        if std::io::IsTerminal::is_terminal(&std::io::stdout()) {
            LogFormat::Text
        } else {
            LogFormat::Json
        }
    }
}

/// Why logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum InitError {
    /// The filter is not in the syntax of `RUST_LOG`.
    #[error("invalid log filter '{filter}'; correct `RUST_LOG`")]
    Filter {
        /// The filter text as it was given.
        filter: String,
        /// The error of the filter's parser.
        #[source]
        source: tracing_subscriber::filter::ParseError,
    },
    /// Another subscriber or logger is installed already.
    #[error("logging is already set up in this process")]
    AlreadySet,
    /// The thread that writes lines could not be started.
    #[error("cannot start the log writer")]
    Thread(#[source] std::io::Error),
}

/// Sets up logging to standard output for the whole process.
///
/// `filter` takes precedence over `RUST_LOG`, then `DEFAULT_FILTER` applies.
/// Keep the guard until the process ends: dropping it writes the queued lines.
pub fn init(filter: Option<&str>, format: LogFormat) -> Result<LogGuard, InitError> {
    let filter = env_filter(filter)?;
    let max_level = filter.max_level_hint().unwrap_or(LevelFilter::TRACE);
    let (lines, guard) = lines::start(std::io::stdout()).map_err(InitError::Thread)?;
    tracing::subscriber::set_global_default(subscriber(filter, format, lines))
        .map_err(|_| InitError::AlreadySet)?;
    bridge::install(max_level).map_err(|_| InitError::AlreadySet)?;
    Ok(guard)
}

fn subscriber<W>(filter: EnvFilter, format: LogFormat, lines: W) -> impl Subscriber + Send + Sync
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let filter = filter.and(FilterFn::new(|metadata| {
        bridge::may_show(metadata.target(), *metadata.level())
    }));
    let layer = fmt::layer().with_writer(lines);
    let layer = match format {
        LogFormat::Json => layer
            .json()
            .event_format(JsonLines::new())
            .with_filter(filter)
            .boxed(),
        LogFormat::Text => layer.with_ansi(false).with_filter(filter).boxed(),
    };
    Registry::default().with(layer)
}

fn env_filter(given: Option<&str>) -> Result<EnvFilter, InitError> {
    let from_environment = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let text = given
        .or(from_environment.as_deref())
        .map(str::trim)
        .filter(|text| !text.is_empty())
        .unwrap_or(DEFAULT_FILTER);
    EnvFilter::try_new(text).map_err(|source| InitError::Filter {
        filter: text.to_owned(),
        source,
    })
}
