use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use tracing_log::log::{self, Log, Record};

use super::*;

#[derive(Clone, Default)]
struct Sink(Arc<Mutex<Vec<u8>>>);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no panic holds it").extend(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns what `log` writes under `filter`.
fn written(filter: &str, log: impl FnOnce()) -> String {
    let sink = Sink::default();
    let writer = sink.clone();
    let filter = env_filter(Some(filter)).expect("a valid filter");
    let subscriber = subscriber(filter, LogFormat::Json, move || writer.clone());
    tracing::subscriber::with_default(subscriber, log);
    let written = sink.0.lock().expect("no panic holds it").clone();
    String::from_utf8(written).expect("text")
}

/// Returns the same as parsed lines.
fn logged(filter: &str, log: impl FnOnce()) -> Vec<serde_json::Value> {
    let text = written(filter, log);
    let lines = text.lines().map(serde_json::from_str);
    lines.collect::<Result<_, _>>().expect("JSON lines")
}

#[test]
fn a_line_is_one_flat_object() {
    let lines = logged("info", || {
        tracing::info!(target: "tyr::access", request_id = "r1", status = 200, "request");
        tracing::debug!(target: "tyr::access", "not shown");
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert_eq!(lines[0]["request_id"], "r1");
    assert_eq!(lines[0]["status"], 200);
    assert_eq!(lines[0]["message"], "request");
    assert_eq!(lines[0]["target"], "tyr::access");
}

#[test]
fn the_access_log_has_the_format_of_all_lines() {
    macro_rules! log {
        ($target:literal) => {
            tracing::info!(target: $target, key = %"a \"b\"\n\u{1}é", team = None::<&str>,
                user = Some("u\\"), status = 200, cost = -1, part = 0.5, stream = true,
                list = ?[1, 2], "request")
        };
    }
    let lines = written("info", || {
        log!("tyr::access");
        log!("tyr::others");
    });
    let after_time =
        |line: &str| line["{'timestamp':'2026-12-23T04:46:15.123456Z'".len()..].to_owned();
    let lines: Vec<String> = lines.lines().map(after_time).collect();
    assert_eq!(lines[0].replace("access", "others"), lines[1]);
    assert!(lines[0].starts_with(r#","level":"INFO","#), "{}", lines[0]);
}

#[test]
fn no_level_of_detail_shows_heads() {
    let lines = logged("trace,pingora_core=trace,h2=trace", || {
        tracing::trace!(target: "pingora_core", "Request header: canary");
        tracing::trace!(target: "pingora_proxy", "Request header: canary");
        tracing::debug!(target: "h2::codec", "canary");
        tracing::trace!(target: "gateway::proxy", "shown");
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert_eq!(lines[0]["message"], "shown");
}

#[test]
fn records_of_log_arrive_under_their_own_target_and_noise_does_not() {
    let bridge = bridge::Bridge::default();
    let record = |target: &str, message: std::fmt::Arguments<'_>| {
        let mut record = Record::builder();
        record.target(target).level(log::Level::Error);
        bridge.log(&record.args(message).build());
    };
    let lines = logged("info", || {
        record(
            "pingora_core::connectors",
            format_args!("failed to acquire reusable stream"),
        );
        record("pingora_core::server", format_args!("worth {}", "knowing"));
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert_eq!(lines[0]["message"], "worth knowing");
    assert_eq!(lines[0]["target"], "pingora_core::server");
    assert_eq!(lines[0]["level"], "ERROR");
}

#[test]
fn a_bad_filter_is_an_error_that_names_it() {
    let error = env_filter(Some("gateway=loud")).expect_err("no such level");
    assert!(error.to_string().contains("gateway=loud"), "{error}");
}

#[test]
fn an_empty_filter_means_the_default() {
    let filter = env_filter(Some(" ")).expect("the default is valid");
    assert_eq!(filter.max_level_hint(), Some(LevelFilter::INFO));
}
