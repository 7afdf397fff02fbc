//! The connections of callers to MCP servers.
//!
//! No two virtual keys share a connection, because a server may keep state for each connection. A session is
//! opened by a caller's first call, and closed after 5 idle minutes. A session with a running call is never
//! evicted.
//!
//! For example, the table is full with 1,000 sessions. A new caller replaces the session that has been idle
//! longest, and is refused only if all 1,000 are in use.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use gateway_net::clock;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::connection::{Connection, ServerSignals};
use crate::error::McpError;
use crate::listing;
use crate::lists::{ListScope, ServerLists};
use crate::pool::McpCaller;
use crate::server::Server;

/// Connections without a call are closed after this time.
const IDLE_TIME: Duration = Duration::from_secs(300);
/// The maximum number of sessions on this node, for all callers and servers together.
const SESSIONS_MAX: usize = 1_000;
/// The maximum number of sessions with local programs, each of which is a process.
const PROCESSES_MAX: usize = 64;
/// How long the lists that were read on a caller's connection are cached.
const LISTS_TIME: Duration = Duration::from_secs(60);

/// The connections of all callers to all servers.
#[derive(Debug, Default)]
pub(crate) struct SessionTable(Mutex<HashMap<SessionKey, Arc<Session>>>);

/// The server and the caller that a session belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct SessionKey {
    /// The `Server::id` of the session's server.
    server: u64,
    virtual_key: Arc<str>,
    /// The hash of the caller's own token.
    token: Option<[u8; 32]>,
}

/// The connection of one caller to one server.
#[derive(Default)]
pub(crate) struct Session {
    connection: tokio::sync::Mutex<Option<Arc<Connection>>>,
    tools: tokio::sync::Mutex<CachedLists>,
    /// The cached resources and prompts that the server offers to this caller.
    others: tokio::sync::Mutex<CachedLists>,
    calls: AtomicUsize,
    is_process: bool,
    /// When the session's last call ended, or `None` while a call runs.
    idle_since: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct CachedLists {
    lists: Arc<ServerLists>,
    read_at: Option<Instant>,
}

impl CachedLists {
    fn is_due(&self) -> bool {
        self.read_at.is_none_or(|read| read.elapsed() >= LISTS_TIME)
    }

    fn set(&mut self, lists: ServerLists) {
        (self.lists, self.read_at) = (Arc::new(lists), Some(clock::monotonic()));
    }
}

/// A guard for one call, which keeps its session from being closed as idle.
pub(crate) struct SessionUse(Arc<Session>);

impl SessionTable {
    /// Returns a caller's session, and creates it if needed. If the table is full, the session that has been
    /// idle longest is closed.
    pub(crate) fn session(
        &self,
        server: &Arc<Server>,
        caller: &McpCaller,
    ) -> Result<SessionUse, McpError> {
        let token = caller
            .token
            .as_ref()
            .filter(|_| server.config().signs_in_callers());
        let key = SessionKey {
            server: server.id,
            virtual_key: Arc::clone(&caller.virtual_key),
            token: token.map(|token| Sha256::digest(token.expose()).into()),
        };
        let mut sessions = self.0.lock();
        if let Some(session) = sessions.get(&key) {
            return Ok(SessionUse::new(session));
        }
        let is_process = server.http.is_none();
        let processes = sessions
            .values()
            .filter(|session| session.is_process)
            .count();
        let has_room = !is_process || processes < PROCESSES_MAX;
        if sessions.len() >= SESSIONS_MAX || !has_room {
            let idle = sessions.iter().filter(|(_, it)| has_room || it.is_process);
            let idle = idle.filter_map(|(key, it)| Some((it.idle_since()?, key.clone())));
            let oldest = idle.min_by_key(|(since, _)| *since);
            let (_, oldest) = oldest.ok_or(McpError::Overloaded)?;
            sessions.remove(&oldest);
        }
        let session = Arc::new(Session {
            is_process,
            ..Session::default()
        });
        sessions.insert(key, Arc::clone(&session));
        Ok(SessionUse::new(&session))
    }

