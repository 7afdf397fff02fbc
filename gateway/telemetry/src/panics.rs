//! Logs and counts panics. By default they go to standard error, which log
//! pipelines may not read.

use std::sync::Arc;

use crate::Metrics;

/// Installs a panic hook that logs and adds to `tyr_panics_total`.
///
/// Code that catches a panic must not count it again.
pub fn count_panics(metrics: Arc<Metrics>) {
    std::panic::set_hook(Box::new(move |info| {
        metrics.panic();
        let place = info.location().map(ToString::to_string);
        let thread = std::thread::current();
        tracing::error!(
            place = place.as_deref().unwrap_or("unknown"),
            thread = thread.name().unwrap_or("unnamed"),
            reason = info.payload_as_str().unwrap_or("not a text"),
            "panic"
        );
    }));
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::process::Command;

    use super::*;

    /// The hook belongs to the whole process, so this test runs in one of its own.
    #[test]
    fn a_caught_panic_is_counted_once() {
        if env::var_os("TYR_TEST_ALONE").is_none() {
            let child = Command::new(env::current_exe().unwrap())
                .arg("a_caught_panic_is_counted_once")
                .env("TYR_TEST_ALONE", "1")
                .output();
            let output = String::from_utf8(child.unwrap().stdout).unwrap();
            return assert!(output.contains("ok. 1 passed"), "{output}");
        }
        let metrics = Arc::new(Metrics::new());
        count_panics(Arc::clone(&metrics));
        assert!(std::panic::catch_unwind(|| panic!("injected")).is_err());
        assert!(metrics.render().contains("\ntyr_panics_total 1\n"));
    }
}
