//! The error type of all queries, and conversions between Rust and SQL values.

use std::borrow::Cow;
use std::error::Error;

use cluster_core::origin::NodeKey;
pub(super) use deadpool_postgres::{ClientWrapper as Client, Transaction};
use tokio_postgres::types::ToSql;
use tokio_postgres::{IsolationLevel, Row};

use super::connect::DatabaseError;
use crate::error::StoreError;
pub(super) use crate::{signed, unsigned};

/// The reason why a query failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// A stored value is not one that a node writes.
    #[error("a stored value is invalid: {0}")]
    Content(Box<dyn Error + Send + Sync>),
}

pub(super) type QueryResult<T> = Result<T, QueryError>;

impl QueryError {
    pub(super) fn content(error: impl Error + Send + Sync + 'static) -> Self {
        Self::Content(Box::new(error))
    }

    /// Converts to the error of a call.
    pub(super) fn during(self, action: &'static str) -> StoreError {
        match self {
            Self::Database(fault) if fault.is_of_content() => StoreError::Rejected {
                action,
                source: fault.into(),
            },
            Self::Database(fault) => fault.during(action),
            content @ Self::Content(_) => StoreError::failed(action, content),
        }
    }
}

impl From<tokio_postgres::Error> for QueryError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error.into())
    }
}

/// Begins a read-only transaction that sees one moment, and executes `settings` in it.
pub(super) async fn begin_snapshot<'a>(
    client: &'a mut Client,
    settings: &str,
) -> QueryResult<Transaction<'a>> {
    let builder = client.build_transaction().read_only(true);
    let builder = builder.isolation_level(IsolationLevel::RepeatableRead);
    let transaction = builder.start().await?;
    transaction.batch_execute(settings).await?;
    Ok(transaction)
}

/// Replaces NUL characters. Postgres rejects them, and one would fail its batch on every retry.
pub(super) fn clean(text: &str) -> Cow<'_, str> {
    if text.contains('\0') {
        text.replace('\0', "\u{fffd}").into()
    } else {
        text.into()
    }
}

/// Parses the key of a node from the text of a UUID.
pub(super) fn node_of(text: &str) -> QueryResult<NodeKey> {
    let digits = text.replace('-', "");
    let key = u128::from_str_radix(&digits, 16).map_err(QueryError::content)?;
    Ok(NodeKey(key))
}

pub(super) fn digest(row: &Row, column: usize) -> QueryResult<[u8; 32]> {
    let bytes: &[u8] = row.try_get(column)?;
    bytes.try_into().map_err(QueryError::content)
}

/// Adds one row to a batch that has one array per column.
pub(super) fn push_row<T, const N: usize>(columns: &mut [Vec<T>; N], values: [T; N]) {
    for (column, value) in columns.iter_mut().zip(values) {
        column.push(value);
    }
}

/// Returns each column as one parameter of a statement.
pub(super) fn arrays<T: ToSql + Sync>(
    columns: &[Vec<T>],
) -> impl Iterator<Item = &(dyn ToSql + Sync)> {
    columns.iter().map(|column| column as &(dyn ToSql + Sync))
}
