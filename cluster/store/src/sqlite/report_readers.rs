//! The connections for reads that may take long, such as reports and searches.
//!
//! Each such read has a connection to itself, so it delays neither another one nor the lookups of
//! requests. The threads that call the store bound their number.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rusqlite::Connection;

use super::open_reader;

/// The maximum number of connections that stay open between reads. Each has a page cache of up to 2 MB.
const IDLE_MAX: usize = 2;

#[derive(Debug)]
pub(super) struct ReportReaders {
    path: PathBuf,
    /// The open connections that no read is using. `None` once the store is closed.
    idle: Mutex<Option<Vec<Connection>>>,
}

impl ReportReaders {
    pub(super) fn new(path: &Path) -> rusqlite::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            idle: Mutex::new(Some(vec![open_reader(path)?])),
        })
    }

    pub(super) fn read<T>(
        &self,
        read: impl FnOnce(&mut Connection) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        let idle = self.idle.lock().as_mut().map(Vec::pop);
        let idle = idle.ok_or_else(|| rusqlite::Error::InvalidPath(self.path.clone()))?;
        let mut reader = idle.map_or_else(|| open_reader(&self.path), Ok)?;
        let result = read(&mut reader);
        if let Some(idle) = self.idle.lock().as_mut().filter(|it| it.len() < IDLE_MAX) {
            idle.push(reader);
        }
        result
    }

    pub(super) fn close(&self) {
        *self.idle.lock() = None;
    }
}
