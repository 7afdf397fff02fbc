//! Reads the rows of a SQLite store in the text format of Postgres' `COPY`.
//!
//! All rows are as of one moment and in the newest schema. The file itself is not changed, so the
//! version of Tyr that wrote it can still open it. This works on a copy beside the file, which is
//! removed afterwards.

use std::path::Path;

use rusqlite::types::ValueRef;
use rusqlite::{Connection, ErrorCode, Rows, Statement};

use super::backup::TemporaryDatabase;
use super::{failed, migrate, open_existing};
use crate::error::StoreError;

/// A temporary copy of a store.
#[derive(Debug)]
pub struct SqliteSnapshot {
    connection: Connection,
    _file: TemporaryDatabase,
}

/// The rows of one table.
pub(crate) struct TableRows<'a> {
    rows: Rows<'a>,
    columns: usize,
}

impl SqliteSnapshot {
    /// Copies the store at `path`. Fails while another process has it open, because its later
    /// writes would be missing.
    pub fn take(path: &Path) -> Result<Self, StoreError> {
        let source = open_existing(path)?;
        unused(&source)?;
        let copy = TemporaryDatabase::copy_of(&source, path)?;
        let mut connection = open_existing(&copy.path)?;
        migrate(&mut connection, |_| Ok(()))?;
        Ok(SqliteSnapshot {
            connection,
            _file: copy,
        })
    }

    /// Prepares a query; read its rows with [`TableRows::of`].
    pub(crate) fn prepare(&self, select: &str) -> Result<Statement<'_>, StoreError> {
        let prepared = self.connection.prepare(select);
        prepared.map_err(failed("read the copy"))
    }
}

/// Returns an error if another connection to the file is open, because its journal mode then cannot
/// be changed.
pub(super) fn unused(source: &Connection) -> Result<(), StoreError> {
    match source.pragma_update(None, "journal_mode", "DELETE") {
        Ok(()) => Ok(()),
        Err(error) if error.sqlite_error_code() == Some(ErrorCode::DatabaseBusy) => {
            let reason = "another process uses it: stop the node first";
            Err(StoreError::failed("read the SQLite file", reason))
        }
        Err(error) => Err(failed("read the SQLite file")(error)),
    }
}

impl<'a> TableRows<'a> {
    pub(crate) fn of(statement: &'a mut Statement<'_>) -> Result<Self, StoreError> {
        let columns = statement.column_count();
        let rows = statement.query([]);
        let rows = rows.map_err(failed("read the copy"))?;
        Ok(TableRows { rows, columns })
    }

    /// Appends the next row to `text`. Returns false at the end.
    pub(crate) fn append_next(&mut self, text: &mut Vec<u8>) -> Result<bool, StoreError> {
        let read = failed("read the copy");
        let Some(row) = self.rows.next().map_err(read)? else {
            return Ok(false);
        };
        for column in 0..self.columns {
            if column > 0 {
                text.push(b'\t');
            }
            append(row.get_ref(column).map_err(read)?, text);
        }
        text.push(b'\n');
        Ok(true)
    }
}

fn append(value: ValueRef<'_>, text: &mut Vec<u8>) {
    match value {
        ValueRef::Null => text.extend_from_slice(b"\\N"),
        ValueRef::Integer(number) => text.extend_from_slice(number.to_string().as_bytes()),
        ValueRef::Real(number) => text.extend_from_slice(number.to_string().as_bytes()),
        ValueRef::Blob(bytes) => {
            text.extend_from_slice(b"\\\\x");
            text.extend_from_slice(hex::encode(bytes).as_bytes());
        }
        ValueRef::Text(bytes) => {
            for byte in bytes {
                match byte {
                    b'\\' => text.extend_from_slice(b"\\\\"),
                    b'\t' => text.extend_from_slice(b"\\t"),
                    b'\n' => text.extend_from_slice(b"\\n"),
                    b'\r' => text.extend_from_slice(b"\\r"),
                    // Postgres accepts no NUL in a text.
                    0 => text.extend_from_slice("\u{fffd}".as_bytes()),
                    other => text.push(*other),
                }
            }
        }
    }
}
