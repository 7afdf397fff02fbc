//! A private Postgres as the store of nodes, and what it holds.

use std::collections::BTreeMap;

use super::postgres::{Postgres, shared};
use crate::harness::conf::Conf;
use crate::harness::node::Node;
use crate::harness::store::Store;

/// One server with one database for nodes.
pub struct Database {
    pub server: Postgres,
    name: String,
}

/// Sums over all usage records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sums {
    pub records: u64,
    pub input: u64,
    pub output: u64,
    pub nano_usd: u64,
}

impl Database {
    pub fn start() -> Self {
        let server = Postgres::start(None);
        let name = server.database();
        Self { server, name }
    }

    /// The configuration with this database as its store.
    pub fn store_of(&self, mut conf: Conf) -> Conf {
        let url = self.server.url(&self.name);
        conf.store = format!("  type: postgres\n  url: {url}\n  pool: 2\n");
        conf
    }

    pub fn url(&self) -> String {
        self.server.url(&self.name)
    }

    /// What the statements print, a row a line.
    #[track_caller]
    pub fn rows(&self, statements: &str) -> String {
        self.server.admin(&self.name, statements)
    }

    #[track_caller]
    fn numbers(&self, statement: &str) -> Vec<u64> {
        let row = self.rows(statement);
        let fields = row.split('|').map(|field| field.parse().ok());
        fields
            .collect::<Option<_>>()
            .unwrap_or_else(|| panic!("{statement} gave {row:?}"))
    }

    /// Copies all tables, as a dump would.
    #[track_caller]
    pub fn back_up(&self) {
        self.rows("CREATE SCHEMA backup");
        self.for_each_table("CREATE TABLE backup.%1$I AS TABLE %1$I");
    }

    /// Puts that copy back.
    #[track_caller]
    pub fn restore(&self) {
        self.for_each_table(
            "DELETE FROM %1$I; INSERT INTO %1$I OVERRIDING SYSTEM VALUE TABLE backup.%1$I",
        );
    }

    #[track_caller]
    fn for_each_table(&self, statement: &str) {
        self.rows(&format!(
            "SET session_replication_role = replica; DO $$ DECLARE name TEXT; BEGIN
                FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = 'public'
                LOOP EXECUTE format('{statement}', name); END LOOP; END $$"
        ));
    }

    /// The usage records added up.
    #[track_caller]
    pub fn usage(&self) -> Sums {
        let found = self.numbers(
            "SELECT count(*), coalesce(sum(input_tokens), 0), coalesce(sum(output_tokens), 0),
                coalesce(sum(cost_nano_usd), 0) FROM usage_record",
        );
        Sums {
            records: found[0],
            input: found[1],
            output: found[2],
            nano_usd: found[3],
        }
    }

    /// Ids of the requests that have a record.
    #[track_caller]
    pub fn request_ids(&self) -> Vec<String> {
        let rows = self.rows("SELECT request_id FROM usage_record ORDER BY request_id");
        rows.lines().map(str::to_string).collect()
    }

    /// The settled amount of every counter.
    #[track_caller]
    pub fn cells(&self) -> BTreeMap<String, u64> {
        let rows = self.rows("SELECT counter, sum(amount) FROM counter_cells GROUP BY counter");
        let cells = rows.lines().filter_map(|row| {
            let (counter, amount) = row.rsplit_once('|')?;
            Some((counter.to_string(), amount.parse().ok()?))
        });
        cells.collect()
    }
}

/// A database on the server that all tests share.
#[derive(Debug)]
pub struct SharedPostgres;

impl Store for SharedPostgres {
    fn under(&self, mut conf: Conf) -> Conf {
        let url = shared().url(&shared().database());
        conf.store = format!("  type: postgres\n  url: {url}\n  tls: {{mode: disable}}\n");
        conf
    }

    fn execute(&self, node: &Node, sql: &str) {
        let conf = std::fs::read_to_string(node.conf_path()).unwrap();
        let (_, rest) = conf.split_once(&shared().url("")).expect("its URL");
        shared().admin(rest.lines().next().expect("its database"), sql);
    }
}

/// The configuration of one more node on loopback. It finds the others through its database.
pub fn as_member(conf: &Conf) -> Conf {
    let [gossip, grpc] = [(); 2].map(|()| crate::harness::ports::free().port());
    let cluster = format!(
        "cluster: {{enabled: true, node_id: n{gossip}, gossip: {{bind: 127.0.0.1, port: {gossip}}}, grpc: {{port: {grpc}}}}}\n"
    );
    Conf {
        more: conf.more.clone() + &cluster,
        ..conf.clone()
    }
}
