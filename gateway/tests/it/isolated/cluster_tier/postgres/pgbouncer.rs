//! A node behind a real PgBouncer.

use std::fs::{self, Permissions};
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use crate::harness::client::chat;
use crate::harness::process::Process;
use crate::harness::{Conf, Node, Upstream, eventually, ports};
use crate::isolated::harness::postgres::{PASSWORD, USER, shared};

struct PgBouncer {
    database: String,
    url: String,
    _process: Process,
    _directory: TempDir,
}

impl PgBouncer {
    fn start(mode: &str) -> Self {
        let (server, address) = (shared(), ports::free());
        let (database, server_port, port) = (server.database(), server.port(), address.port());
        let directory = tempfile::tempdir().unwrap();
        fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
        let path = directory.path().join("pgbouncer.ini");
        let settings = format!(
            "[databases]\n\
             {database} = host=127.0.0.1 port={server_port} user={USER} password='{PASSWORD}'\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = any\npool_mode = {mode}\n"
        );
        fs::write(&path, settings).unwrap();
        let mut command = Command::new("pgbouncer");
        // PgBouncer refuses to run as root.
        if fs::metadata(&path).unwrap().uid() == 0 {
            command.args(["--user", "nobody"]);
        }
        let log = directory.path().join("log");
        let process = Process::start("pgbouncer", command.arg(path), &log);
        eventually("PgBouncer listens", || TcpStream::connect(address).ok());
        Self {
            url: format!("postgres://{USER}@{address}/{database}"),
            database,
            _process: process,
            _directory: directory,
        }
    }

    fn conf(&self, upstream: &Upstream) -> Conf {
        let mut conf = Conf::for_upstream(upstream.address);
        let url = &self.url;
        conf.store = format!("  type: postgres\n  url: {url}\n  tls: {{mode: disable}}\n");
        conf
    }
}

#[test]
fn session_mode_stores_objects_and_records() {
    let (upstream, pooler) = (Upstream::chat(), PgBouncer::start("session"));
    let node = Node::start(&pooler.conf(&upstream));
    node.made("teams", &json!({"name": "pooled"}));
    assert_eq!(node.ask(&chat(5)).status(), 200);
    eventually("the record is stored", || {
        (shared().admin(&pooler.database, "SELECT count(*) FROM usage_record") == "1").then_some(())
    });
}

#[test]
fn transaction_mode_is_refused_before_anything_is_stored() {
    let (upstream, pooler) = (Upstream::chat(), PgBouncer::start("transaction"));
    let node = Node::launch(&pooler.conf(&upstream));
    node.await_log(&["transaction mode", "two clients got the same server"]);
    assert_ne!(node.readyz(), Some(200));
    let tables = "SELECT count(*) FROM pg_tables WHERE schemaname = 'public'";
    assert_eq!(shared().admin(&pooler.database, tables), "0");
}
