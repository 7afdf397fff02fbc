//! Figures of this process, from `/proc/self`.
//!
//! A figure that cannot be read is `None` (not Linux, or a hardened `/proc`),
//! and its metric keeps its last value.

use std::fs;
use std::time::Duration;

use prometheus::{Counter, Gauge, IntGauge};

use crate::factory::{MetricFactory, saturating_i64};

/// Clock ticks per second in `/proc/*/stat`. The kernel uses this unit on every
/// supported architecture.
const TICKS_PER_SECOND: f64 = 100.0;

/// The metrics of this process, read at each scrape.
pub(crate) struct ProcessMetrics {
    resident: IntGauge,
    open_fds: IntGauge,
    max_fds: IntGauge,
    threads: IntGauge,
    cpu: Counter,
    started_at: Gauge,
}

impl ProcessMetrics {
    #[rustfmt::skip] // one metric a line: this is the table of names
    pub(crate) fn new(make: &MetricFactory) -> Self {
        ProcessMetrics {
            resident: make.gauge("tyr_process_resident_memory_bytes", "Resident memory."),
            open_fds: make.gauge("tyr_process_open_fds", "Open file descriptors."),
            max_fds: make.gauge("tyr_process_max_fds", "Soft limit of open file descriptors."),
            threads: make.gauge("tyr_process_threads", "Threads."),
            cpu: make.real_counter("tyr_process_cpu_seconds_total", "CPU time in user and system mode."),
            started_at: make.real_gauge("tyr_process_start_time_seconds", "Unix time of the start of the process."),
        }
    }

    pub(crate) fn observe(&self) {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
        let kernel = fs::read_to_string("/proc/stat").unwrap_or_default();
        let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let resident = first_number(&status, "VmRSS:").map(|kib| kib * 1024);
        // The reading itself holds one descriptor open.
        let open_fds = fs::read_dir("/proc/self/fd")
            .ok()
            .map(|entries| (entries.count() as u64).saturating_sub(1));
        let gauges = [
            (&self.resident, resident),
            (&self.open_fds, open_fds),
            (&self.max_fds, first_number(&limits, "Max open files")),
            (&self.threads, first_number(&status, "Threads:")),
        ];
        for (gauge, value) in gauges {
            if let Some(value) = value {
                gauge.set(saturating_i64(value));
            }
        }
        if let Some(seconds) = cpu_seconds(&stat) {
            self.cpu.inc_by((seconds - self.cpu.get()).max(0.0));
        }
        if let Some(seconds) = started_at(&stat, &kernel) {
            self.started_at.set(seconds);
        }
    }
}

/// Returns the resident memory of this process without mapped files, which the kernel can reclaim.
pub fn anonymous_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    // Sandboxes such as gVisor report only the total.
    let kib = first_number(&status, "RssAnon:").or_else(|| first_number(&status, "VmRSS:"));
    kib.map(|kib| kib * 1024)
}

/// Returns the CPU time that this process has used.
pub fn cpu_time() -> Option<Duration> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    Duration::try_from_secs_f64(cpu_seconds(&stat)?).ok()
}

/// The first number of the line that starts with `label`.
fn first_number(text: &str, label: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Field `number` of `/proc/self/stat`, counted from 1 as in proc(5). The name in
/// field 2 may contain spaces, so counting starts after its closing bracket.
fn stat_field(stat: &str, number: usize) -> Option<f64> {
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_whitespace()
        .nth(number.checked_sub(3)?)?
        .parse()
        .ok()
}

fn cpu_seconds(stat: &str) -> Option<f64> {
    Some((stat_field(stat, 14)? + stat_field(stat, 15)?) / TICKS_PER_SECOND)
}

fn started_at(stat: &str, kernel: &str) -> Option<f64> {
    let boot = first_number(kernel, "btime ")? as f64;
    Some(boot + stat_field(stat, 22)? / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: &str = "42 (tyr (x) y) S 1 42 42 0 -1 4194560 9 0 0 0 250 50 0 0 20 0 7 0 1000 9 9";

    #[test]
    fn fields_are_counted_behind_the_name() {
        assert_eq!(cpu_seconds(STAT), Some(3.0));
        assert_eq!(
            started_at(STAT, "cpu 1\nbtime 1700000000\n"),
            Some(1_700_000_010.0)
        );
        assert_eq!(cpu_seconds(""), None);
        assert_eq!(
            first_number(
                "Max open files            1024   4096   files\n",
                "Max open files"
            ),
            Some(1024)
        );
        assert_eq!(
            first_number("Max open files   unlimited\n", "Max open files"),
            None
        );
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn this_process_has_memory_and_descriptors() {
        let metrics = ProcessMetrics::new(&MetricFactory::new(prometheus::Registry::new()));
        metrics.observe();
        assert!(metrics.resident.get() > 1024 * 1024);
        assert!(metrics.open_fds.get() > 0);
        assert!(metrics.threads.get() > 0);
        assert!(cpu_time().is_some());
        assert!(metrics.started_at.get() > 1_600_000_000.0);
    }
}
