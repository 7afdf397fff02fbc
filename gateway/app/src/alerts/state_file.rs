//! Remembers sent alerts across a restart. If the file is lost, they are only sent again.

use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(super) fn load<T: DeserializeOwned + Default>(file: &Path) -> T {
    serde_json::from_slice(&std::fs::read(file).unwrap_or_default()).unwrap_or_default()
}

pub(super) fn save(file: &Path, state: &impl Serialize) {
    let json = serde_json::to_vec(state).map_err(std::io::Error::from);
    if let Err(error) = json.and_then(|json| std::fs::write(file, json)) {
        tracing::warn!(%error, "cannot save the sent alerts for the next start");
    }
}
