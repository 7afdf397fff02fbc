//! The sources of events: yields one event at a time.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use cluster_core::lease_message::SavedLeases;
use cluster_core::origin::{NodeKey, Origin};
use cluster_core::reachability::{ExchangeFailure, ProbeOutcome};
use cluster_core::{Input, StoreReply, TICK};
use cluster_net::transport::grpc::{LinkContext, serve as serve_links};
use cluster_net::transport::network::Found;
use cluster_net::transport::seal::Sealer;
use cluster_net::transport::tcp::{ExchangeRequest, serve as serve_exchanges};
use cluster_net::transport::udp::GossipSocket;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Interval;

use super::endpoints::Endpoints;
use super::handover::HandoverReader;
use super::seeds::LookupResults;
use crate::driver::DriverRequest;
use crate::runtime::every;

/// How often the peers' names are resolved and the operator's certificates are read.
const REFRESH_EVERY: Duration = Duration::from_secs(10);

/// Most queued exchange requests of other nodes.
const QUESTIONS: usize = 16;

/// All event sources of the loop, except the links.
pub(super) struct EventSources {
    pub(super) datagrams: GossipSocket,
    questions: mpsc::Receiver<ExchangeRequest>,
    replies: mpsc::Receiver<StoreReply>,
    requests: mpsc::Receiver<DriverRequest>,
    discovered: watch::Receiver<Found>,
    ticks: Interval,
    refresh_ticks: Interval,
    /// The listener tasks. Dropping them also aborts the connections that they serve.
    accepting: JoinSet<()>,
    /// Dropping it shuts the server for links down gracefully.
    _serving: oneshot::Sender<()>,
}

/// One event that is not of a link.
pub(super) enum DriverEvent {
    Tick,
    /// Time to resolve names and read files again.
    Refresh,
    Datagram(Bytes),
    ExchangeRequest(ExchangeRequest),
    Reply(StoreReply),
    Request(DriverRequest),
    /// Discovery has found other addresses than before.
    Discovered(Found),
    Background(BackgroundResult),
    /// All handles were dropped.
    End,
    /// A listener task has ended.
    ListenerFailed,
}

/// The result of a background task.
pub(super) enum BackgroundResult {
    Answered {
        to: SocketAddr,
        result: Result<Bytes, ExchangeFailure>,
    },
    Probed {
        node: NodeKey,
        outcome: ProbeOutcome,
    },
    Seeds(LookupResults),
    CellsLogged {
        ok: bool,
    },
    HandoverLogRead(Box<(Input, Option<HandoverReader>)>),
    LeasesReturned(SavedLeases),
    /// The task has no result for the loop.
    Done,
}

impl EventSources {
    /// Starts to accept connections. Must be called within a Tokio runtime.
    pub(super) fn open(
        endpoints: Endpoints,
        sealer: &Sealer,
        me: Origin,
        links: &LinkContext,
        replies: mpsc::Receiver<StoreReply>,
        requests: mpsc::Receiver<DriverRequest>,
    ) -> Self {
        let traffic = links.traffic.clone();
        let (asked, questions) = mpsc::channel(QUESTIONS);
        let (serving, stopped) = oneshot::channel();
        let mut accepting = JoinSet::new();
        accepting.spawn(serve_exchanges(
            endpoints.exchanges,
            sealer.clone(),
            asked,
            traffic.clone(),
        ));
        accepting.spawn(serve_links(endpoints.links, links.clone(), stopped));
        Self {
            datagrams: GossipSocket::new(endpoints.datagrams, sealer.clone(), me, traffic),
            questions,
            replies,
            requests,
            discovered: endpoints.discovered,
            ticks: every(TICK),
            refresh_ticks: every(REFRESH_EVERY),
            accepting,
            _serving: serving,
        }
    }

    /// Closes the sockets, and returns the replies of the store.
    pub(super) fn close(self) -> mpsc::Receiver<StoreReply> {
        self.replies
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(
        &mut self,
        background_tasks: &mut JoinSet<BackgroundResult>,
    ) -> DriverEvent {
        loop {
            return tokio::select! {
                _ = self.ticks.tick() => DriverEvent::Tick,
                _ = self.refresh_ticks.tick() => DriverEvent::Refresh,
                content = self.datagrams.receive() => DriverEvent::Datagram(content),
                Some(asked) = self.questions.recv() => DriverEvent::ExchangeRequest(asked),
                Some(reply) = self.replies.recv() => DriverEvent::Reply(reply),
                Ok(()) = self.discovered.changed() => {
                    DriverEvent::Discovered(self.discovered.borrow_and_update().clone())
                }
                // Listener tasks run for ever unless they fail.
                Some(_) = self.accepting.join_next() => DriverEvent::ListenerFailed,
                request = self.requests.recv() => request.map_or(DriverEvent::End, DriverEvent::Request),
                Some(ended) = background_tasks.join_next() => match ended {
                    Ok(result) => DriverEvent::Background(result),
                    Err(error) => {
                        tracing::error!(%error, "a background task of the cluster panicked");
                        continue;
                    }
                },
            };
        }
    }
}
