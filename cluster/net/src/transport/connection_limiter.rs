//! Limits the connections of peers that are not authenticated yet.
//!
//! At most `ConnectionLimiter::most` connections are served at a time, and at most a quarter of
//! them from one IP address, so that idle connections of one host cannot lock out the others.
//! Dropping the limiter aborts the tasks that serve them.

use std::collections::HashMap;
use std::net::IpAddr;

use tokio::task::{Id, JoinError, JoinSet};

/// The tasks that serve connections, each with the IP address of its peer.
#[derive(Debug)]
pub struct ConnectionLimiter<T> {
    tasks: JoinSet<T>,
    sources: HashMap<Id, IpAddr>,
    most: usize,
}

impl<T: Send + 'static> ConnectionLimiter<T> {
    pub fn new(most: usize) -> Self {
        Self {
            tasks: JoinSet::new(),
            sources: HashMap::new(),
            most,
        }
    }

    /// Returns true if one more connection from `source` is allowed.
    pub fn has_capacity_for(&self, source: IpAddr) -> bool {
        let same = self.sources.values().filter(|other| **other == source);
        self.sources.len() < self.most && same.count() < self.most / 4
    }

    /// Spawns the task that serves a connection from `source`.
    pub fn serve(&mut self, source: IpAddr, serving: impl Future<Output = T> + Send + 'static) {
        let id = self.tasks.spawn(serving).id();
        self.sources.insert(id, source);
    }

    /// Waits until a task ends. Returns `None` at once if there are none. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<T, JoinError>> {
        let ended = self.tasks.join_next_with_id().await?;
        let id = match &ended {
            Ok((id, _)) => *id,
            Err(error) => error.id(),
        };
        self.sources.remove(&id);
        Some(ended.map(|(_, result)| result))
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn one_address_leaves_places_for_the_others() {
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let mut guests = ConnectionLimiter::new(8);
        guests.serve(one, futures(true));
        assert!(guests.has_capacity_for(one));
        guests.serve(one, futures(false));
        assert!(!guests.has_capacity_for(one) && guests.has_capacity_for(other));
        assert!(matches!(guests.next().await, Some(Ok(()))));
        assert!(guests.has_capacity_for(one));
        for last in 3..10 {
            guests.serve(IpAddr::from([10, 0, 0, last]), futures(true));
        }
        assert!(!guests.has_capacity_for(other), "the limit is reached");
    }

    async fn futures(stays: bool) {
        if stays {
            pending().await
        } else {
            ready(()).await
        }
    }
}
