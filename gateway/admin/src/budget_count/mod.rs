//! Makes a new or edited budget count what its owner has already spent in its period.
//!
//! A counter is named after its budget's owner, period and name, so an edit can create an empty counter.
//! The node that makes the change then compares the period's usage records with the counter in the store,
//! and books the difference like an opening balance. For example, a team that has spent $80 this month gets
//! a monthly budget of $100: the records show $80, the counter shows nothing, and $80 are booked.
//!
//! Booking is idempotent, because a second comparison finds no difference. Any node may therefore compare,
//! and a lock in the store lets only one do so at a time. The comparison is repeated for ten minutes, to
//! include requests that were still running and nodes that receive the change later. The first one comes
//! before the change takes effect, so that no request meets the empty counter.

mod booking;
mod list;
mod shared_list;
mod spend;

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use cluster::{EntityLog, FlushError, TaskLock};
use cluster_store::{StoreError, UsageLog};
use gateway_config::EntityKind;
use gateway_config::live::LiveConfig;
pub use gateway_entities::ChangedPart;
use gateway_entities::EntityService;
use gateway_proxy::Services;
use parking_lot::Mutex;
use policy::{Charge, CounterId, NanoUsd, ScopeKind, Timestamp};

pub(crate) use self::booking::book_opening_balance;
use self::list::{BudgetList, NewBudgets};
use self::shared_list::SharedList;
pub(crate) use self::spend::{SERVED_MODEL, Shortfalls, covers_record, spend_query};

/// When the counters of new budgets are compared with the usage records, in seconds after the configuration
/// change. Each comparison is called a round.
const ROUNDS: [u64; 6] = [0, 2, 10, 60, 180, 600];

/// How long a write, a plan or a start waits for the store.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often the list of budgets is saved, if the configuration has changed.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// How often the budgets are compared with the list in Postgres.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);

/// The same while other nodes keep replacing that list, because their files differ.
const CONTESTED_SYNC_INTERVAL: Duration = Duration::from_secs(10);

/// How long the other nodes get to receive a booked amount before they receive its budget. Counters are
/// replicated every 100 ms by default.
const REPLICATION_WAIT: Duration = Duration::from_millis(250);

/// The file in `data_dir` that lists the budgets, so that a starting node notices edits made while it was
/// stopped. Unlike the list in Postgres, it also outlasts a restore of the database.
const FILE: &str = "budgets.json";

pub(crate) const GAPS: &str = "the store lacks records of a new budget's period, so the budget counts too little; `tyr limits opening-balance` adds the rest";

/// Why the earlier spend of new budgets is not known.
#[derive(Debug, thiserror::Error)]
pub enum CountError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Flush(#[from] FlushError),
    #[error("another node is counting earlier spend")]
    Busy,
    #[error("the store did not respond within {STORE_TIMEOUT:?}")]
    Slow,
}

/// Counts the earlier spend of the budgets that this node adds or edits.
#[derive(Debug)]
pub struct BudgetCounter {
    services: Arc<Services>,
    log: UsageLog,
    lock: TaskLock,
    path: PathBuf,
    /// The configuration changes whose new budgets are still due for a comparison with the usage records. The
    /// lock is held during a comparison.
    changes: Mutex<Vec<Change>>,
    /// The revision of the configuration whose budgets were last saved to `FILE`.
    saved: Mutex<Option<u64>>,
    shared_list: Mutex<SharedList>,
    entities: EntityLog,
}

/// The new budgets of one configuration change. They are kept until the last of `ROUNDS`.
#[derive(Debug)]
struct Change {
    budgets: NewBudgets,
    made_at: Instant,
    rounds_done: usize,
}

impl BudgetCounter {
    /// Creates the counter, and charges budgets that were added to the files while the node was stopped with
    /// what their owners have already spent. Blocks for a few seconds at most. `is_new_node` is true if no
    /// node has run in the data directory before.
    pub fn start(
        services: Arc<Services>,
        node: &cluster::Node,
        entity_service: &EntityService,
        data_dir: &Path,
        is_new_node: bool,
    ) -> Arc<Self> {
        let counter = Arc::new(Self {
            services,
            log: node.usage_log(),
            lock: node.task_lock("budget_count"),
            path: data_dir.join(FILE),
            changes: Mutex::default(),
            saved: Mutex::default(),
            shared_list: Mutex::default(),
            entities: node.entities(),
        });
        counter.count_at_start(is_new_node);
        if let Err(error) = counter.run_with_timeout(Self::sync_list) {
            tracing::warn!(%error, "the node starts before it has compared its budgets with those in the store");
        }
        let weak = Arc::downgrade(&counter);
        entity_service.before_activation(Box::new(move |before, next, part| {
            if let Some(counter) = weak.upgrade() {
                counter.count_ahead(before, next, part);
            }
        }));
        counter
    }

