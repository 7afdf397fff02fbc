//! Limits the open connections, in total and per client, and counts the HTTP/1
//! exchanges in progress.
//!
//! The limits hold at any time, whatever the order of opening and closing. A
//! permit is released when its connection ends, also by a panic. Memory is
//! bounded by the number of open connections.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

/// Number of locks, so that connections of different clients rarely contend.
const SHARDS: usize = 64;

/// Limits and counts open connections.
#[derive(Debug)]
pub struct ConnectionLimiter {
    max: usize,
    max_per_client: usize,
    open: AtomicUsize,
    exchanges: AtomicUsize,
    hasher: RandomState,
    shards: [Mutex<HashMap<IpAddr, usize>>; SHARDS],
}

/// Why a connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TooManyConnections {
    /// The total limit is reached.
    Everywhere,
    /// The limit of this client is reached.
    ForClient,
}

impl TooManyConnections {
    /// A short constant for metrics.
    pub fn label(self) -> &'static str {
        match self {
            TooManyConnections::Everywhere => "max_connections",
            TooManyConnections::ForClient => "max_connections_per_address",
        }
    }
}

/// Counts one open connection until it is dropped.
#[must_use = "an unused permit is released at once"]
#[derive(Debug)]
pub struct ConnectionPermit {
    of: Arc<ConnectionLimiter>,
    client: Option<IpAddr>,
}

/// Counts one HTTP/1 exchange in progress until it is dropped.
#[must_use = "an unused exchange ends at once"]
#[derive(Debug)]
pub struct Exchange<'a>(&'a AtomicUsize);

impl ConnectionLimiter {
    /// Allows `max` connections in total and `max_per_client` from one client.
    pub fn new(max: usize, max_per_client: usize) -> Arc<Self> {
        Arc::new(ConnectionLimiter {
            max,
            max_per_client,
            open: AtomicUsize::new(0),
            exchanges: AtomicUsize::new(0),
            hasher: RandomState::new(),
            shards: std::array::from_fn(|_| Mutex::default()),
        })
    }

    /// Connections open now.
    pub fn open(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// HTTP/1 exchanges in progress, from the first byte of a request to the
    /// last byte of its response.
    pub fn exchanges(&self) -> usize {
        self.exchanges.load(Ordering::Acquire)
    }

    /// Counts an exchange as in progress.
    pub(super) fn exchange(&self) -> Exchange<'_> {
        self.exchanges.fetch_add(1, Ordering::AcqRel);
        Exchange(&self.exchanges)
    }

    /// Acquires a permit for a connection from `address`. A connection without
    /// an address (a Unix socket) counts towards the total only.
    pub fn acquire(
        self: &Arc<Self>,
        address: Option<IpAddr>,
    ) -> Result<ConnectionPermit, TooManyConnections> {
        self.open
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |open| {
                (open < self.max).then_some(open + 1)
            })
            .map_err(|_| TooManyConnections::Everywhere)?;
        // From here on, dropping `permit` releases what was acquired so far.
        let mut permit = ConnectionPermit {
            of: Arc::clone(self),
            client: None,
        };
        if let Some(address) = address {
            permit.count_for(address)?;
        }
        Ok(permit)
    }

    fn enter_client(&self, client: IpAddr) -> bool {
        let mut counts = self.lock(&client);
        let count = counts.entry(client).or_insert(0);
        if *count < self.max_per_client {
            *count += 1;
            return true;
        }
        if *count == 0 {
            counts.remove(&client);
        }
        false
    }

    fn leave_client(&self, client: &IpAddr) {
        let mut counts = self.lock(client);
        match counts.get_mut(client) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(counts.remove(client)),
        }
    }

    fn lock(&self, client: &IpAddr) -> parking_lot::MutexGuard<'_, HashMap<IpAddr, usize>> {
        let shard = self.hasher.hash_one(client) as usize % SHARDS;
        // Each change is a single step, so a panic cannot leave half of one.
        self.shards[shard].lock()
    }
}

impl ConnectionPermit {
    /// Counts the connection for a client that is known only after `acquire`.
    pub(super) fn count_for(&mut self, address: IpAddr) -> Result<(), TooManyConnections> {
        let client = client(address);
        if !self.of.enter_client(client) {
            return Err(TooManyConnections::ForClient);
        }
        if let Some(before) = self.client.replace(client) {
            self.of.leave_client(&before);
        }
        Ok(())
    }
}

impl Drop for Exchange<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        if let Some(client) = &self.client {
            self.of.leave_client(client);
        }
        self.of.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What counts as one client: an IPv4 address, or the /64 network that an IPv6
/// client usually has to itself.
fn client(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => {
            let [a, b, c, d, ..] = v6.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        v4 => v4,
    }
}

#[cfg(test)]
mod tests;
