//! Free loopback ports below the range from which outgoing connections draw.
//!
//! Several test processes run at once. Each claims blocks of ports by listening on the first port
//! of a block until it ends.

use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::Mutex;

use socket2::{Domain, Socket, Type};

const PORTS: Range<u16> = 12_000..30_000;
const BLOCK: u16 = 100;

struct Claims {
    listeners: Vec<TcpListener>,
    unused: Range<u16>,
}

/// Returns an unused address that no other test gets.
pub fn free() -> SocketAddr {
    static CLAIMS: Mutex<Claims> = Mutex::new(Claims {
        listeners: Vec::new(),
        unused: 0..0,
    });
    let mut claims = CLAIMS.lock().expect("ports are left");
    loop {
        match claims.unused.next().map(loopback) {
            Some(address) if can_bind(address) => return address,
            Some(_) => {}
            None => claims.claim_block(),
        }
    }
}

impl Claims {
    fn claim_block(&mut self) {
        let (first, listener) = (PORTS.step_by(BLOCK.into()))
            .find_map(|port| Some((port, TcpListener::bind(loopback(port)).ok()?)))
            .expect("a block of ports is free");
        self.listeners.push(listener);
        self.unused = first + 1..first + BLOCK;
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Does not listen: a child that another thread has just forked keeps the socket open until its
/// `exec`, and would accept the connections of the test meanwhile.
fn can_bind(address: SocketAddr) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("SO_REUSEADDR");
    socket.bind(&address.into()).is_ok()
}