    /// Closes the sessions that have been idle for `IDLE_TIME`, and those whose server is not in `live`.
    pub(crate) fn sweep<'a>(&self, live: impl Iterator<Item = &'a Arc<Server>>) {
        let live: Vec<u64> = live.map(|server| server.id).collect();
        let now = clock::monotonic();
        let is_idle = |session: &Session| {
            let since = session.idle_since();
            since.is_some_and(|since| now.saturating_duration_since(since) >= IDLE_TIME)
        };
        self.0
            .lock()
            .retain(|key, session| live.contains(&key.server) && !is_idle(session));
    }

    /// The number of connections to a server.
    pub(crate) fn count(&self, server: &Arc<Server>) -> usize {
        let sessions = self.0.lock();
        sessions
            .keys()
            .filter(|key| key.server == server.id)
            .count()
    }

    /// Closes the sessions of all callers.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

impl Session {
    fn idle_since(&self) -> Option<Instant> {
        if self.calls.load(Ordering::Acquire) > 0 {
            return None;
        }
        *self.idle_since.lock()
    }

    fn set_idle_since(&self, since: Option<Instant>) {
        *self.idle_since.lock() = since;
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("calls", &self.calls)
            .finish_non_exhaustive()
    }
}

impl SessionUse {
    /// Counts a call on the session. The caller must hold the table's lock, so that no sweep removes it.
    fn new(session: &Arc<Session>) -> Self {
        session.calls.fetch_add(1, Ordering::Relaxed);
        session.set_idle_since(None);
        SessionUse(Arc::clone(session))
    }

    /// Returns the open connection. The first call opens it.
    pub(crate) async fn connection(
        &self,
        server: &Server,
        caller: &McpCaller,
    ) -> Result<Arc<Connection>, McpError> {
        let mut connection = self.0.connection.lock().await;
        if let Some(open) = connection.as_ref().filter(|open| !open.needs_replacement()) {
            return Ok(Arc::clone(open));
        }
        let config = server.config();
        let mut http = server.http.clone();
        let mut signals = server.signals.clone();
        if config.signs_in_callers() {
            let token = caller.token.as_ref();
            let token = token.ok_or(McpError::Unauthorized { challenge: None })?;
            http = http.and_then(|http| http.with_token(token));
            // Give this connection its own change notification, because a change of one caller's lists does
            // not concern other callers.
            signals = ServerSignals {
                handshake: signals.handshake,
                ..ServerSignals::default()
            };
        }
        let opened = Arc::new(Connection::open(&config, http, &signals).await?);
        *connection = Some(Arc::clone(&opened));
        Ok(opened)
    }

    /// Makes the next call open a new connection, unless `refused` was replaced already.
    pub(crate) async fn forget(&self, refused: &Arc<Connection>) {
        let mut connection = self.0.connection.lock().await;
        connection.take_if(|open| Arc::ptr_eq(open, refused));
    }

    /// Returns what the server offers to this caller.
    pub(crate) async fn lists(
        &self,
        server: &Server,
        caller: &McpCaller,
        scope: ListScope,
    ) -> Result<Arc<ServerLists>, McpError> {
        let mut cached = self.0.tools.lock().await;
        if cached.is_due() {
            let connection = self.connection(server, caller).await?;
            cached.set(
                listing::read_tools(&connection, &server.config())
                    .await?
                    .lists,
            );
        }
        let tools = Arc::clone(&cached.lists);
        drop(cached);
        if scope == ListScope::Tools {
            return Ok(tools);
        }
        let mut others = self.0.others.lock().await;
        if others.is_due() {
            let connection = self.connection(server, caller).await?;
            let read = listing::read_others(&connection, &server.config(), &others.lists).await;
            others.set(read.lists);
        }
        Ok(Arc::new(tools.with_others(&others.lists)))
    }
}

impl Drop for SessionUse {
    fn drop(&mut self) {
        if self.0.calls.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.set_idle_since(Some(clock::monotonic()));
        }
    }
}
