//! Spreads the requests to one origin over several HTTP/2 connections.
//!
//! Providers limit the concurrent streams of a connection (100 is common), and
//! further requests would silently queue. Each lane is a client with connections
//! of its own. Lanes are filled in order, so that light traffic keeps one warm
//! connection. A request leaves its lane when the response body is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::stream_limit::StreamLimit;

/// Requests on one lane before the next one is used, unless its connection allows fewer.
const STREAMS: usize = 64;
/// Lanes of an origin that may speak HTTP/2: 8,192 requests at once before
/// lanes are filled beyond `STREAMS`.
const LANES: usize = 128;

/// Several clients of one origin, each with connections of its own.
#[derive(Debug)]
pub(super) struct StreamBalancer<C>(Box<[Lane<C>]>);

#[derive(Debug)]
struct Lane<C> {
    client: C,
    streams: Arc<AtomicUsize>,
    limit: StreamLimit,
}

/// Counts a request on its lane until it is dropped.
#[derive(Debug)]
pub(super) struct StreamPermit(Option<Arc<AtomicUsize>>);

impl<C> StreamBalancer<C> {
    /// HTTP/1.1 has one request per connection and needs one lane.
    pub(super) fn single(client: impl Fn(StreamLimit) -> C) -> Self {
        StreamBalancer([Lane::new(StreamLimit::default(), client)].into())
    }

    /// Lanes for an origin that may speak HTTP/2. An unused lane has no
    /// connection.
    pub(super) fn several(mut client: impl FnMut(StreamLimit) -> C) -> Self {
        let lane = |_| Lane::new(StreamLimit::default(), &mut client);
        StreamBalancer((0..LANES).map(lane).collect())
    }

    /// Returns empty lanes with new clients and the known limits.
    pub(super) fn renewed(&self, client: impl Fn(StreamLimit) -> C) -> Self {
        let lane = |lane: &Lane<C>| Lane::new(lane.limit.clone(), &client);
        StreamBalancer(self.0.iter().map(lane).collect())
    }

    /// Returns the first lane with room, or the least used one.
    pub(super) fn take(&self) -> (&C, StreamPermit) {
        if let [only] = &*self.0 {
            return (&only.client, StreamPermit(None));
        }
        // For lanes that have not connected yet.
        let expected = self.0[0].limit.get().unwrap_or(0).max(1);
        let limit = |lane: &Lane<C>| lane.limit.get().unwrap_or(expected).min(STREAMS);
        let room = self.0.iter().find(|lane| lane.enter_below(limit(lane)));
        let lane = room.unwrap_or_else(|| {
            let emptiest = self
                .0
                .iter()
                .min_by_key(|lane| lane.streams.load(Ordering::Relaxed));
            let lane = emptiest.unwrap_or(&self.0[0]);
            lane.streams.fetch_add(1, Ordering::Relaxed);
            lane
        });
        (&lane.client, StreamPermit(Some(Arc::clone(&lane.streams))))
    }
}

impl<C> Lane<C> {
    fn new(limit: StreamLimit, client: impl FnOnce(StreamLimit) -> C) -> Self {
        Lane {
            client: client(limit.clone()),
            limit,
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
        StreamBalancer::several(|limit| {
            limit.set(100);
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
    fn each_lane_keeps_to_the_limit_of_its_connection() {
        let lanes = numbered();
        lanes.0[0].limit.set(2);
        lanes.0[1].limit.set(0);
        let seats: Vec<_> = (0..6).map(|_| lanes.take()).collect();
        let taken: Vec<usize> = seats.iter().map(|(lane, _)| **lane).collect();
        assert_eq!(taken, [0, 0, 2, 2, 2, 2]);
    }

    #[test]
    fn full_lanes_are_filled_evenly() {
        let lanes = numbered();
        let seats: Vec<_> = (0..LANES * (STREAMS + 1)).map(|_| lanes.take().1).collect();
        let counts = || {
            lanes
                .0
                .iter()
                .map(|lane| lane.streams.load(Ordering::Relaxed))
        };
        assert!(counts().all(|streams| streams == STREAMS + 1));
        drop(seats);
        assert!(counts().all(|streams| streams == 0));
    }

    #[test]
    fn a_single_lane_counts_nothing() {
        let lanes = StreamBalancer::single(drop);
        let (_, permit) = lanes.take();
        assert!(permit.0.is_none());
    }
}
