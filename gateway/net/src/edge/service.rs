//! The data service: the edge on its listening sockets.
//!
//! It shuts down by its own watch, not by the signal of the Pingora server. On
//! shutdown, the sockets are closed, HTTP/2 clients receive GOAWAY and idle
//! connections end. Until then, the sockets can be handed over to another
//! process.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use pingora_core::apps::HttpServerApp;
use pingora_core::listeners::{ConnectionFilter, ListenerConfig};
use pingora_core::server::{ListenFds, ShutdownWatch};
use pingora_core::services::Service as PingoraService;
use pingora_core::services::listening::Service;
use tokio::sync::{Semaphore, watch};

use super::{DataPorts, EdgeApp, PortError};

/// Most accept loops that are delayed at a time.
const DELAYS_MAX: u32 = 1024;

/// The data service, which shuts down by its own watch.
pub struct DataService<A> {
    inner: Service<EdgeApp<A>>,
    leaving: ShutdownWatch,
    sockets: ListeningSockets,
    /// The ports, and the watch that becomes `true` when they may open.
    ports: Option<(DataPorts, ShutdownWatch)>,
    /// See [`AcceptThrottle::delaying`].
    delaying: Arc<Semaphore>,
    failure: watch::Sender<Option<Arc<PortError>>>,
}

impl<A> fmt::Debug for DataService<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataService").finish_non_exhaustive()
    }
}

impl<A> DataService<A>
where
    A: HttpServerApp + Send + Sync + 'static,
{
    /// Serves `app` until `leaving` becomes `true`. It has no listener yet.
    pub fn new(app: EdgeApp<A>, leaving: ShutdownWatch) -> Self {
        DataService {
            inner: Service::new("tyr data".to_owned(), app),
            leaving,
            sockets: ListeningSockets::default(),
            ports: None,
            delaying: Arc::new(Semaphore::new(DELAYS_MAX as usize)),
            failure: watch::Sender::new(None),
        }
    }

    /// Sets the ports, which open once `may_open` becomes `true`.
    pub fn open_later(&mut self, ports: DataPorts, may_open: ShutdownWatch) {
        self.ports = Some((ports, may_open));
    }

    /// Adds a listener, which opens when the service starts.
    pub fn add_listener(&mut self, listener: ListenerConfig) {
        self.inner.add_listener(listener);
    }

    /// Delays an accepted connection, and so the next ones, by one turn of the event loop whenever
    /// `delays` returns true.
    pub fn throttle_accepts(&mut self, delays: impl Fn() -> bool + Send + Sync + 'static) {
        self.inner.set_connection_filter(Arc::new(AcceptThrottle {
            delays: Box::new(delays),
            delaying: Arc::clone(&self.delaying),
        }));
    }

    /// Returns a watch that receives the error if a reserved port cannot be opened.
    pub fn failure(&self) -> watch::Receiver<Option<Arc<PortError>>> {
        self.failure.subscribe()
    }

    /// Returns the listening sockets, to hand them over in a hot upgrade.
    pub fn sockets(&self) -> ListeningSockets {
        self.sockets.clone()
    }
}

#[async_trait]
impl<A> PingoraService for DataService<A>
where
    A: HttpServerApp + Send + Sync + 'static,
{
    async fn start_service(
        &mut self,
        fds: Option<ListenFds>,
        _server: ShutdownWatch,
        listeners_per_fd: usize,
    ) {
        if let Some(fds) = &fds {
            // A service is started once; a second table would be the same.
            let _ = self.sockets.0.set(Arc::clone(fds));
        }
        let mut leaving = self.leaving.clone();
        if let Some((ports, mut may_open)) = self.ports.take() {
            tokio::select! {
                _ = leaving.wait_for(|leaving| *leaving) => return,
                _ = may_open.wait_for(|open| *open) => {}
            }
            match (ports.open(), &fds) {
                (Ok(opened), Some(fds)) => {
                    let mut table = fds.lock();
                    for (address, descriptor) in opened {
                        table.add(address, descriptor);
                    }
                }
                (Ok(_), None) => {}
                // Another process has begun to listen there since the start.
                (Err(error), _) => {
                    let reason = error.source.to_string();
                    tracing::error!(%error, reason, "cannot open the data port");
                    self.failure.send_replace(Some(Arc::new(error)));
                    return;
                }
            }
        }
        let (stop, stopped) = watch::channel(false);
        let accept = PingoraService::start_service(&mut self.inner, fds, stopped, listeners_per_fd);
        let close = async {
            let _ = leaving.wait_for(|leaving| *leaving).await;
            let no_more_delays = self.delaying.acquire_many(DELAYS_MAX).await;
            stop.send_replace(true);
            no_more_delays
        };
        let ((), _no_more_delays) = tokio::join!(accept, close);
    }

    fn name(&self) -> &str {
        PingoraService::name(&self.inner)
    }

    fn listen_addresses(&self) -> Option<Vec<String>> {
        PingoraService::listen_addresses(&self.inner)
    }
}

/// A connection filter that accepts everything, but not always at once.
struct AcceptThrottle {
    delays: Box<dyn Fn() -> bool + Send + Sync>,
    /// A delay holds a permit. Pingora cancels the filter on shutdown, which would drop an
    /// accepted connection, so the shutdown takes all permits first.
    delaying: Arc<Semaphore>,
}

impl fmt::Debug for AcceptThrottle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcceptThrottle").finish_non_exhaustive()
    }
}

#[async_trait]
impl ConnectionFilter for AcceptThrottle {
    async fn should_accept(&self, _: Option<&SocketAddr>) -> bool {
        if (self.delays)()
            && let Ok(_delaying) = self.delaying.try_acquire()
        {
            tokio::task::yield_now().await;
        }
        true
    }
}

/// The listening sockets of a data service.
#[derive(Clone, Default)]
pub struct ListeningSockets(Arc<OnceLock<ListenFds>>);

impl fmt::Debug for ListeningSockets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListeningSockets").finish_non_exhaustive()
    }
}

/// Why the sockets were not handed over.
#[derive(Debug, thiserror::Error)]
pub enum HandOverError {
    /// The service does not listen yet.
    #[error("the data port is not open yet")]
    NotListening,
    /// No process received them.
    #[error("no process accepted the listening sockets at {path}: {reason}")]
    NotTaken {
        /// Where they were offered.
        path: String,
        /// The error of the kernel.
        reason: String,
    },
}

impl ListeningSockets {
    /// Sends the sockets to the process that waits at `path`. Both processes
    /// then listen on them. Blocks for some seconds if no process waits there.
    pub fn hand_over(&self, path: &Path) -> Result<(), HandOverError> {
        let table = self.0.get().ok_or(HandOverError::NotListening)?.lock();
        if table.is_empty() {
            return Err(HandOverError::NotListening);
        }
        let path = path.display().to_string();
        match table.send_to_sock(path.as_str()) {
            Ok(_) => Ok(()),
            Err(error) => Err(HandOverError::NotTaken {
                path,
                reason: error.to_string(),
            }),
        }
    }
}

#[cfg(test)]
mod tests;
