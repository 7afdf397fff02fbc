//! The connections of callers. No two virtual keys share one, because a server may remember what
//! it was asked on a connection.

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
/// Most connections of callers.
const SESSIONS_MAX: usize = 1_000;
/// Most of them that are processes.
const PROCESSES_MAX: usize = 64;
/// How long the lists of one caller are used.
const LISTS_TIME: Duration = Duration::from_secs(60);

/// The connections of all callers to all servers.
#[derive(Debug, Default)]
pub(crate) struct SessionTable(Mutex<HashMap<SessionKey, Arc<Session>>>);

/// Whose connection it is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct SessionKey {
    /// `Server::id`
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
    /// The resources and prompts.
    others: tokio::sync::Mutex<CachedLists>,
    calls: AtomicUsize,
    is_process: bool,
    /// Since when it has had no call.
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

/// A call on a session, which stays open until this is dropped.
pub(crate) struct SessionUse(Arc<Session>);

impl SessionTable {
    /// Returns the session of a caller. If there are too many, the one that has been idle for the
    /// longest time is closed.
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

    /// Closes the connections that have been idle for long, and those to servers that are not in
    /// `live`.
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

    /// Closes all.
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
    /// The caller must hold the lock of the table.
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
            // What changes for one caller is not news for others.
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