    /// Books the earlier spend of the budgets that `next` adds or edits, before it takes effect. Blocks for
    /// a few seconds at most.
    fn count_ahead(self: &Arc<Self>, before: &LiveConfig, next: &LiveConfig, part: &ChangedPart) {
        let budgets = self.new_budgets(&self.list(before, part), next, part);
        if budgets.is_empty() {
            return;
        }
        let next = next.clone();
        let booked = self.run_with_timeout(move |counter| {
            retry_while_busy(|| {
                let _turn = counter.changes.lock();
                // The wait keeps the lock, because a node that reloads the same change finds nothing to book.
                let booked = counter.lock.try_with(|| {
                    let found = counter.book(&next, &budgets)?;
                    if !found.budgets.is_empty() && next.counters.nodes() > 1 {
                        std::thread::sleep(REPLICATION_WAIT);
                    }
                    Ok::<_, CountError>(())
                });
                booked?.ok_or(CountError::Busy)
            })
        });
        // `count_since` follows the change, tries again, and reports the problem.
        if let Err(error) = booked {
            tracing::debug!(%error, "a new budget takes effect before it counts its earlier spend");
        }
    }

    /// Recounts the budgets that the list in Postgres lacks, and writes this node's budgets there. Returns
    /// true if there were any.
    fn sync_list(&self) -> Result<bool, CountError> {
        let Some(store) = self.log.postgres() else {
            return Ok(false);
        };
        let mut shared = self.shared_list.lock();
        let stored = store.budget_digests()?;
        // A node that lacks stored entities would remove their budgets from the list.
        if self.entities.revision() < stored.entity_revision {
            return Ok(false);
        }
        let live = self.services.live.load_full();
        let revision = live.policy.revision();
        if shared.is_current(revision, &stored.by_shard) {
            return Ok(false);
        }
        let own = self.list(&live, &ChangedPart::All);
        let mut difference = shared.compare(store, &stored.by_shard, own, revision)?;
        let missing = std::mem::take(&mut difference.missing);
        let has_missing = !missing.is_empty();
        if has_missing {
            self.count(missing)?;
        }
        shared.write(store, difference)?;
        Ok(has_missing)
    }

    /// Keeps the list in Postgres and this node's counts in step.
    async fn follow_shared_list(self: Arc<Self>) {
        let (mut pause, mut had_missing) = (SYNC_INTERVAL, false);
        while self.log.postgres().is_some() {
            tokio::time::sleep(pause).await;
            let (counter, started) = (Arc::clone(&self), Instant::now());
            // The node reports an unavailable store, and `run` a count that fails.
            let synced = tokio::task::spawn_blocking(move || counter.sync_list()).await;
            let has_missing = matches!(synced, Ok(Ok(true)));
            pause = if std::mem::replace(&mut had_missing, has_missing) && has_missing {
                CONTESTED_SYNC_INTERVAL
            } else {
                SYNC_INTERVAL
            };
            // Listing the budgets of a million keys takes seconds.
            pause = pause.max(SAVE_EVERY.min(started.elapsed() * 10));
        }
    }

    /// Saves the list of budgets after the last request. Nodes with other budgets then count the spend of
    /// this one.
    pub fn stop(self: &Arc<Self>) {
        self.save();
        if let Err(error) = self.run_with_timeout(Self::sync_list) {
            tracing::debug!(%error, "cannot write the list of budgets to the store");
        }
    }

    /// Books the earlier spend of the budgets that are new or edited since `before`. Blocks for a few
    /// seconds at most, and returns a warning if the count is late or incomplete.
    pub fn count_since(
        self: &Arc<Self>,
        before: &LiveConfig,
        part: &ChangedPart,
    ) -> Option<String> {
        let live = self.services.live.load_full();
        let budgets = self.new_budgets(&self.list(before, part), &live, part);
        if budgets.is_empty() {
            return None;
        }
        match self.run_with_timeout(|it| it.count(budgets)) {
            Ok(has_gaps) => has_gaps.then(|| GAPS.to_owned()),
            Err(error) => Some(format!(
                "a new budget does not count the earlier spend of its period yet: {error}; Tyr tries again"
            )),
        }
    }

