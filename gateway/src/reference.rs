//! References to values outside of the configuration: `env.NAME` and `file.PATH`.

/// The `$comment` that marks the fields of the JSON Schema in which references are resolved.
pub(crate) const TAKES_REFERENCES: &str = "May be `env.NAME` or `file.PATH`.";

/// Returns true if a text is a reference, `env.…` or `file.…`.
pub(crate) fn is_reference(text: &str) -> bool {
    text.starts_with("env.") || text.starts_with("file.")
}
