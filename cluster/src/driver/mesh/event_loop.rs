//! The event loop: passes one event at a time to the core, then executes the effects.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use cluster_core::bound::Bound;
use cluster_core::lease::LeaseInput;
use cluster_core::message::{Frame, WireCell};
use cluster_core::origin::{NodeKey, Origin};
use cluster_core::reachability::{ExchangeFailure, ProbeOutcome};
use cluster_core::view::DegradedReason;
use cluster_core::{ClaimInput, ClusterEvent, Command, Core, Diagnosis, Effect, Input, Now};
use cluster_net::discovery::Discovery;
use cluster_net::transport::grpc::{FRAMES, LinkContext, LinkEvent, ReceiveBudget, dial, probe};
use cluster_net::transport::network::Network;
use cluster_net::transport::seal::Sealer;
use cluster_net::transport::socket::Sockets;
use cluster_net::transport::tcp::{ExchangeRequest, ask};
use cluster_net::transport::traffic::TrafficCounters;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::cell_log_writer::CellLogWriter;
use super::core_setup::new_core;
use super::endpoints::Endpoints;
use super::handover::{HandoverReader, HandoverWriter, finish_leases};
use super::links::OpenLinks;
use super::seeds::{OwnAddresses, Seeds};
use super::sources::{BackgroundResult, DriverEvent, EventSources};
use super::{DriverOutputs, Mesh};
use crate::cell_log::CellLog;
use crate::driver::DriverRequest;
use crate::driver::{ClaimDriver, ClusterClock, LeaseDriver, StoreWorker};
use crate::entity_log::EntityLog;
use crate::handover_log::HandoverLog;

/// Longest interval between two published views.
const VIEW_EVERY: Duration = Duration::from_millis(100);

/// The shortest interval between two published views, which applies while the cluster's state is changing.
const NEWS_EVERY: Duration = Duration::from_millis(20);

/// Time for the last messages to be sent after the node has left.
const GOODBYE: Duration = Duration::from_millis(300);

/// The maximum number of concurrent background tasks, such as exchanges and port probes. Links do
/// not count. Further exchanges and probes fail at once.
const MAX_BACKGROUND_TASKS: usize = 256;

/// The core of this node, together with the sockets, links and tasks that execute its effects.
pub(super) struct EventLoop {
    core: Core,
    clock: Arc<ClusterClock>,
    outputs: DriverOutputs,
    store_worker: StoreWorker,
    cell_log_writer: Arc<CellLogWriter>,
    claims: ClaimDriver,
    leases: LeaseDriver,
    handover_log: HandoverLog,
    /// Reads the handover log of the previous process. `None` while a read is running, and after
    /// the final read.
    handover_reader: Option<HandoverReader>,
    entities: EntityLog,
    /// The revision of the entity log that was last reported to the core.
    read: u64,
    seeds: Seeds,
    discovery: Option<Discovery>,
    network: Network,
    sealer: Sealer,
    traffic: TrafficCounters,
    link_context: LinkContext,
    link_events: mpsc::Receiver<LinkEvent>,
    links: OpenLinks,
    background_tasks: JoinSet<BackgroundResult>,
    pending_exchanges: BTreeMap<u64, oneshot::Sender<Vec<u8>>>,
    questions: u64,
    diagnoses: BTreeMap<u64, SyncSender<Diagnosis>>,
    diagnosed: u64,
    /// Inputs that the driver has produced itself. They reach the core at the next tick.
    pending: VecDeque<Input>,
    published_at: Duration,
    view_changed: bool,
    fatal: fn(&str),
    data_dir: PathBuf,
}