    /// Books the earlier spend of budgets that are missing from the saved list.
    ///
    /// Without a saved list, a new node treats each budget that has never counted anything as new. A node
    /// that has run before lacks the list only after an upgrade, which must not change any count.
    fn count_at_start(self: &Arc<Self>, is_new_node: bool) {
        let saved = std::fs::read(&self.path).ok();
        let saved = saved.and_then(|json| BudgetList::from_json(&json).ok());
        let live = self.services.live.load_full();
        let before = saved.as_ref();
        let budgets = self.new_budgets(
            before.unwrap_or(&BudgetList::default()),
            &live,
            &ChangedPart::All,
        );
        let is_listed = saved.is_some();
        if budgets.is_empty() || !is_listed && !is_new_node {
            return self.save();
        }
        let counted = self.run_with_timeout(move |it| {
            if is_listed {
                return it.count(budgets);
            }
            let found = spend::shortfalls(&live, &budgets, &it.log, it.now())?.budgets;
            let unused = found.into_iter().filter(|(_, it)| it.counted == 0);
            it.count(
                unused
                    .map(|(id, _)| (id.without_generation(), None))
                    .collect(),
            )
        });
        match counted {
            Ok(_) => self.save(),
            Err(error) => {
                tracing::warn!(%error, "the node starts before new budgets count their earlier spend");
            }
        }
    }

    /// Returns the spend with which the new budgets of a proposed configuration would begin. Blocks for a
    /// few seconds at most.
    pub(crate) fn preview(
        self: &Arc<Self>,
        before: &LiveConfig,
        after: &Arc<LiveConfig>,
    ) -> Result<Shortfalls, CountError> {
        let all = &ChangedPart::All;
        let (budgets, after) = (
            self.new_budgets(&self.list(before, all), after, all),
            Arc::clone(after),
        );
        if budgets.is_empty() {
            return Ok(Shortfalls::default());
        }
        self.run_with_timeout(move |it| {
            it.services.recorder.flush()?;
            Ok(spend::shortfalls(&after, &budgets, &it.log, it.now())?)
        })
    }

