//! Detects the change of a file without reading it.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::SystemTime;

/// Modification time, size and inode of a file, or its absence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileVersion(Option<(SystemTime, u64, u64)>);

impl FileVersion {
    pub fn read(path: &Path) -> Self {
        let metadata = std::fs::metadata(path).ok();
        Self(metadata.and_then(|it| Some((it.modified().ok()?, it.len(), it.ino()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_with_the_same_time_and_size_is_a_change() {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| {
            let path = directory.path().join(name);
            let file = std::fs::File::create(&path).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            path
        });
        let before = FileVersion::read(&old);
        assert_eq!(FileVersion::read(&old), before);
        std::fs::rename(new, &old).unwrap();
        assert_ne!(FileVersion::read(&old), before);
    }
}