/// Creates the core and the event loop, and starts to accept connections. Without sockets the node
/// communicates through brokers.
pub(super) async fn begin(
    mesh: Mesh,
    sockets: Option<Sockets>,
) -> io::Result<(EventLoop, EventSources)> {
    let (parts, sealer) = (mesh.parts, mesh.sealer);
    // The cell log is opened only here, because a previous process writes to its log until it has
    // released the sockets.
    let (cell_log_writer, logged) =
        CellLogWriter::open(CellLog::new(&parts.data_dir, parts.me)).await;
    let (config, traffic) = (&parts.config, TrafficCounters::default());
    let mut endpoints = match sockets {
        Some(sockets) => Endpoints::direct(config, sockets, parts.me, &sealer, &traffic)?,
        None => Endpoints::through_brokers(config, parts.me)?
            .ok_or_else(|| io::Error::other("no socket is bound"))?,
    };
    let (advertised, grpc_port) = (endpoints.advertised, endpoints.grpc_port);
    let discovery = endpoints.discovery.take();
    let core = new_core(&parts, &endpoints, logged);
    let (link_events, received_events) = mpsc::channel(FRAMES);
    let network = endpoints.network.clone();
    let link_context = LinkContext {
        credentials: mesh.credentials,
        hello: core.hello(),
        network: network.clone(),
        dial_timeout: config.dial_timeout,
        link_events,
        receive_budget: ReceiveBudget::default(),
        traffic: traffic.clone(),
        numbers: Arc::default(),
    };
    let (me, replies, requests) = (parts.me, parts.replies, mesh.requests);
    let sources = EventSources::open(endpoints, &sealer, me, &link_context, replies, requests);
    tracing::info!(%advertised, grpc_port, node = config.node_id, "joining the cluster");
    let bound = config.gossip_bind;
    let seeds = Seeds::new(config, OwnAddresses { advertised, bound });
    let handover_log = HandoverLog::new(&parts.data_dir, parts.me);
    let event_loop = EventLoop {
        core,
        clock: parts.clock,
        outputs: mesh.outputs,
        store_worker: parts.store_worker,
        cell_log_writer,
        claims: mesh.claims,
        leases: parts.leases,
        handover_reader: Some(HandoverReader::new(handover_log.clone(), parts.status)),
        handover_log,
        entities: parts.entities,
        read: 0,
        seeds,
        discovery,
        network,
        sealer,
        links: OpenLinks::new(traffic.clone()),
        traffic,
        link_context,
        link_events: received_events,
        background_tasks: JoinSet::new(),
        pending_exchanges: BTreeMap::new(),
        questions: 0,
        diagnoses: BTreeMap::new(),
        diagnosed: 0,
        pending: VecDeque::new(),
        published_at: Duration::ZERO,
        view_changed: true,
        fatal: config.fatal,
        data_dir: parts.data_dir,
    };
    Ok((event_loop, sources))
}

impl EventLoop {
    /// Runs until a handover or `stopped`, then leaves the cluster and waits for `stopped`. Returns an
    /// error if the node no longer accepts connections.
    pub(super) async fn run(
        mut self,
        mut sources: EventSources,
        mut stopped: oneshot::Receiver<()>,
    ) -> io::Result<StoreWorker> {
        let hands_over = loop {
            tokio::select! {
                runs = self.step(&mut sources) => if !runs? {
                    break true;
                },
                _ = &mut stopped => {
                    self.apply_input(Input::Command(Command::Drain));
                    break false;
                }
            }
        };
        if hands_over {
            self.leases.hand_over();
        }
        self.apply_input(Input::Command(Command::Leave));
        self.execute_effects(&sources);
        let until = tokio::time::Instant::now() + GOODBYE;
        while tokio::time::timeout_at(until, self.step(&mut sources))
            .await
            .is_ok()
        {}
        self.publish(&sources);
        tracing::info!("left the cluster");
        if !hands_over {
            finish_leases(&mut self.core, &self.clock, &mut self.leases).await;
            if let Some(discovery) = self.discovery {
                discovery.deregister().await;
            }
            return Ok(self.store_worker);
        }
        let (mut writer, store_worker) = self.into_handover_writer();
        // The new process waits for the sockets before it starts, so it finds what is written
        // before they close.
        writer.write().await;
        Box::pin(writer.run(&store_worker, sources.close(), stopped)).await;
        Ok(store_worker)
    }

    /// Drops the links and outputs of the event loop, and keeps only what a handover needs.
    fn into_handover_writer(self) -> (HandoverWriter, StoreWorker) {
        let writer = HandoverWriter::new(self.core, self.clock, self.handover_log, self.leases);
        (writer, self.store_worker)
    }