    /// Compares the counters of new budgets with the usage records at the times in `ROUNDS`, and saves the
    /// list of budgets. Must not run on a thread that serves requests.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(Arc::clone(&self).follow_shared_list(), self.run_rounds());
    }

    async fn run_rounds(self: Arc<Self>) {
        let (mut saved_at, mut has_failed) = (Instant::now(), false);
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let is_save_due = saved_at.elapsed() >= SAVE_EVERY;
            if is_save_due {
                saved_at = Instant::now();
            } else if self.changes.try_lock().is_none_or(|it| it.is_empty()) {
                continue;
            }
            let counter = Arc::clone(&self);
            let round = tokio::task::spawn_blocking(move || {
                counter.count_due()?;
                if is_save_due {
                    counter.save();
                }
                Ok::<_, CountError>(())
            });
            match round.await {
                Ok(Err(CountError::Busy)) | Err(_) => {}
                Ok(Err(error)) if !std::mem::replace(&mut has_failed, true) => {
                    tracing::warn!(%error, "cannot count the earlier spend of a new budget yet");
                }
                Ok(result) => has_failed = result.is_err(),
            }
        }
    }

    /// Saves the list of budgets, unless one of them still waits for its first count.
    pub fn save(&self) {
        let live = self.services.live.load_full();
        let changes = self.changes.try_lock_for(STORE_TIMEOUT);
        if changes.is_none_or(|all| all.iter().any(|it| it.rounds_done == 0)) {
            return;
        }
        let mut saved = self.saved.lock();
        if *saved == Some(live.policy.revision()) {
            return;
        }
        let json = self.list(&live, &ChangedPart::All).to_json().into_bytes();
        let written = if std::fs::read(&self.path).is_ok_and(|known| known == json) {
            Ok(())
        } else {
            durable_file::replace_shared_file(&self.path, &json)
        };
        match written {
            Ok(()) => *saved = Some(live.policy.revision()),
            Err(error) => {
                tracing::warn!(%error, "cannot save the list of budgets: check server.data_dir")
            }
        }
    }

    fn now(&self) -> Timestamp {
        self.services.clock.now()
    }

    fn list(&self, live: &LiveConfig, part: &ChangedPart) -> BudgetList {
        BudgetList::of(&live.policy, part, self.now())
    }

    fn new_budgets(
        &self,
        before: &BudgetList,
        after: &LiveConfig,
        part: &ChangedPart,
    ) -> NewBudgets {
        let mut budgets = self.list(after, part).new_since(before);
        if self.services.site.is_some() {
            budgets.retain(|id, _| is_in_site_file(after, id));
        }
        budgets
    }

    /// Runs `work` on its own thread, and waits at most `STORE_TIMEOUT`. The work continues after a
    /// timeout.
    fn run_with_timeout<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, CountError> + Send + 'static,
    ) -> Result<T, CountError> {
        let ((sender, result), counter) = (mpsc::sync_channel(1), Arc::clone(self));
        let thread = std::thread::Builder::new().name("tyr-budgets".to_owned());
        // If the thread cannot start, the sender is dropped, which ends the wait.
        let _ = thread.spawn(move || sender.send(work(&counter)).is_ok());
        result
            .recv_timeout(STORE_TIMEOUT)
            .map_err(|_| CountError::Slow)?
    }

    /// Compares the counters of new budgets with the usage records for the first time, and adds what they
    /// lack. Returns true if the store lacks records of their period.
    fn count(&self, budgets: NewBudgets) -> Result<bool, CountError> {
        let mut changes = self.changes.lock();
        // A budget that is found again starts its rounds anew, which bounds the list of changes.
        changes.retain_mut(|change| {
            change
                .budgets
                .retain(|id, predecessor| budgets.get(id) != Some(&*predecessor));
            !change.budgets.is_empty()
        });
        changes.extend((!budgets.is_empty()).then_some(Change {
            budgets,
            made_at: Instant::now(),
            rounds_done: 0,
        }));
        drop(changes);
        retry_while_busy(|| self.count_due())
    }

    fn count_due(&self) -> Result<bool, CountError> {
        let (mut changes, now) = (self.changes.lock(), Instant::now());
        let passed = |change: &Change| {
            let age = now.saturating_duration_since(change.made_at).as_secs();
            ROUNDS.iter().filter(|round| **round <= age).count()
        };
        let due = changes.iter().filter(|it| passed(it) > it.rounds_done);
        let budgets = NewBudgets::from_iter(due.flat_map(|it| it.budgets.clone()));
        if budgets.is_empty() {
            return Ok(false);
        }
        let live = self.services.live.load_full();
        let found = self.lock.try_with(|| self.book(&live, &budgets))?;
        let has_gaps = found.ok_or(CountError::Busy)?.has_gaps;
        if has_gaps && changes.iter().any(|it| it.rounds_done == 0) {
            tracing::warn!("{GAPS}");
        }
        changes.retain_mut(|change| {
            change.rounds_done = passed(change);
            change.rounds_done < ROUNDS.len()
        });
        Ok(has_gaps)
    }

    fn book(&self, live: &LiveConfig, budgets: &NewBudgets) -> Result<Shortfalls, CountError> {
        let (services, now) = (&self.services, self.now());
        services.recorder.flush()?;
        let found = spend::shortfalls(live, budgets, &self.log, now)?;
        for (id, shortfall) in &found.budgets {
            let epoch = id.epoch(now);
            let charge = Charge {
                counter: id.to_string().into(),
                epoch,
                amount: shortfall.missing,
                expires_at: id.expires_at(epoch).unwrap_or(Timestamp::NEVER),
            };
            book_opening_balance(services, charge);
        }
        if !found.budgets.is_empty() {
            let amounts = found.budgets.values().map(|it| NanoUsd(it.missing));
            let usd = amounts
                .fold(NanoUsd::ZERO, NanoUsd::saturating_add)
                .to_decimal();
            tracing::info!(
                budgets = found.budgets.len(),
                usd,
                "new budgets count earlier spend"
            );
            // Store the booked amounts before the lock is released, or the next node would book them again.
            services.recorder.flush()?;
        }
        Ok(found)
    }
}

/// Repeats `attempt` while another node has the lock, for at most `STORE_TIMEOUT`.
fn retry_while_busy<T>(attempt: impl Fn() -> Result<T, CountError>) -> Result<T, CountError> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(CountError::Busy) if started.elapsed() < STORE_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(50));
            }
            result => return result,
        }
    }
}

/// Returns true if a site's own file defines the budget's owner. The hub counts all other budgets of a
/// site, because the site's store lacks most of their usage.
fn is_in_site_file(live: &LiveConfig, id: &CounterId) -> bool {
    let (kind, name) = match id.scope {
        ScopeKind::McpServer => (EntityKind::McpServer, &*id.entity),
        ScopeKind::Provider | ScopeKind::Model => {
            let provider = id.entity.split('/').next().unwrap_or_default();
            (EntityKind::Provider, provider)
        }
        _ => return false,
    };
    live.entries.file_entity(kind, name).is_some()
}
