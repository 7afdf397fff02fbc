//! Imports: the result is YAML, is the same each time, and its notes name lines of the source.

use std::path::Path;

use gateway_import::{Format, Imported, import};
use saphyr_parser::Parser;

/// Reads an input that begins like JSON as a file of Bifrost, and any other as one of LiteLLM.
pub fn check(bytes: &[u8]) {
    // It would read files of this machine.
    if bytes.windows(7).any(|word| word == b"include") {
        return;
    }
    let format = if bytes.starts_with(b"{") {
        Format::Bifrost
    } else {
        Format::LiteLlm
    };
    let convert = || import(format, bytes, Path::new("source"));
    let Ok(imported) = convert() else {
        return;
    };
    check_result(&imported, bytes);
    // An import is slow, so only some are repeated.
    if bytes.len().is_multiple_of(8) {
        let again = convert().expect("it was imported before");
        assert_eq!((again.yaml, again.notes), (imported.yaml, imported.notes));
    }
}

fn check_result(imported: &Imported, source: &[u8]) {
    let yaml = &imported.yaml;
    let error = Parser::new_from_str(yaml).find_map(Result::err);
    assert!(error.is_none(), "{error:?}\n{yaml}");
    for problem in &imported.problems {
        assert!(!problem.path.is_empty(), "{problem}\n{yaml}");
    }
    let breaks = source.iter().filter(|byte| matches!(byte, b'\n' | b'\r'));
    let lines = 1..=breaks.count() + 1;
    for note in &imported.notes {
        assert!(
            note.line.is_none_or(|line| lines.contains(&line)),
            "{note:?}"
        );
    }
    assert_eq!(imported.report().is_empty(), imported.notes.is_empty());
}
