//! Reads certificates and keys as editors save them.

use std::path::Path;
use std::{fs, io};

/// Reads a PEM file as UTF-8 without byte order marks. A PEM parser would skip the first block
/// after a mark, and could not read UTF-16 at all. Concatenated files may have one mark each.
///
/// # Errors
/// The file cannot be read.
pub fn read_pem(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let bytes = fs::read(path)?;
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    Ok(text.replace('\u{feff}', "").into_bytes())
}
