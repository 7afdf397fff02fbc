//! Formats the notes of an import, with one line for all notes that have the same message.

use std::collections::BTreeMap;

use crate::Note;

/// Returns one line for each distinct message, in the order in which the messages first occur.
pub(crate) fn lines(notes: &[Note]) -> Vec<String> {
    let line = |(why, same): (&str, Vec<&Note>)| {
        let fields = grouped(same, |note| {
            (note.file.as_deref(), without_indices(&note.path))
        });
        let places: Vec<String> = fields
            .iter()
            .map(|((file, path), notes)| place(*file, path, notes))
            .collect();
        format!("{}: {why}", places.join(", "))
    };
    grouped(notes, |note| note.why.as_str())
        .into_iter()
        .map(line)
        .collect()
}

/// Formats where notes about one field apply, such as `model_list[*].tags (lines 4, 9 of models.yaml)`.
fn place(file: Option<&str>, general_path: &str, notes: &[&Note]) -> String {
    let path = match notes {
        [only] => &only.path,
        _ => general_path,
    };
    let mut lines: Vec<String> = notes
        .iter()
        .filter_map(|note| Some(note.line?.to_string()))
        .collect();
    lines.dedup();
    let file = file.map(|name| format!(" of {name}")).unwrap_or_default();
    match lines.as_slice() {
        [] => path.to_owned(),
        [line] => format!("{path} (line {line}{file})"),
        _ => format!("{path} (lines {}{file})", lines.join(", ")),
    }
}

fn without_indices(path: &str) -> String {
    let parts = path
        .split('[')
        .map(|part| part.split_once(']').map_or(part, |(_, rest)| rest));
    parts.collect::<Vec<_>>().join("[*]")
}

fn grouped<'a, K: Ord + Clone>(
    notes: impl IntoIterator<Item = &'a Note>,
    key_of: impl Fn(&'a Note) -> K,
) -> Vec<(K, Vec<&'a Note>)> {
    let mut groups: Vec<(K, Vec<&Note>)> = Vec::new();
    let mut positions = BTreeMap::new();
    for note in notes {
        let position = *positions.entry(key_of(note)).or_insert_with_key(|key| {
            groups.push((key.clone(), Vec::new()));
            groups.len() - 1
        });
        groups[position].1.push(note);
    }
    groups
}
