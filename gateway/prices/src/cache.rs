//! The last good price list on disk, for starts while its source is unavailable.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use super::list::{PriceList, REDUCED_MAX};

/// The file in the node's data directory.
const FILE: &str = "prices.json";

/// Loads the last good list, if there is one. An unreadable file is logged; the next
/// fetch replaces it.
pub fn load_last_good(data_dir: &Path) -> Option<PriceList> {
    let path = data_dir.join(FILE);
    let read = match read(&path) {
        Ok(bytes) => PriceList::from_bytes(&bytes).map_err(|error| error.to_string()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        Err(error) => Err(error.to_string()),
    };
    read.inspect_err(|error| {
        tracing::warn!(path = %path.display(), %error, "cannot read the saved price list");
    })
    .ok()
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let most = u64::try_from(REDUCED_MAX).unwrap_or(u64::MAX);
    // One byte more shows that the file is too large.
    let mut file = File::open(path)?.take(most.saturating_add(1));
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Replaces the saved list atomically: a crash leaves either the old or the new one.
pub fn save(data_dir: &Path, list: &[u8]) -> io::Result<()> {
    durable_file::replace_shared_file(&data_dir.join(FILE), list)
}
