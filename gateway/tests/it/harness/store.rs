//! The stores that one test can run on.

use std::fmt::Debug;

use super::{Conf, Node};

/// A kind of database.
pub trait Store: Debug {
    /// Returns the configuration with a new, empty store of this kind.
    fn under(&self, conf: Conf) -> Conf;

    /// Runs SQL statements in the store of a node.
    fn execute(&self, node: &Node, sql: &str);
}

/// The embedded store, in the node's directory.
#[derive(Debug)]
pub struct Sqlite;

impl Store for Sqlite {
    fn under(&self, conf: Conf) -> Conf {
        conf
    }

    fn execute(&self, node: &Node, sql: &str) {
        let database = rusqlite::Connection::open(node.folder().join("tyr.db")).unwrap();
        database.execute_batch(sql).unwrap();
    }
}