    /// Waits for one event and handles it. Returns false if this node should leave. Cancel safe.
    async fn step(&mut self, sources: &mut EventSources) -> io::Result<bool> {
        tokio::select! {
            event = sources.next(&mut self.background_tasks) => match event {
                DriverEvent::End | DriverEvent::Request(DriverRequest::Command(Command::Leave)) => {
                    return Ok(false);
                }
                DriverEvent::ListenerFailed => {
                    return Err(io::Error::other("a listener task has ended"));
                }
                event => self.handle_event(event, sources),
            },
            Some(event) = self.link_events.recv() => self.on_link_event(event),
            input = self.leases.next() => self.apply_input_quietly(Input::Lease(input)),
            Some(input) = self.claims.next() => self.apply_input_quietly(Input::Claim(input)),
            // Yielding lets all ready events run before claims are flushed, so a busier node sends
            // larger batches.
            () = tokio::task::yield_now(), if self.core.has_claims_to_flush() => {
                self.apply_input_quietly(Input::Claim(ClaimInput::Flush));
            }
        }
        self.execute_effects(sources);
        Ok(true)
    }

    fn handle_event(&mut self, event: DriverEvent, sources: &EventSources) {
        match event {
            DriverEvent::Tick => self.tick(sources),
            DriverEvent::Refresh => self.refresh_peers_and_certificates(),
            DriverEvent::Datagram(bytes) => self.apply_input_quietly(Input::Datagram(bytes)),
            DriverEvent::ExchangeRequest(request) => self.on_exchange_request(request),
            DriverEvent::Reply(reply) => self.apply_input(Input::Store(reply)),
            DriverEvent::Request(DriverRequest::Command(command)) => {
                self.apply_input(Input::Command(command))
            }
            DriverEvent::Request(DriverRequest::Diagnose(found)) => self.diagnose(found),
            #[cfg(test)]
            DriverEvent::Request(DriverRequest::Call(function)) => function(),
            DriverEvent::Background(result) => self.on_background_result(result),
            DriverEvent::Discovered(found) => {
                self.seeds.set_discovered(found);
                self.update_seeds();
            }
            DriverEvent::End | DriverEvent::ListenerFailed => {}
        }
    }

    fn now(&self) -> Now {
        self.clock.read()
    }

    /// Passes an input to the core and marks the view as changed.
    fn apply_input(&mut self, input: Input) {
        self.view_changed = true;
        self.apply_input_quietly(input);
    }

    fn apply_input_quietly(&mut self, input: Input) {
        self.clock.drive(|now| {
            self.core.handle(input, now);
            self.core.offset()
        });
    }

    fn tick(&mut self, sources: &EventSources) {
        for input in std::mem::take(&mut self.pending) {
            self.apply_input(input);
        }
        let revision = self.entities.revision();
        if std::mem::replace(&mut self.read, revision) != revision {
            self.apply_input_quietly(Input::EntitiesRead { revision });
        }
        for command in self.outputs.view_publisher.take_late() {
            self.apply_input(Input::Command(command));
        }
        self.clock.drive(|now| {
            self.core.tick(now);
            self.core.offset()
        });
        self.claims.set_timeout(self.core.claim_wait());
        self.read_handover_log();
        let age = self.now().mono.saturating_sub(self.published_at);
        if age >= VIEW_EVERY || self.view_changed && age >= NEWS_EVERY {
            self.publish(sources);
        }
    }

    fn read_handover_log(&mut self) {
        let now = self.now().mono;
        let is_due = |reader: &mut HandoverReader| self.core.knows_clock() && reader.is_due(now);
        if let Some(reader) = self.handover_reader.take_if(is_due) {
            self.background_tasks
                .spawn_blocking(move || BackgroundResult::HandoverLogRead(reader.read(now).into()));
        }
    }

    fn publish(&mut self, sources: &EventSources) {
        let now = self.now();
        let mut view = self.core.view(now);
        let linked = view
            .members
            .iter()
            .filter(|it| it.link_up)
            .map(|it| it.address);
        if self.discovery.is_some() && self.seeds.misses_cluster(linked, now.mono) {
            view.degraded.push(DegradedReason::Discovery);
        }
        self.traffic.fill(&mut view.figures);
        view.figures.secret = Some(self.sealer.keys().ring().first().id());
        view.figures.secrets_in_use = sources.datagrams.keys_in_use();
        self.outputs.view_publisher.publish(view);
        self.published_at = now.mono;
        self.view_changed = false;
    }

