//! Lookup of notes for values that are not imported, by section or field name.

/// Notes by the path of a section, or by the name of a field.
pub(crate) type Reasons = &'static [(&'static str, &'static str)];

/// Returns the note of the section that contains `path`.
pub(crate) fn of_section(sections: Reasons, path: &str) -> Option<&'static str> {
    let below = |section: &str| {
        path.strip_prefix(section)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    };
    let found = sections.iter().find(|(section, _)| below(section));
    found.map(|(_, why)| *why)
}

/// Returns the note of the field that `path` ends with.
pub(crate) fn of_field(fields: Reasons, path: &str) -> Option<&'static str> {
    let last = path.rsplit('.').next().unwrap_or(path);
    let last = last.split('[').next().unwrap_or(last);
    let found = fields.iter().find(|(field, _)| *field == last);
    found.map(|(_, why)| *why)
}
