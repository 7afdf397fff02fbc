//! Forwards `log` records (Pingora, rustls) to tracing, and lowers the level of
//! those that report a client's disconnect or a benign race as ERROR.
//!
//! Failures of Tyr or of an upstream must stay visible, so a record is noise only
//! if both its target and its text match. Noise is logged at `debug` under the
//! target `tyr::noise`.

use tracing::Level;
use tracing_log::LogTracer;
use tracing_log::log::{self, Log, Metadata, Record};
use tracing_subscriber::filter::LevelFilter;

/// Crates that log whole heads or bodies below `info`, credentials included. They
/// are capped at `info`, whatever the filter says.
pub(crate) const WIRE_TARGETS: [&str; 13] = [
    "pingora_core",
    "pingora_http",
    "pingora_proxy",
    "hyper",
    "hyper_util",
    "h2",
    "rustls",
    "tungstenite",
    "tokio_tungstenite",
    "aws_sigv4",
    "reqsign_aws_core",
    "reqsign_core",
    "reqsign_google",
];

/// Target and start of the messages that are noise.
const NOISE: [(&str, &str); 8] = [
    // Every hot upgrade waits for the old process. If it waits in vain, that is another error.
    ("pingora_core::server", "No incoming socket transfer"),
    // A pooled connection was taken while it was released; Pingora opens another.
    (
        "pingora_core::connectors",
        "failed to acquire reusable stream",
    ),
    // The client disconnected or does not speak HTTP; see the access log.
    (
        "pingora_core::apps",
        "HTTP server fails to read from downstream",
    ),
    (
        "pingora_core::apps",
        "HTTP server fails to write to downstream",
    ),
    ("pingora_proxy", "Fail to proxy"),
    ("pingora_proxy", "failed to send error response"),
    ("pingora_core::apps", "H2 handshake error"),
    ("pingora_core::services", "Downstream handshake"),
];

/// Reports requests, errors of clients and each failed connection. Tyr logs all of these itself.
const TALKATIVE: &str = "rmcp";

/// Returns true if a record of `target` may be logged at `level`.
pub(crate) fn may_show(target: &str, level: Level) -> bool {
    let is_wire = || WIRE_TARGETS.iter().any(|wire| is_within(target, wire));
    !is_within(target, TALKATIVE) && (level <= Level::INFO || !is_wire())
}

/// Returns true if `target` is the module `parent` or inside it.
fn is_within(target: &str, parent: &str) -> bool {
    target
        .strip_prefix(parent)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

fn is_noise(target: &str, message: &str) -> bool {
    NOISE
        .iter()
        .any(|(module, start)| is_within(target, module) && message.starts_with(start))
}

/// Installs the bridge as the `log` logger of the process.
pub(crate) fn install(max_level: LevelFilter) -> Result<(), log::SetLoggerError> {
    log::set_boxed_logger(Box::new(Bridge::default()))?;
    log::set_max_level(match max_level.into_level() {
        None => log::LevelFilter::Off,
        Some(Level::ERROR) => log::LevelFilter::Error,
        Some(Level::WARN) => log::LevelFilter::Warn,
        Some(Level::INFO) => log::LevelFilter::Info,
        Some(Level::DEBUG) => log::LevelFilter::Debug,
        Some(Level::TRACE) => log::LevelFilter::Trace,
    });
    Ok(())
}

#[derive(Default)]
pub(crate) struct Bridge {
    tracer: LogTracer,
}

impl Log for Bridge {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.tracer.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        if record.target().starts_with("pingora") {
            let message = record.args().to_string();
            // At `info`, Pingora reports starts and stops that Tyr reports, too, and calls every stop SIGINT.
            if record.level() == log::Level::Info || is_noise(record.target(), &message) {
                tracing::debug!(target: "tyr::noise", from = record.target(), message);
                return;
            }
        }
        self.tracer.log(record);
    }

    fn flush(&self) {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_concerns_the_client_or_the_pool_race_is_noise() {
        let cases = [
            (
                "pingora_core::connectors",
                "failed to acquire reusable stream",
                true,
            ),
            (
                "pingora_core::apps::http_app",
                "HTTP server fails to read from downstream: x",
                true,
            ),
            (
                "pingora_core::services::listening",
                "Downstream handshake timeout",
                true,
            ),
            (
                "pingora_core::services::listening",
                "Accept() failed x",
                false,
            ),
            (
                "pingora_core::server::transfer_fd",
                "No incoming socket transfer, sleep 1s",
                true,
            ),
            ("other", "failed to acquire reusable stream", false),
        ];
        for (target, message, noise) in cases {
            assert_eq!(is_noise(target, message), noise, "{target} {message}");
        }
    }

    #[test]
    fn crates_that_print_heads_stay_at_info() {
        assert!(may_show("pingora_core", Level::INFO));
        assert!(!may_show("pingora_core", Level::TRACE));
        assert!(!may_show("hyper::proto::h1", Level::DEBUG));
        assert!(!may_show("tungstenite::protocol::frame", Level::TRACE));
        assert!(may_show("hyperspace", Level::DEBUG));
        assert!(!may_show("rmcp::service", Level::ERROR));
        assert!(may_show("gateway::proxy", Level::TRACE));
    }
}