    /// Resolves the peers' names and reloads the certificates.
    fn refresh_peers_and_certificates(&mut self) {
        let credentials = self.link_context.credentials.clone();
        self.background_tasks.spawn_blocking(move || {
            credentials.reload_files();
            BackgroundResult::Done
        });
        if self.seeds.discovers() {
            // Recompute the seeds periodically, because a node that discovery no longer lists
            // counts only for a while.
            self.update_seeds();
        }
        if let Some(looking) = self.seeds.start_lookup() {
            self.background_tasks
                .spawn(async { BackgroundResult::Seeds(looking.await) });
        }
    }

    fn on_exchange_request(&mut self, ExchangeRequest { content, answer }: ExchangeRequest) {
        // Forget the exchanges whose peer has given up waiting for the response.
        self.pending_exchanges
            .retain(|_, answer| !answer.is_closed());
        self.questions += 1;
        self.pending_exchanges.insert(self.questions, answer);
        self.apply_input_quietly(Input::ExchangeRequested {
            exchange: self.questions,
            bytes: content,
        });
    }

    fn diagnose(&mut self, found: SyncSender<Diagnosis>) {
        self.diagnosed += 1;
        let id = self.diagnosed;
        self.diagnoses.insert(id, found);
        self.apply_input(Input::Command(Command::Diagnose { id }));
    }

    fn on_link_event(&mut self, event: LinkEvent) {
        match event {
            LinkEvent::Up(up) => {
                let (link, hello) = (up.link, up.hello.clone());
                self.links.open(up);
                self.apply_input(Input::LinkUp { link, hello });
            }
            LinkEvent::Frame {
                link,
                node,
                frame,
                permit: _permit,
            } if self.links.is_open(link) => {
                let quiet = is_quiet(&frame);
                let input = Input::Frame { link, node, frame };
                if quiet {
                    self.apply_input_quietly(input)
                } else {
                    self.apply_input(input)
                }
            }
            LinkEvent::Frame { .. } => {}
            LinkEvent::Down { link, node } => {
                if self.links.close(link).is_some() {
                    self.apply_input(Input::LinkDown { link, node });
                }
            }
            LinkEvent::Failed { node, refused } => {
                self.links.dial_ended(node);
                self.apply_input(Input::DialFailed { node, refused });
            }
        }
    }

    fn on_background_result(&mut self, result: BackgroundResult) {
        match result {
            BackgroundResult::Answered { to, result } => {
                let is_closed = result == Err(ExchangeFailure::Refused);
                if (is_closed || result.is_ok()) && self.seeds.note_port(to, is_closed) {
                    self.update_seeds();
                }
                self.apply_input_quietly(Input::ExchangeCompleted { to, result });
            }
            BackgroundResult::Probed { node, outcome } => {
                self.apply_input(Input::Probed { node, outcome })
            }
            BackgroundResult::Seeds(found) => {
                self.seeds.take(found);
                self.update_seeds();
            }
            BackgroundResult::CellsLogged { ok } => {
                self.apply_input_quietly(Input::CellsLogged { ok });
            }
            BackgroundResult::HandoverLogRead(read) => {
                let (input, reader) = *read;
                if reader.is_none() {
                    let read = self.leases.predecessor_reader();
                    self.background_tasks
                        .spawn_blocking(|| BackgroundResult::LeasesReturned(read()));
                }
                self.handover_reader = reader;
                self.apply_input_quietly(input);
            }
            BackgroundResult::LeasesReturned(saved) => {
                self.apply_input_quietly(Input::Lease(LeaseInput::Returned(saved)));
            }
            BackgroundResult::Done => {}
        }
    }

    /// Passes the seed addresses and the expected number of nodes to the core.
    fn update_seeds(&mut self) {
        let seeds = self.seeds.resolved(self.now().mono);
        let nodes = seeds.nodes;
        self.apply_input(Input::Command(Command::SetConfigured { nodes }));
        if !seeds.others.is_empty() || seeds.unknown == 0 {
            self.apply_input(Input::Command(Command::SetSeeds(seeds.others)));
        }
    }

