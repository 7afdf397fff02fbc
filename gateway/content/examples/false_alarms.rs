//! Counts the ordinary source files in which the built-in detectors find something.
//!
//! Usage: `false_alarms tuning|held-out DIRECTORY...`. Each directory holds packages, like Cargo's
//! registry, `site-packages` or `node_modules`. A hash of its name assigns each package to one part.
//! The program prints the first finding of each kind in each file, so that a reader can judge it.

#![expect(clippy::print_stdout, reason = "it prints a report")]

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::path::{Path, PathBuf};

use gateway_content::detector::{Cursor, Detector, Kind};
use ring::digest::{SHA256, digest};

const USAGE: &str = "usage: false_alarms tuning|held-out DIRECTORY...";
const EXTENSIONS: [&str; 14] = [
    "rs", "py", "js", "ts", "c", "h", "cc", "go", "java", "pm", "sh", "toml", "yml", "yaml",
];
/// Keeps a few generated SDKs from dominating the result.
const FILES_PER_PACKAGE: usize = 200;
/// Larger files are bundles and tables.
const LARGEST_FILE: u64 = 256 * 1024;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let part = match arguments.next().as_deref() {
        Some("tuning") => 0,
        Some("held-out") => 1,
        _ => return Err(USAGE.into()),
    };
    let mut files = Vec::new();
    for directory in arguments {
        for package in Path::new(&directory).read_dir()? {
            let package = package?;
            // Versions and siblings of a package share code, so they belong to the same part.
            let name = package.file_name();
            let family = name
                .as_encoded_bytes()
                .split(|byte| b"-_".contains(byte))
                .next();
            if digest(&SHA256, family.unwrap_or_default()).as_ref()[0] % 2 == part {
                let mut sources = BTreeSet::new();
                collect_sources(package.path(), &mut sources)?;
                let step = sources.len().div_ceil(FILES_PER_PACKAGE).max(1);
                files.extend(sources.into_iter().step_by(step));
            }
        }
    }
    let detector = Detector::new(&Kind::ALL, &[])?;
    let mut counts = BTreeMap::<_, usize>::new();
    for file in &files {
        let bytes = std::fs::read(file)?;
        let text = String::from_utf8_lossy(&bytes);
        let mut kinds = BTreeSet::new();
        for finding in detector.scan(&text, &mut Cursor::default(), true) {
            if kinds.insert(finding.kind.clone()) {
                let start = text.floor_char_boundary(finding.range.start.saturating_sub(40));
                let end = text.floor_char_boundary(finding.range.end.min(start + 100));
                println!(
                    "{}\t{}\t{:?}",
                    finding.kind,
                    file.display(),
                    &text[start..end]
                );
                *counts.entry(finding.kind).or_default() += 1;
            }
        }
    }
    println!("files with findings, of {}: {counts:?}", files.len());
    Ok(())
}

/// Leaves out tests, which have sensitive values on purpose.
fn collect_sources(path: PathBuf, sources: &mut BTreeSet<PathBuf>) -> std::io::Result<()> {
    if path
        .file_name()
        .is_some_and(|name| name.to_string_lossy().contains("test"))
    {
        return Ok(());
    }
    let metadata = path.symlink_metadata()?;
    let is_source = EXTENSIONS
        .iter()
        .any(|known| path.extension() == Some(known.as_ref()));
    if metadata.is_dir() {
        for entry in path.read_dir()? {
            collect_sources(entry?.path(), sources)?;
        }
    } else if is_source && metadata.is_file() && (1..=LARGEST_FILE).contains(&metadata.len()) {
        sources.insert(path);
    }
    Ok(())
}
