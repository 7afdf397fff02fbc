//! `tyr broker --conf PATH`.

use std::path::Path;

use cluster::serve_broker;
use gateway_config::Environment;
use gateway_telemetry::LogFormat;
use tokio::signal::unix::{SignalKind, signal};

use super::CommandError;

/// Runs a broker until SIGTERM or SIGINT. It reads only `cluster.broker` of the
/// configuration.
pub(crate) fn broker(conf: &Path) -> Result<(), CommandError> {
    let failed = |error: &dyn std::fmt::Display| CommandError::CheckFailed(error.to_string());
    let environment = Environment::of_process();
    let settings = gateway_config::load(conf)
        .and_then(|document| gateway_config::broker(&document, &environment))
        .map_err(CommandError::Configuration)?;
    // Dropped last, because that writes the queued lines.
    let _lines =
        gateway_telemetry::init(None, LogFormat::of_stdout()).map_err(|error| failed(&error))?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name("tyr-broker")
        .enable_all()
        .build()
        .map_err(|error| failed(&error))?;
    runtime.block_on(async {
        let signals = (
            signal(SignalKind::terminate()),
            signal(SignalKind::interrupt()),
        );
        let (Ok(mut terminate), Ok(mut interrupt)) = signals else {
            return Err(failed(&"cannot receive signals"));
        };
        let stopped = async {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        let tls = settings.tls.is_some();
        let ready = |address| tracing::info!(%address, tls, "the broker accepts nodes");
        let served = serve_broker(settings, ready, stopped).await;
        served.map_err(|error| failed(&error))
    })
}
