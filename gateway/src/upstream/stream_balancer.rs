//! Spreads the requests to one origin over several HTTP/2 connections.
//!
//! Providers limit the concurrent streams of a connection (100 is common), and
//! further requests would silently queue. Each lane is a client with connections
//! of its own. Lanes are filled in order, so that light traffic keeps one warm
//! connection. A request leaves its lane when the response body is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::stream_limit::StreamLimit;

/// Requests on one lane before the next one is used, unless the origin allows fewer.
const STREAMS: usize = 64;
/// Lanes of an origin that may speak HTTP/2: 8,192 requests at once before
/// lanes are filled beyond `STREAMS`.
const LANES: usize = 128;

/// Several clients of one origin, each with connections of its own.
#[derive(Debug)]
pub(super) struct StreamBalancer<C> {
    lanes: Box<[Lane<C>]>,
    limit: StreamLimit,
}

#[derive(Debug)]
struct Lane<C> {
    client: C,
    streams: Arc<AtomicUsize>,
}

/// Counts a request on its lane until it is dropped.
#[derive(Debug)]
pub(super) struct StreamPermit(Option<Arc<AtomicUsize>>);

impl<C> StreamBalancer<C> {
    /// HTTP/1.1 has one request per connection and needs one lane.
    pub(super) fn single(client: C) -> Self {
        StreamBalancer {
            lanes: [Lane::new(client)].into(),
            limit: StreamLimit::default(),
        }
    }

    /// Lanes for an origin that may speak HTTP/2. An unused lane has no
    /// connection.
    pub(super) fn several(limit: StreamLimit, mut client: impl FnMut() -> C) -> Self {
        let lanes = (0..LANES).map(|_| Lane::new(client())).collect();
        StreamBalancer { lanes, limit }
    }

    /// Returns the first lane with room, or the least used one.
    pub(super) fn take(&self) -> (&C, StreamPermit) {
        if let [only] = &*self.lanes {
            return (&only.client, StreamPermit(None));
        }
        let streams = self.limit.get().min(STREAMS);
        let room = self.lanes.iter().find(|lane| lane.enter_below(streams));
        let lane = room.unwrap_or_else(|| {
            let emptiest = self
                .lanes
                .iter()
                .min_by_key(|lane| lane.streams.load(Ordering::Relaxed));
            let lane = emptiest.unwrap_or(&self.lanes[0]);
            lane.streams.fetch_add(1, Ordering::Relaxed);
            lane
        });
        (&lane.client, StreamPermit(Some(Arc::clone(&lane.streams))))
    }
}

impl<C> Lane<C> {
    fn new(client: C) -> Self {
        Lane {
            client,
            streams: Arc::default(),
        }
    }

    fn enter_below(&self, limit: usize) -> bool {
        let more = |streams| (streams < limit).then_some(streams + 1);
        self.streams
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, more)
            .is_ok()
    }
}

impl Drop for StreamPermit {
    fn drop(&mut self) {
        if let Some(streams) = &self.0 {
            streams.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn numbered() -> StreamBalancer<usize> {
        let mut next = 0;
        let limit = StreamLimit::default();
        limit.set(100);
        StreamBalancer::several(limit, || {
            next += 1;
            next - 1
        })
    }

    #[test]
    fn the_first_lane_with_room_is_used() {
        let lanes = numbered();
        let mut seats = Vec::new();
        for request in 0..3 * STREAMS {
            let (lane, permit) = lanes.take();
            assert_eq!(*lane, request / STREAMS);
            seats.push(permit);
        }
        seats.drain(..STREAMS);
        assert_eq!(*lanes.take().0, 0);
    }

    #[test]
    fn full_lanes_are_filled_evenly() {
        let lanes = numbered();
        let seats: Vec<_> = (0..LANES * (STREAMS + 1)).map(|_| lanes.take().1).collect();
        let counts = || {
            lanes
                .lanes
                .iter()
                .map(|lane| lane.streams.load(Ordering::Relaxed))
        };
        assert!(counts().all(|streams| streams == STREAMS + 1));
        drop(seats);
        assert!(counts().all(|streams| streams == 0));
    }

    #[test]
    fn a_single_lane_counts_nothing() {
        let lanes = StreamBalancer::single(());
        let (_, permit) = lanes.take();
        assert!(permit.0.is_none());
    }
}
