//! Changes files so that the change survives a crash.

use std::fs::{File, OpenOptions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Replaces a file atomically: a crash leaves the old content or the new one. `temporary` is in the
/// same folder. Returns the new file, open at its end.
pub fn replace_file(
    path: &Path,
    temporary: &Path,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<File> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(temporary)?;
    let mut writer = BufWriter::with_capacity(256 * 1024, file);
    write(&mut writer)?;
    let file = writer.into_inner()?;
    file.sync_all()?;
    std::fs::rename(temporary, path)?;
    sync_dir(path.parent().unwrap_or(Path::new(".")))?;
    Ok(file)
}

/// The same for a file that two processes may write at once, as during a hot upgrade.
pub fn replace_shared_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension(std::process::id().to_string());
    replace_file(path, &temporary, |file| file.write_all(content)).map(drop)
}

/// Makes created, renamed and removed names in a folder durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