    /// Performs the I/O that the core has requested since the last call.
    fn execute_effects(&mut self, sources: &EventSources) {
        for effect in self.core.take_effects() {
            match effect {
                Effect::Datagram { to, bytes } => sources.datagrams.send(to, &bytes),
                Effect::Exchange { to, bytes } => self.exchange(to, bytes),
                Effect::AnswerExchange { exchange, bytes } => {
                    if let Some(answer) = self.pending_exchanges.remove(&exchange) {
                        // The requesting peer may have disconnected.
                        let _ = answer.send(bytes);
                    }
                }
                Effect::Dial { node, name, addr } => {
                    if self.links.begin_dial(node) {
                        tokio::spawn(dial(self.link_context.clone(), node, name, addr));
                    }
                }
                Effect::CloseLink { link } => {
                    let closed = self.links.close(link);
                    self.on_link_closed(closed);
                }
                Effect::Frame { link, frame } => {
                    let closed = self.links.send(link, frame);
                    self.on_link_closed(closed);
                }
                Effect::ProbeLink { node, addr } => self.probe(node, addr),
                Effect::Store(request) => {
                    if let Err(refused) = self.store_worker.send(request) {
                        self.pending.push_back(Input::Store(*refused));
                    }
                }
                Effect::LogCells(cells) => self.log_cells(cells),
                Effect::SaveKnownNodes(known) => {
                    let data_dir = self.data_dir.clone();
                    self.background_tasks.spawn_blocking(move || {
                        super::known_nodes::save(&data_dir, &known);
                        BackgroundResult::Done
                    });
                }
                Effect::ClaimDecided { id, outcome } => self.claims.wake(id, outcome),
                Effect::Lease(effect) => self.leases.execute(effect),
                Effect::Offer { after, entities } => {
                    if self.entities.offer(after, entities) {
                        self.outputs.event_queue.push(ClusterEvent::EntitiesChanged);
                    }
                }
                Effect::ClusterEvent(event) => {
                    if !self.outputs.event_queue.push(event) {
                        tracing::error!("the cluster event queue is full: an event was dropped");
                        self.pending
                            .push_back(Input::Command(Command::ReportBound(Bound::Events)));
                    }
                }
                Effect::Fatal(reason) => (self.fatal)(reason),
                Effect::Diagnosed { id, diagnosis } => {
                    if let Some(found) = self.diagnoses.get(&id) {
                        // The finding is dropped if the caller of the diagnosis has gone or does not read.
                        let _ = found.try_send(diagnosis);
                    }
                }
                Effect::DiagnosisEnded { id } => drop(self.diagnoses.remove(&id)),
            }
        }
    }

    /// Reports a closed link to the core at the next tick, because the core's effects are being
    /// executed now.
    fn on_link_closed(&mut self, closed: Option<(u64, NodeKey)>) {
        if let Some((link, node)) = closed {
            self.pending.push_back(Input::LinkDown { link, node });
        }
    }

    fn log_cells(&mut self, cells: Vec<(Origin, WireCell)>) {
        let (writer, now) = (Arc::clone(&self.cell_log_writer), self.now().wall);
        self.background_tasks.spawn_blocking(move || {
            let ok = writer.append(&cells, now);
            BackgroundResult::CellsLogged { ok }
        });
    }

    fn exchange(&mut self, to: SocketAddr, bytes: Vec<u8>) {
        if self.background_tasks.len() >= MAX_BACKGROUND_TASKS {
            let result = Err(ExchangeFailure::NoRoom);
            self.pending
                .push_back(Input::ExchangeCompleted { to, result });
            return;
        }
        let sealer = self.sealer.clone();
        let (traffic, network) = (self.traffic.clone(), self.network.clone());
        self.background_tasks.spawn(async move {
            let result = ask(&sealer, &network, to, &bytes, &traffic).await;
            BackgroundResult::Answered { to, result }
        });
    }

    fn probe(&mut self, node: NodeKey, addr: SocketAddr) {
        if self.background_tasks.len() >= MAX_BACKGROUND_TASKS {
            let outcome = ProbeOutcome::Skipped;
            self.pending.push_back(Input::Probed { node, outcome });
            return;
        }
        let network = self.network.clone();
        self.background_tasks.spawn(async move {
            let outcome = probe(&network, addr).await;
            BackgroundResult::Probed { node, outcome }
        });
    }
}

/// Returns true for frequent frames that change too little to publish a new `ClusterView` early.
fn is_quiet(frame: &Frame) -> bool {
    matches!(
        frame,
        Frame::Cells(_)
            | Frame::Claims(_)
            | Frame::Lease(_)
            | Frame::Ack(_)
            | Frame::Digest(_)
            | Frame::Relay(_)
            | Frame::Ping { .. }
            | Frame::Pong { .. }
            | Frame::Suspect { .. }
            | Frame::Verdict { .. }
    )
}
