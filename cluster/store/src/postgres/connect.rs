//! Opens connections to Postgres: password, TLS and session settings.
//!
//! URL, password and certificates are read again for each connection, as in libpq, because secret
//! managers replace them while the node runs. Every connection has the settings of
//! [`SESSION`] and is to a server that accepts writes. Errors never contain the password.
//!
//! Several hosts are tried one after the other, beginning with the last one that accepted writes. A
//! race between them could choose a former primary that has come back.

use std::error::Error;
use std::fmt;
use std::future::{Future, pending, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use outbound::with_tls_advice;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_postgres::config::TargetSessionAttrs;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;
use tokio_postgres::{AsyncMessage, Client, Config, Connection, NoTls, Socket};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::config::PostgresConfig;
use super::listener::{LISTEN, Listener};
use super::login::{Login, Server};
use super::pooler;
use crate::damage;
use crate::error::StoreError;

/// Time limit for a complete connection to one host: address, TLS, password, session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

// The settings of every session. The timeouts release callers and locks when a statement hangs or
// its caller is gone. Commits must be durable, because usage files are removed after them.
const SESSION: &str = "
    SET statement_timeout = '5s';
    SET idle_in_transaction_session_timeout = '10s';
    SET default_transaction_isolation = 'read committed';
    SELECT set_config('synchronous_commit', 'on', false)
    WHERE current_setting('synchronous_commit') = 'off'";

const USE_SCHEMA: &str = "
    SELECT set_config('search_path', quote_ident($1), false)
    WHERE current_schema() IS DISTINCT FROM $1";

/// Opens connections to the Postgres host that currently accepts writes.
pub(super) struct Connector {
    config: Arc<PostgresConfig>,
    /// The hosts and credentials from the last successful read of the settings.
    login: Mutex<Arc<Login>>,
    accepts_standbys: bool,
    /// The index of the last server that accepted writes.
    primary: AtomicUsize,
    /// For each host that failed in the last connection attempt, its address and error.
    failures: Mutex<Vec<String>>,
    pub(super) schema: Option<String>,
    /// Why the settings could not be read at the last attempt; `None` if they could.
    unread: Mutex<Option<String>>,
}

/// A connection outside of the pool, closed when dropped.
pub(super) struct Direct {
    pub(super) client: Client,
    task: JoinHandle<()>,
}

/// Adapts a [`Connector`] to `deadpool_postgres`, which calls it to open the connections of the pool.
pub(super) struct Pooled(pub(super) Arc<Connector>, pub(super) Arc<Listener>);

/// An error of the database, displayed in one line: its message and code, or its causes.
#[derive(Debug, thiserror::Error)]
pub(super) struct DatabaseError(#[from] tokio_postgres::Error);

impl Connector {
    pub(super) fn new(config: &PostgresConfig) -> Result<Self, StoreError> {
        Ok(Self {
            login: Mutex::new(Arc::new(Login::new(config)?)),
            config: Arc::new(config.clone()),
            accepts_standbys: false,
            primary: AtomicUsize::new(0),
            failures: Mutex::default(),
            schema: config.schema.clone(),
            unread: Mutex::default(),
        })
    }

    /// Makes the connector also accept standby servers and roles that cannot write.
    pub(super) fn accepting_standbys(mut self) -> Self {
        self.accepts_standbys = true;
        self
    }

    /// Returns the time limit that callers must apply to a connection attempt.
    pub(super) fn time_limit(&self) -> Duration {
        self.config.servers().map(|_| CONNECT_TIMEOUT).sum()
    }

    /// Opens a connection outside of the pool within the time limit.
    pub(super) async fn direct(&self) -> Option<Direct> {
        let connecting = tokio::time::timeout(self.time_limit(), self.connect(None));
        let (client, task) = connecting.await.ok()?.ok()?;
        Some(Direct { client, task })
    }

    /// Opens a connection outside of the pool, without applying Tyr's session settings.
    pub(super) async fn unconfigured(&self) -> Result<Direct, StoreError> {
        let reason = match tokio::time::timeout(self.time_limit(), self.log_in(None)).await {
            Ok(Ok((client, task))) => return Ok(Direct { client, task }),
            Ok(Err(error)) => self.reason(error),
            Err(_) => self.timed_out(),
        };
        Err(StoreError::Unavailable { reason })
    }

    /// Describes why the last connection failed.
    pub(super) fn reason(&self, error: tokio_postgres::Error) -> String {
        let failures = self.failures.lock();
        let fault = if failures.len() > 1 {
            format!("no host accepts writes: {}", failures.join("; "))
        } else {
            DatabaseError(error).to_string()
        };
        match &*self.unread.lock() {
            Some(unread) => format!("{fault}; cannot read the settings of `store`: {unread}"),
            None => fault,
        }
    }

    pub(super) fn timed_out(&self) -> String {
        format!("no connection within {} s", self.time_limit().as_secs())
    }

    async fn connect(
        &self,
        listener: Option<Arc<Listener>>,
    ) -> Result<(Client, JoinHandle<()>), tokio_postgres::Error> {
        let (client, task) = self.log_in(listener).await?;
        client.batch_execute(SESSION).await?;
        if let Some(schema) = &self.schema {
            client
                .query_typed(USE_SCHEMA, &[(schema, Type::TEXT)])
                .await?;
        }
        Ok((client, task))
    }

    async fn log_in(
        &self,
        listener: Option<Arc<Listener>>,
    ) -> Result<(Client, JoinHandle<()>), tokio_postgres::Error> {
        let login = self.current_login().await;
        let Login { servers, tls } = &*login;
        let first = self.primary.load(Ordering::Relaxed).min(servers.len());
        let mut first_error = None;
        let mut failures = Vec::new();
        for index in (first..servers.len()).chain(0..first) {
            let Server { address, settings } = &servers[index];
            let mut settings = settings.clone();
            if self.accepts_standbys {
                settings.target_session_attrs(TargetSessionAttrs::Any);
            }
            let login = Box::pin(Self::log_in_at(&settings, tls.as_ref(), listener.clone()));
            match tokio::time::timeout(CONNECT_TIMEOUT, login).await {
                Ok(Ok(connection)) => {
                    if index != first && self.primary.swap(index, Ordering::Relaxed) != index {
                        tracing::info!(host = address, "using another Postgres host");
                    }
                    self.failures.lock().clear();
                    return Ok(connection);
                }
                Ok(Err(error)) => {
                    let error = DatabaseError(error);
                    failures.push(format!("{address}: {error}"));
                    first_error.get_or_insert(error.0);
                }
                Err(_) => failures.push(format!("{address}: no response")),
            }
        }
        *self.failures.lock() = failures;
        match first_error {
            Some(error) => Err(error),
            // Every host has used its whole time, so the caller's time limit has passed too.
            None => pending().await,
        }
    }

    async fn log_in_at(
        server: &Config,
        tls: Option<&MakeRustlsConnect>,
        listener: Option<Arc<Listener>>,
    ) -> Result<(Client, JoinHandle<()>), tokio_postgres::Error> {
        Ok(match tls {
            Some(tls) => {
                let (client, connection) = server.connect(tls.clone()).await?;
                (client, serve(connection, listener))
            }
            None => {
                let (client, connection) = server.connect(NoTls).await?;
                (client, serve(connection, listener))
            }
        })
    }

    /// Reads the hosts and credentials again. If that fails, as while a file is being replaced,
    /// returns the previous ones.
    async fn current_login(&self) -> Arc<Login> {
        let config = Arc::clone(&self.config);
        let read = tokio::task::spawn_blocking(move || Login::reload(&config)).await;
        let read = read.unwrap_or_else(|_| Err("the reader panicked".to_owned()));
        let mut login = self.login.lock();
        *self.unread.lock() = read.map(|read| *login = Arc::new(read)).err();
        Arc::clone(&login)
    }
}

/// Drives the connection until its client is dropped or the server ends it.
fn serve<S>(
    mut connection: Connection<Socket, S>,
    listener: Option<Arc<Listener>>,
) -> JoinHandle<()>
where
    S: tokio_postgres::tls::TlsStream + Unpin + Send + 'static,
{
    tokio::spawn(async move {
        loop {
            match poll_fn(|context| connection.poll_message(context)).await {
                Some(Ok(AsyncMessage::Notification(_))) => {
                    if let Some(listener) = &listener {
                        listener.notify();
                    }
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => {
                    tracing::debug!(error = %DatabaseError(error), "a Postgres connection ended");
                    break;
                }
                None => break,
            }
        }
        // The pool aborts this task when it closes the connection, so something else has ended it.
        if let Some(listener) = listener {
            listener.disconnected.notify_one();
        }
    })
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

impl Drop for Direct {
    fn drop(&mut self) {
        self.task.abort();
    }
}

type Connecting<'a> = Pin<
    Box<dyn Future<Output = Result<(Client, JoinHandle<()>), tokio_postgres::Error>> + Send + 'a>,
>;

impl deadpool_postgres::Connect for Pooled {
    fn connect(&self, _server: &Config) -> Connecting<'_> {
        let Self(connector, listener) = self;
        Box::pin(async move {
            let (client, task) = connector.connect(Some(Arc::clone(listener))).await?;
            if let Err(error) = client.batch_execute(LISTEN).await {
                tracing::debug!(error = %DatabaseError(error), "cannot listen for changes");
            }
            listener.notify();
            Ok((client, task))
        })
    }
}

impl DatabaseError {
    /// Returns true if the server rejects the data and would reject it again: invalid values, a
    /// constraint, a trigger that raises an error.
    pub(super) fn is_of_content(&self) -> bool {
        let class = self.0.code().and_then(|code| code.code().get(..2));
        matches!(class, Some("22" | "23" | "44" | "54" | "P0"))
    }

    /// Converts this error to a `StoreError` for the given action, recognizing corruption and
    /// connection poolers.
    pub(super) fn during(self, action: &'static str) -> StoreError {
        if let Some(&SqlState::DATA_CORRUPTED | &SqlState::INDEX_CORRUPTED) = self.0.code() {
            return damage::report(self);
        }
        match pooler::classify(self.0) {
            Ok(error) => error,
            Err(error) => StoreError::failed(action, Self(error)),
        }
    }
}

impl fmt::Display for DatabaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(said) = self.0.as_db_error() {
            return write!(f, "{} ({})", said.message(), said.code().code());
        }
        let mut text = self.0.to_string();
        let mut cause = self.0.source();
        while let Some(error) = cause {
            let more = error.to_string();
            if !text.contains(&more) {
                text = format!("{text}: {more}");
            }
            cause = error.source();
        }
        if text.contains("does not support TLS") {
            text.push_str(" (enable `ssl` in Postgres, or set `store.tls.mode: disable`)");
        }
        if text.contains("UnknownIssuer") {
            return write!(
                f,
                "{text} (name the server's CA in `store.tls.ca` or `sslrootcert`)"
            );
        }
        f.write_str(&with_tls_advice(text))
    }
}
