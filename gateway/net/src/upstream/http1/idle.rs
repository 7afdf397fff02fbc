//! The connections to one origin that wait for a request.

use std::io::ErrorKind;
use std::mem::MaybeUninit;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::runtime::{self, Handle};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::upstream::connector::{IDLE, MAX_IDLE};

/// How often expired connections are closed.
const SWEEP_EVERY: Duration = Duration::from_secs(5);

/// Idle connections. The mutex is held to add or remove one, never while a request waits.
#[derive(Debug, Default)]
pub(super) struct IdleConnections(Mutex<IdleList>);

#[derive(Debug, Default)]
struct IdleList {
    /// The newest one is the last.
    connections: Vec<IdleConnection>,
    sweeper: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct IdleConnection {
    socket: TcpStream,
    /// The runtime that gets the events of the socket.
    runtime: runtime::Id,
    since: Instant,
}

impl IdleConnections {
    /// Returns the newest usable connection. If this runtime has none, one of another runtime moves
    /// here, so that no request depends on another thread.
    pub(super) fn take(&self) -> Option<TcpStream> {
        let runtime = Handle::current().id();
        loop {
            let idle = {
                let all = &mut self.lock().connections;
                let own = all.iter().rposition(|idle| idle.runtime == runtime);
                all.remove(own.or(all.len().checked_sub(1))?)
            };
            if idle.since.elapsed() < IDLE && is_quiet(&idle.socket) {
                return match idle.runtime == runtime {
                    true => Some(idle.socket),
                    false => idle.socket.into_std().and_then(TcpStream::from_std).ok(),
                };
            }
        }
    }

    /// Keeps a connection if there is room.
    pub(super) fn put(self: &Arc<Self>, socket: TcpStream) {
        let Ok(runtime) = Handle::try_current() else {
            return;
        };
        let idle = IdleConnection {
            socket,
            runtime: runtime.id(),
            since: Instant::now(),
        };
        let mut list = self.lock();
        if list.connections.len() < MAX_IDLE {
            list.connections.push(idle);
        }
        // It ends with its runtime.
        if list.sweeper.as_ref().is_none_or(JoinHandle::is_finished) {
            list.sweeper = Some(runtime.spawn(sweep(Arc::downgrade(self))));
        }
    }

    /// Closes all connections.
    pub(super) fn clear(&self) {
        // They are closed after the mutex is released.
        let _closed = std::mem::take(&mut self.lock().connections);
    }

    fn lock(&self) -> MutexGuard<'_, IdleList> {
        // Each change is one statement.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns true if the server has neither closed the connection nor sent anything. The kernel knows
/// that sooner than a busy runtime.
fn is_quiet(socket: &TcpStream) -> bool {
    let peeked = SockRef::from(socket).peek(&mut [MaybeUninit::uninit()]);
    peeked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

async fn sweep(idle: Weak<IdleConnections>) {
    loop {
        tokio::time::sleep(SWEEP_EVERY).await;
        let Some(idle) = idle.upgrade() else {
            return;
        };
        let has_expired = |idle: &mut IdleConnection| idle.since.elapsed() >= IDLE;
        // They are closed after the mutex is released.
        let _expired: Vec<_> = idle
            .lock()
            .connections
            .extract_if(.., has_expired)
            .collect();
    }
}
