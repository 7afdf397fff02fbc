//! Writers of usage send their statements together, and still write all or nothing.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::{Condvar, Mutex};

use super::*;

/// Withholds the server's responses from one text of the client until another one. A client that waits
/// for a response in between fails at its time limit.
#[derive(Default)]
struct Gate {
    /// The pairs of texts that are still expected, and whether the first of them has begun.
    state: Mutex<(Vec<[String; 2]>, bool)>,
    changed: Condvar,
}

impl Gate {
    /// Relays connections to `server`, and returns its own port.
    fn start(self: &Arc<Self>, server: u16) -> u16 {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let (port, gate) = (listener.local_addr().unwrap().port(), Arc::clone(self));
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect((Ipv4Addr::LOCALHOST, server)).unwrap();
                gate.relay(&client, &server, Self::note_request);
                gate.relay(&server, &client, Self::wait_until_open);
            }
        });
        port
    }

    fn relay(self: &Arc<Self>, from: &TcpStream, to: &TcpStream, before: fn(&Self, &[u8])) {
        let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
        let gate = Arc::clone(self);
        thread::spawn(move || {
            let mut buffer = vec![0; 1 << 16];
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                before(&gate, &buffer[..count]);
                let _ = to.write_all(&buffer[..count]);
            }
            let _ = to.shutdown(std::net::Shutdown::Both);
        });
    }

    fn note_request(&self, bytes: &[u8]) {
        let text = String::from_utf8_lossy(bytes);
        let (pairs, is_closed) = &mut *self.state.lock().unwrap();
        if let Some([first, last]) = pairs.first() {
            *is_closed |= text.contains(first);
            if *is_closed && text.contains(last) {
                *is_closed = false;
                pairs.remove(0);
                self.changed.notify_all();
            }
        }
    }

    fn wait_until_open(&self, _: &[u8]) {
        let state = self.state.lock().unwrap();
        drop(self.changed.wait_while(state, |(_, is_closed)| *is_closed));
    }

    fn expect(&self, pairs: &[[&str; 2]], call: impl FnOnce()) {
        self.state.lock().unwrap().0 = pairs.iter().map(|it| it.map(str::to_owned)).collect();
        call();
        assert_eq!(*self.state.lock().unwrap(), (Vec::new(), false));
    }
}

fn cell(used: u64) -> [(Origin, WireCell); 1] {
    let cell = WireCell {
        counter: "key/demo/usd/ever".into(),
        epoch: 0,
        ver: 0,
        used,
        held: 0,
        expires_at: Timestamp::NEVER,
    };
    [(ME, cell)]
}

#[test]
fn records_take_two_round_trips_and_cells_take_one() {
    let (server, gate) = (postgres::shared(), Arc::<Gate>::default());
    let port = gate.start(server.port());
    let url = server.url(&server.database());
    let url = url.replace(&format!(":{}/", server.port()), &format!(":{port}/"));
    let config = PostgresConfig {
        pool: 1,
        ..PostgresConfig::from_url(&format!("{url}?sslmode=disable")).unwrap()
    };
    let store = PostgresStore::open(&config).unwrap();
    // These prepare the statements.
    store.record_usage(ME, &[record(1)]).unwrap();
    store.flush_cells(&cell(1)).unwrap();

    let (second, unknown_node) = (record(2), crate::UNKNOWN_NODE.to_string());
    gate.expect(
        &[["BEGIN", &second.request_id], [&unknown_node, "COMMIT"]],
        || {
            assert_eq!(store.record_usage(ME, &[record(2)]).unwrap(), 1);
        },
    );
    gate.expect(&[["BEGIN", "COMMIT"]], || {
        store.flush_cells(&cell(2)).unwrap()
    });
}

#[test]
fn a_statement_that_fails_before_its_commit_leaves_nothing() {
    let server = postgres::shared();
    for table in ["origin", "counter_cells"] {
        let database = server.database();
        let store = PostgresStore::open(&config(server, &database)).unwrap();
        let alter = |how: &str| server.admin(&database, &format!("ALTER TABLE {table} {how}"));
        alter("ADD CONSTRAINT refuse CHECK (false)");
        store.record_usage(ME, &[record(1)]).unwrap_err();
        store.flush_cells(&cell(1)).unwrap_err();
        let rows = "SELECT (SELECT count(*) FROM usage_record) + (SELECT count(*) FROM origin)
            + (SELECT count(*) FROM counter_cells)";
        assert_eq!(server.admin(&database, rows).trim(), "0", "{table}");
        alter("DROP CONSTRAINT refuse");
        assert_eq!(store.record_usage(ME, &[record(1)]).unwrap(), 1);
    }
}
