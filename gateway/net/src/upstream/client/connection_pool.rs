//! The connections of one runtime to one origin.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::addresses::Address;
use super::http1::Http1Connection;
use super::http2::{Http2Connection, Http2Stream};
use crate::upstream::error::ConnectError;

/// Providers and their load balancers commonly close idle connections after 60 s. Closing earlier
/// avoids sending a request into a closing connection.
const IDLE_MAX: Duration = Duration::from_secs(55);
/// A connection takes requests for four to five minutes, so that traffic reaches new servers behind an
/// address. The spread keeps connections from being replaced together.
const AGE_MAX: Duration = Duration::from_secs(300);
/// On a busy node, thousands of responses can end before the next requests begin.
const IDLE_CONNECTIONS_MAX: usize = 4_096;

/// Other threads lock it only to drain it.
pub(super) type SharedPool = Arc<Mutex<ConnectionPool>>;

#[derive(Default)]
pub(super) struct ConnectionPool {
    /// Those without a request, the most recently used last.
    http1: Vec<Pooled<Http1Connection>>,
    /// They are filled in order, so that light traffic keeps one warm.
    http2: Vec<Pooled<Http2Connection>>,
    /// The newest handshake, and how many more requests its connection is expected to take.
    handshake: Option<(watch::Receiver<Option<ConnectError>>, usize)>,
    /// A request has come since the last [`ConnectionPool::expire`].
    was_used: bool,
}

/// A connection, and what decides whether it is used again.
pub(super) struct Pooled<C> {
    pub(super) connection: C,
    pub(super) address: Arc<Address>,
    expires_at: Instant,
    used_at: Instant,
}

/// Room for one request.
pub(super) enum Slot {
    Http1(Pooled<Http1Connection>),
    Http2(Http2Stream, Arc<Address>),
}

/// The part of a request in a handshake. The channel reports a failure, and closes otherwise.
pub(super) enum Handshake {
    Lead(watch::Sender<Option<ConnectError>>),
    Follow(watch::Receiver<Option<ConnectError>>),
}

impl<C> Pooled<C> {
    pub(super) fn new(connection: C, address: Arc<Address>) -> Self {
        let used_at = Instant::now();
        let expires_at = used_at + AGE_MAX.mul_f32(rand::random_range(0.8..1.0));
        Pooled {
            connection,
            address,
            expires_at,
            used_at,
        }
    }

    fn is_current(&self, now: Instant) -> bool {
        now < self.expires_at
            && now < self.used_at + IDLE_MAX
            && !self.address.is_removed.load(Relaxed)
    }
}

impl ConnectionPool {
    /// Returns room on a connection to an address that `accepts`.
    pub(super) fn take(&mut self, accepts: impl Fn(&Address) -> bool) -> Option<Slot> {
        self.was_used = true;
        let now = Instant::now();
        let has_room =
            |it: &Pooled<Http2Connection>| it.connection.has_room() && accepts(&it.address);
        while let Some(index) = self.http2.iter().position(has_room) {
            let shared = &mut self.http2[index];
            if shared.is_current(now) && shared.connection.is_reusable() {
                shared.used_at = now;
                let stream = shared.connection.open_stream();
                return Some(Slot::Http2(stream, Arc::clone(&shared.address)));
            }
            self.http2.remove(index);
        }
        while let Some(index) = self.http1.iter().rposition(|it| accepts(&it.address)) {
            let mut idle = self.http1.remove(index);
            if idle.is_current(now) && idle.connection.is_reusable() {
                return Some(Slot::Http1(idle));
            }
        }
        None
    }

    /// Joins the running handshake, or begins one for a connection with room for `capacity` requests.
    pub(super) fn join_handshake(&mut self, capacity: usize) -> Handshake {
        if let Some((result, room @ 1..)) = &mut self.handshake
            && result.has_changed().is_ok()
        {
            *room -= 1;
            return Handshake::Follow(result.clone());
        }
        let (sender, result) = watch::channel(None);
        self.handshake = Some((result, capacity - 1));
        Handshake::Lead(sender)
    }

    pub(super) fn add_http2(&mut self, connection: Pooled<Http2Connection>) {
        self.http2.push(connection);
    }

    pub(super) fn release_http1(&mut self, mut idle: Pooled<Http1Connection>) {
        idle.used_at = Instant::now();
        if self.http1.len() < IDLE_CONNECTIONS_MAX && idle.connection.is_reusable() {
            self.http1.push(idle);
        }
    }

    /// Drops the connections that have delivered no response since `since`.
    pub(super) fn drain_silent(&mut self, since: Instant) {
        self.http1.retain(|idle| idle.used_at > since);
        self.http2
            .retain(|shared| shared.connection.responded_at() > since);
    }

    /// Drops the connections that no request would take. Returns true if the pool is in use.
    pub(super) fn expire(&mut self) -> bool {
        let now = Instant::now();
        self.http1
            .retain_mut(|it| it.is_current(now) && it.connection.is_reusable());
        self.http2
            .retain_mut(|it| it.is_current(now) && it.connection.is_reusable());
        std::mem::take(&mut self.was_used) || !self.http1.is_empty() || !self.http2.is_empty()
    }
}
