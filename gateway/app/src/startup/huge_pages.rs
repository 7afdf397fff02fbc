//! Transparent huge pages save a busy node CPU time, but more than double the memory of an idle one.
//! Pages stay huge once they are mapped, so they are disabled until the node is busy.

use std::time::Duration;

use gateway_telemetry::process::cpu_time;

/// A node is busy once it has used half a core for this long.
const BUSY_FOR: Duration = Duration::from_secs(1);
/// With less `max_memory`, room for requests is worth more than the CPU time.
const MEMORY_MIN: u64 = 1 << 30;

/// Remembers the setting that the process inherited.
pub(super) struct Disabled {
    were_disabled: bool,
}

/// Disables huge pages for new memory of this process.
pub(super) fn disable() -> Disabled {
    Disabled {
        were_disabled: replace_disabled(true),
    }
}

impl Disabled {
    /// Returns to the inherited setting once the node is busy.
    pub(super) async fn restore_when_busy(self, max_memory: u64) {
        let mut before = cpu_time();
        while max_memory >= MEMORY_MIN && before.is_some() {
            tokio::time::sleep(BUSY_FOR).await;
            let used = cpu_time();
            if used > before.map(|before| before + BUSY_FOR / 2) {
                replace_disabled(self.were_disabled);
                return;
            }
            before = used;
        }
    }
}

/// Returns the previous setting. Errors are ignored, because the node works with either one.
#[cfg(target_os = "linux")]
fn replace_disabled(disabled: bool) -> bool {
    let previous = rustix::thread::transparent_huge_pages_are_disabled();
    let _ = rustix::thread::disable_transparent_huge_pages(disabled);
    previous.unwrap_or(false)
}

#[cfg(not(target_os = "linux"))]
fn replace_disabled(_: bool) -> bool {
    false
}
