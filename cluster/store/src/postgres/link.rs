//! The connection pool for Postgres, and whether the database is reachable.
//!
//! While the database is unreachable, calls fail at once, and one task reconnects twice a second.
//! The database counts as reachable after its schema was checked again. A connection is closed
//! after an error, so none is reused in an unknown state. If the server accepts no further
//! connection, calls share the existing ones.
//!
//! Every connection of the process has a permit, so there are never more than configured. Only the
//! check for a pooler needs two for a moment. For example, with `pool: 3`, calls share three
//! connections, of which reports may use one.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use deadpool_postgres::{
    Manager, ManagerConfig, Object, Pool, PoolError, RecyclingMethod, Runtime, TimeoutType,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{Instant, MissedTickBehavior, interval_at, timeout, timeout_at};
use tokio_postgres::error::SqlState;

use super::config::PostgresConfig;
use super::connect::{Connector, DatabaseError, Pooled};
use super::listener::Listener;
use super::query::{Client, QueryResult};
use super::{pooler, schema, shared_database};
use crate::EntityChangeNotifier;
use crate::error::StoreError;

/// Time limit for a call once it has a connection. Each of its statements has its own timeout in
/// the server.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest wait for a connection of the pool.
const TURN_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between attempts to connect to a server that accepts no further connection. Ends early if
/// another call ends.
const ROOM_EVERY: Duration = Duration::from_millis(500);

/// Pause between attempts to reach an unreachable database.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// After a failed call, a connection that does not respond within this time counts as lost.
const FAILED_PATIENCE: Duration = Duration::from_millis(250);

/// Longest wait for the database at the start.
const START_PATIENCE: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 3 });

/// The pool of connections to one Postgres database. It also remembers whether the database is unreachable.
pub(super) struct PostgresPool {
    connector: Arc<Connector>,
    pool: Pool,
    listener: Arc<Listener>,
    /// One permit per allowed connection.
    permits: Semaphore,
    /// Limits reports to less than half of the connections (at least one), so that other calls need
    /// not wait for a report.
    report_permits: Semaphore,
    /// Notified when a call returns its connection.
    returned: Notify,
    migrate: bool,
    /// Why the database is unreachable; `None` if it is reachable as far as known.
    outage: Mutex<Option<String>>,
    lost: Notify,
}

impl PostgresPool {
    pub(super) fn new(config: &PostgresConfig) -> Result<Self, StoreError> {
        let connector = Arc::new(Connector::new(config)?);
        let listener = Arc::<Listener>::default();
        // The connector has its own settings; the pool does not need the password.
        let manager = Manager::from_connect(
            tokio_postgres::Config::new(),
            Pooled(Arc::clone(&connector), Arc::clone(&listener)),
            ManagerConfig {
                recycling_method: RecyclingMethod::Fast,
            },
        );
        let size = config.pool.max(1);
        let pool = Pool::builder(manager)
            .max_size(size)
            .runtime(Runtime::Tokio1)
            .wait_timeout(Some(TURN_TIMEOUT))
            .create_timeout(Some(connector.time_limit()))
            .build()
            .map_err(|source| StoreError::failed("create the connection pool", source))?;
        Ok(Self {
            connector,
            pool,
            listener,
            permits: Semaphore::new(size),
            report_permits: Semaphore::new(((size - 1) / 2).max(1)),
            returned: Notify::new(),
            migrate: config.migrate,
            outage: Mutex::default(),
            lost: Notify::new(),
        })
    }

    /// Connects, retrying for some seconds. Returns an error if the database is reachable but not
    /// usable. An unreachable database is recorded as an outage.
    pub(super) async fn connect_at_start(&self) -> Result<(), StoreError> {
        let until = Instant::now() + START_PATIENCE;
        let mut ticks = interval_at(Instant::now(), LOOK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let over = Instant::now() + LOOK_EVERY > until;
            match self.probe().await {
                Ok(()) => return Ok(()),
                Err(StoreError::Unavailable { reason }) if over => {
                    self.note_outage(&reason);
                    return Ok(());
                }
                Err(StoreError::Unavailable { .. }) => {}
                Err(refused) => return Err(refused),
            }
        }
    }

    /// Reconnects whenever the database is unreachable. Ends with its runtime.
    pub(super) async fn reconnect_loop(self: Arc<Self>) {
        loop {
            self.lost.notified().await;
            let mut ticks = interval_at(Instant::now() + LOOK_EVERY, LOOK_EVERY);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            while self.outage().is_some() {
                ticks.tick().await;
                match self.probe().await {
                    Ok(()) => {
                        *self.outage.lock() = None;
                        tracing::info!("the store is reachable again");
                    }
                    Err(error) => *self.outage.lock() = Some(reason_of(error)),
                }
            }
        }
    }

    /// Returns the reason why the database is unreachable, if it is.
    pub(super) fn outage(&self) -> Option<String> {
        self.outage.lock().clone()
    }

    pub(super) fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Calls `notifier` for each notification. After the loss of a connection, opens another one and counts
    /// that in `reconnects`. Ends with its runtime.
    pub(super) async fn listen(&self, notifier: EntityChangeNotifier, reconnects: &AtomicU64) {
        self.listener.notifier.get_or_init(|| notifier);
        self.listener.notify();
        let mut tries = interval_at(Instant::now(), LOOK_EVERY);
        tries.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.listener.disconnected.notified().await;
            loop {
                tries.tick().await;
                if self.check_out("reconnect").await.is_ok() {
                    break;
                }
            }
            reconnects.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits for a permit to run a report. The wait is bounded, because each running report has a time limit.
    pub(super) async fn report_turn(&self) -> Option<SemaphorePermit<'_>> {
        self.report_permits.acquire().await.ok()
    }

