//! Memory, CPU time and descriptors of this process, from `/proc/self`.
//!
//! If a figure cannot be read, as with a hardened `/proc`, its metric keeps its last value. The process
//! collector of `prometheus` is not used, because it rounds CPU time to whole seconds, so the rate of a
//! quiet node would jump between zero and a multiple of its real value.

use std::time::Duration;

use procfs::process::{LimitValue, Process, Stat};
use prometheus::{Counter, Gauge, IntGauge};

use crate::factory::{MetricFactory, saturating_i64};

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
        let Ok(process) = Process::myself() else {
            return;
        };
        if let Ok(count) = process.fd_count() {
            self.open_fds.set(saturating_i64(count as u64));
        }
        let limit = process.limits().map(|it| it.max_open_files.soft_limit);
        if let Ok(LimitValue::Value(max)) = limit {
            self.max_fds.set(saturating_i64(max));
        }
        let Ok(stat) = process.stat() else { return };
        self.resident
            .set(saturating_i64(stat.rss * procfs::page_size()));
        self.threads.set(stat.num_threads);
        self.cpu
            .inc_by((cpu_time_of(&stat).as_secs_f64() - self.cpu.get()).max(0.0));
        if let Ok(boot) = procfs::boot_time_secs() {
            let started = Duration::from_secs(boot) + from_ticks(stat.starttime);
            self.started_at.set(started.as_secs_f64());
        }
    }
}

/// Returns the resident memory of this process without mapped files, which the kernel can reclaim.
pub fn anonymous_bytes() -> Option<u64> {
    let pages = Process::myself().ok()?.statm().ok()?;
    Some(pages.resident.saturating_sub(pages.shared) * procfs::page_size())
}

/// Returns the CPU time that this process has used.
pub fn cpu_time() -> Option<Duration> {
    Some(cpu_time_of(&Process::myself().ok()?.stat().ok()?))
}

fn cpu_time_of(stat: &Stat) -> Duration {
    from_ticks(stat.utime + stat.stime)
}

fn from_ticks(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 1_000 / procfs::ticks_per_second())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_memory_and_descriptors() {
        let metrics = ProcessMetrics::new(&MetricFactory::new(prometheus::Registry::new()));
        metrics.observe();
        assert!(metrics.resident.get() > 1024 * 1024);
        assert!(metrics.open_fds.get() > 0);
        assert!(metrics.threads.get() > 0);
        assert!(cpu_time().is_some());
        let anonymous = saturating_i64(anonymous_bytes().unwrap());
        assert!(anonymous > 0);
        assert!(metrics.started_at.get() > 1_600_000_000.0);
    }
}
