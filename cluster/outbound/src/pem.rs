//! Reads certificates and keys as editors save them.

use std::path::Path;
use std::{fs, io};

/// Reads a PEM file. A parser would skip the first block after a byte order mark, and all of UTF-16.
/// Files that were joined may have a mark each.
///
/// # Errors
/// The file cannot be read.
pub fn read_pem(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let bytes = fs::read(path)?;
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    Ok(text.replace('\u{feff}', "").into_bytes())
}