    /// Runs `work` on one connection, within `limit`.
    pub(super) async fn run<T>(
        &self,
        limit: Duration,
        action: &'static str,
        work: impl AsyncFnOnce(&mut Client) -> QueryResult<T>,
    ) -> Result<T, StoreError> {
        let (permit, mut client) = self.check_out(action).await?;
        let fault = match timeout(limit, work(&mut client)).await {
            Ok(Ok(done)) => {
                drop(client);
                drop(permit);
                self.returned.notify_one();
                return Ok(done);
            }
            Ok(Err(trouble)) => trouble.during(action),
            Err(_) => StoreError::failed(action, "no response within the time limit"),
        };
        // The connection may be closed before it has noticed that the server is gone, so ask it.
        let responds = timeout(FAILED_PATIENCE, client.batch_execute("")).await;
        if !matches!(responds, Ok(Ok(()))) {
            self.listener.disconnected.notify_one();
        }
        drop(Object::take(client));
        Err(fault)
    }

    /// Waits for a permit and a connection. Fails at once while the database is unreachable.
    async fn check_out(
        &self,
        action: &'static str,
    ) -> Result<(SemaphorePermit<'_>, Object), StoreError> {
        if let Some(reason) = self.outage() {
            return Err(StoreError::Unavailable { reason });
        }
        let busy = || StoreError::failed(action, "all connections are busy");
        let Ok(Ok(permit)) = timeout(TURN_TIMEOUT, self.permits.acquire()).await else {
            return Err(busy());
        };
        match self.connection().await {
            Ok(client) => Ok((permit, client)),
            Err(PoolError::Timeout(TimeoutType::Wait)) => Err(busy()),
            Err(error) => {
                let reason = self.reason(error);
                self.note_outage(&reason);
                Err(StoreError::Unavailable { reason })
            }
        }
    }

    /// Returns a connection of the pool. If the server accepts no more connections, waits until
    /// another call returns one.
    async fn connection(&self) -> Result<Object, PoolError> {
        let until = Instant::now() + TURN_TIMEOUT;
        loop {
            match self.pool.get().await {
                Err(PoolError::Backend(error))
                    if is_full(&error) && self.pool.status().size > 0 =>
                {
                    if Instant::now() > until {
                        return Err(PoolError::Timeout(TimeoutType::Wait));
                    }
                    let again = until.min(Instant::now() + ROOM_EVERY);
                    // Try again when a call returns its connection, or when the pause is over.
                    let _ = timeout_at(again, self.returned.notified()).await;
                }
                done => return done,
            }
        }
    }

    /// Checks that the database is reachable, keeps the settings of sessions and has a valid schema.
    async fn probe(&self) -> Result<(), StoreError> {
        let unavailable = |error| StoreError::Unavailable {
            reason: self.reason(error),
        };
        // Close the idle connections, because they may be dead since the outage without having noticed it.
        self.pool.retain(|_, _| false);
        let _permit = self.permits.acquire().await;
        let late = || StoreError::Unavailable {
            reason: "no response within the time limit".to_owned(),
        };
        let time_limit = self.connector.time_limit() + CALL_TIMEOUT;
        let own_schema = self.connector.schema.as_deref();
        pooler::check(&self.connector).await?;
        let mut client = self.pool.get().await.map_err(unavailable)?;
        let looked = schema::needs_migration(&client, self.migrate);
        let looked = match timeout(time_limit, looked).await {
            // The migration of a large table takes long, so it has no time limit.
            Ok(Ok(true)) => schema::migrate(&mut client, own_schema).await,
            Ok(checked) => checked.map(drop),
            Err(_) => Err(late()),
        };
        if looked.is_err()
            || timeout(CALL_TIMEOUT, warn_of_writers(&client))
                .await
                .is_err()
        {
            drop(Object::take(client));
        }
        looked
    }

    fn note_outage(&self, reason: &str) {
        let mut slot = self.outage.lock();
        if slot.is_none() {
            tracing::warn!(reason, "the store is unreachable");
        }
        *slot = Some(reason.to_owned());
        drop(slot);
        self.lost.notify_one();
    }

    fn reason(&self, error: PoolError) -> String {
        match error {
            PoolError::Backend(error) => self.connector.reason(error),
            PoolError::Timeout(_) => self.connector.timed_out(),
            other => other.to_string(),
        }
    }
}

/// Logs a warning if other database roles can write Tyr's tables, because such a role could create
/// an admin token.
async fn warn_of_writers(client: &tokio_postgres::Client) {
    match shared_database::other_writers(client, &schema::names_after(0)).await {
        Ok(roles) if roles.is_empty() => {}
        Ok(roles) => tracing::warn!(
            roles = roles.join(", "),
            "other database roles can write the tables of Tyr: revoke their privileges"
        ),
        Err(error) => {
            let error = DatabaseError::from(error);
            tracing::warn!(%error, "cannot check the privileges on the tables of Tyr");
        }
    }
}

/// Returns true if the server refused a connection because it has too many.
fn is_full(error: &tokio_postgres::Error) -> bool {
    error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS)
}

/// Returns the reason of an outage, or the full text of another error.
fn reason_of(error: StoreError) -> String {
    match error {
        StoreError::Unavailable { reason } => reason,
        other => other.to_string(),
    }
}

impl fmt::Debug for PostgresPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresPool")
            .field("connector", &self.connector)
            .field("outage", &self.outage())
            .finish_non_exhaustive()
    }
}
