//! Transparent huge pages save a busy node CPU time, but would double the memory of an idle site.
//! Pages stay huge once they are mapped, so they are disabled until the role of the node is known.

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
    /// Returns to the inherited setting.
    pub(super) fn restore(self) {
        replace_disabled(self.were_disabled);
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
