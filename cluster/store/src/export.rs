//! The progress of an export: which usage records its files have, and what they add up to for each day.
//!
//! An export works in rounds. A round begins with a fence, a sequence number up to which no further record can
//! appear, and moves the export's position there. Every write of a round is a compare-and-set on that round and
//! position. So a rival node, or a database that a failover has set back, ends the round instead of skipping records.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use policy::Timestamp;

use crate::error::StoreError;
use crate::record::UsageRecord;
use crate::resolution::DAY_MS;
use crate::statement::{SqlStore, Statement, json_rows};
use crate::usage_log::UsageLog;
use crate::{ContentStore, expiry};

/// How many sequence numbers one read covers, and so the most records that it returns.
const WINDOW: u64 = 2_000;

/// Other nodes leave a round alone for this long after each of its steps.
const BUSY_FOR_MS: u64 = 30_000;

/// An export that no node has run for this long no longer keeps other nodes from removing old records.
const ABANDONED_AFTER: Duration = Duration::from_millis(DAY_MS);

/// The stored progress of the export to one URL. Its calls block.
#[derive(Clone, Debug)]
pub struct ExportLedger {
    log: UsageLog,
    url: String,
}

/// The row of an export. Times are those of the database.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
pub struct ExportState {
    pub next_file: u64,
    /// The files have every record up to this sequence number.
    pub position: u64,
    pub began_at_ms: u64,
    /// Retention had removed the records before this time when the export began.
    pub records_from_ms: u64,
    round: u64,
    /// The name of the node that has begun the latest round.
    pub exporter: String,
    busy_until_ms: u64,
    checked_at_ms: u64,
    /// The files have all records that were stored before this time.
    pub synced_at_ms: u64,
    /// Why the latest round has failed; empty if it has not.
    pub error: String,
    /// When the row was read.
    pub now_ms: u64,
}

/// What the files have of one UTC day.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
pub struct ExportedDay {
    pub day_ms: u64,
    pub records: u64,
    pub cost_nano_usd: u64,
    /// The numbers of the first and the last file with records of the day; 0 without records.
    pub first_file: u64,
    pub last_file: u64,
    /// The revision and the text of the latest manifest; 0 and empty while the day is open.
    pub revision: u64,
    pub manifest: String,
}

/// The number of records and their cost in nano-dollars, by the start of their UTC day.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DaySums(pub BTreeMap<u64, (u64, u64)>);

/// The records of a range of sequence numbers.
#[derive(Debug, Default)]
pub struct RecordWindow {
    /// The records that no file has yet, sorted by id.
    pub records: Vec<UsageRecord>,
    /// The ids of the others.
    pub delivered: Vec<String>,
    /// The last sequence number of the range.
    pub end: u64,
}

/// One round of an export, which this node has begun.
#[derive(Debug)]
pub struct Round<'a> {
    ledger: &'a ExportLedger,
    pub state: ExportState,
    /// No record with this sequence number or a lower one can still appear.
    pub fence: u64,
}

/// Why a round cannot go on.
#[derive(Debug, thiserror::Error)]
pub enum RoundError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("another node has taken the export over, or the database was restored")]
    Superseded,
}

impl DaySums {
    pub fn add(&mut self, started_at_ms: u64, cost_nano_usd: u64) {
        let day = self.0.entry(started_at_ms - started_at_ms % DAY_MS);
        let (records, cost) = day.or_default();
        (*records, *cost) = (*records + 1, cost.saturating_add(cost_nano_usd));
    }
}

impl ExportState {
    /// Returns true if the node `me` should begin a round. A failed or abandoned round is repeated early.
    pub fn is_due(&self, me: &str, every: Duration) -> bool {
        // Times far in the future come from a clock that has since been corrected.
        let is_busy = (self.now_ms + 1..=self.now_ms + BUSY_FOR_MS).contains(&self.busy_until_ms);
        let is_free = self.exporter == me || !is_busy;
        let since = Duration::from_millis(self.now_ms.abs_diff(self.checked_at_ms));
        is_free && (since >= every || !self.has_finished())
    }

    /// Returns true if the latest round has succeeded.
    pub fn has_finished(&self) -> bool {
        self.synced_at_ms == self.checked_at_ms
    }

    /// Returns how long the oldest record that the files may lack has been stored.
    pub fn lag(&self) -> Duration {
        Duration::from_millis(self.now_ms.saturating_sub(self.synced_at_ms))
    }
}

impl ExportLedger {
    pub fn new(log: UsageLog, url: String) -> Self {
        Self { log, url }
    }

    /// Reads the export's row; `None` before [`Self::register`].
    pub fn state(&self) -> Result<Option<ExportState>, StoreError> {
        let store = self.log.sql()?;
        let mut select = Statement::new("SELECT CAST(");
        select.push(store.dialect().json_array).push(
            "(next_file, last_seq, began_at_ms, records_from_ms, round, exporter, busy_until_ms, checked_at_ms,
            synced_at_ms, error, ",
        );
        select.push(store.dialect().now_ms);
        self.push_url(select.push(") AS TEXT) FROM usage_export"));
        Ok(json_rows(store, &select, "read the export")?.pop())
    }

    /// Creates the export's row, unless it exists. `now` decides its first day.
    pub fn register(&self, now: Timestamp) -> Result<(), StoreError> {
        let store = self.log.sql()?;
        let mut insert = Statement::new("INSERT INTO usage_export SELECT ");
        insert.push_text(&self.url).push(", 1, 0, ");
        insert
            .push_number(now.0)
            .push(", records_from_ms, 0, '', 0, ");
        // The two times differ, as after a failed round, so that the first round is due at once.
        let now_ms = store.dialect().now_ms;
        insert.push(now_ms).push(" - 1, ").push(now_ms);
        store.execute(insert.push(", '' FROM usage_coverage WHERE true ON CONFLICT DO NOTHING"))
    }

    /// Reads the sums of all days, oldest first.
    pub fn days(&self) -> Result<Vec<ExportedDay>, StoreError> {
        let store = self.log.sql()?;
        let mut select = Statement::new("SELECT CAST(");
        select.push(store.dialect().json_array).push(
            "(day_ms, records, cost_nano_usd, first_file, last_file, revision, manifest) AS TEXT)
            FROM usage_export_day",
        );
        self.push_url(&mut select).push(" ORDER BY day_ms");
        json_rows(store, &select, "read the days of the export")
    }

    /// Reads the names and texts of some files that wait to be written to `erasures/`.
    pub fn erasures(&self) -> Result<Vec<(String, String)>, StoreError> {
        let store = self.log.sql()?;
        let mut select = Statement::new("SELECT CAST(");
        select.push(store.dialect().json_array);
        select.push("(name, body) AS TEXT) FROM usage_export_erasure");
        self.push_url(&mut select).push(" ORDER BY name LIMIT 100");
        json_rows(store, &select, "read the erasures of the export")
    }

    /// Begins a round for the node `me`, unless the export has changed since `state` was read.
    pub fn begin(&self, state: ExportState, me: &str) -> Result<Round<'_>, RoundError> {
        let store = self.log.sql()?;
        let mut select = Statement::new("SELECT coalesce(max(last), 0) FROM ");
        by_sequence(
            &mut select,
            store,
            Selected::Number("max", "last"),
            0,
            u64::MAX,
        );
        let round = rand::random::<u64>() >> 1;
        let mut claim = self.update(store, |set| {
            set.push(", round = ").push_number(round);
            set.push(", exporter = ").push_text(me);
            set.push(", checked_at_ms = ").push_number(state.now_ms);
        });
        self.push_unchanged(&mut claim, &state);
        let fence = store.fence(&select, &claim)?;
        Ok(Round {
            ledger: self,
            fence: fence.ok_or(RoundError::Superseded)?,
            state: ExportState { round, ..state },
        })
    }

    /// Begins an update of the export's row, which also keeps other nodes from taking the round over.
    fn update(&self, store: &dyn SqlStore, set: impl FnOnce(&mut Statement)) -> Statement {
        let mut update = Statement::new("UPDATE usage_export SET busy_until_ms = ");
        update.push(store.dialect().now_ms).push(" + ");
        set(update.push_number(BUSY_FOR_MS));
        update
    }

    fn push_url<'a>(&self, statement: &'a mut Statement) -> &'a mut Statement {
        statement.push(" WHERE url = ").push_text(&self.url)
    }

    fn push_unchanged(&self, statement: &mut Statement, state: &ExportState) {
        self.push_url(statement);
        statement.push(" AND round = ").push_number(state.round);
        statement
            .push(" AND next_file = ")
            .push_number(state.next_file);
        statement
            .push(" AND last_seq = ")
            .push_number(state.position);
    }
}

/// What a subquery of [`by_sequence`] selects.
#[derive(Clone, Copy)]
enum Selected {
    Records,
    /// An aggregate function of the sequence numbers, and the name of its column.
    Number(&'static str, &'static str),
}

/// Appends the table `found`, which selects from the records with sequence numbers above `after` and up to `last`.
fn by_sequence(
    select: &mut Statement,
    store: &dyn SqlStore,
    selected: Selected,
    after: u64,
    last: u64,
) {
    let dialect = store.dialect();
    let ([before, condition, end], seq) = (dialect.by_sequence, dialect.sequence);
    select.push(before).push("SELECT ");
    match selected {
        Selected::Records => select.push("*"),
        Selected::Number(function, name) => select
            .push(function)
            .push("(")
            .push(seq)
            .push(") AS ")
            .push(name),
    };
    select.push(" FROM usage_record").push(condition);
    select.push(seq).push(" > ").push_number(after);
    select
        .push(" AND ")
        .push(seq)
        .push(" <= ")
        .push_number(last)
        .push(end);
}

impl Round<'_> {
    /// Reads the next records after the sequence number `after`, up to the fence at most.
    pub fn window(&self, after: u64) -> Result<RecordWindow, StoreError> {
        let store = self.ledger.log.sql()?;
        let end = self.fence.min(after + WINDOW);
        let mut select = Statement::new("SELECT found.* FROM ");
        by_sequence(&mut select, store, Selected::Records, after, end);
        let records = store.records(&select)?.into_iter();
        let mut records = Vec::from_iter(records.map(UsageRecord::public));
        if records.is_empty() {
            // Retention, and records that were sent twice, leave long runs of unused numbers.
            let mut select = Statement::new("SELECT CAST(coalesce(min(first) - 1, ");
            select.push_number(self.fence).push(") AS TEXT) FROM ");
            by_sequence(
                &mut select,
                store,
                Selected::Number("min", "first"),
                end,
                self.fence,
            );
            let end = store.number(&select)?.unwrap_or(end);
            return Ok(RecordWindow {
                end,
                ..RecordWindow::default()
            });
        }
        let ids = Vec::from_iter(records.iter().map(|it| &it.request_id));
        let mut select = Statement::new("SELECT request_id FROM usage_delivered");
        self.push_among(&mut select, &ids)?;
        let delivered = HashSet::<String>::from_iter(store.texts(&select)?);
        records.retain(|it| !delivered.contains(&it.request_id));
        records.sort_unstable_by(|a, b| a.request_id.cmp(&b.request_id));
        Ok(RecordWindow {
            records,
            delivered: Vec::from_iter(delivered),
            end,
        })
    }

    /// Fails unless the round is still the current one. Call it between reading and creating a file: a rival
    /// that has gone on may have removed the ids by which this round should have skipped records.
    pub fn confirm(&self) -> Result<(), RoundError> {
        self.commit(|_| {}, &[])
    }

    /// Moves the position to `end`. `file` has the sums of the file that was created on the way, if one was, and
    /// `delivered` the ids that were skipped.
    pub fn advance(
        &mut self,
        end: u64,
        file: Option<&DaySums>,
        delivered: &[String],
    ) -> Result<(), RoundError> {
        let mut delete = Statement::new("DELETE FROM usage_delivered");
        self.push_among(&mut delete, delivered)?;
        self.step(end, file, delete)
    }

    /// Accepts the existing next file in place of a new one. The position stays, and the file's records are
    /// skipped when it passes them.
    pub fn adopt(&mut self, file: &DaySums, ids: &[String]) -> Result<(), RoundError> {
        let mut insert = Statement::new("INSERT INTO usage_delivered SELECT ");
        insert.push_text(&self.ledger.url).push(", value FROM ");
        insert.push_items(ids, self.ledger.log.sql()?.dialect());
        insert.push(" WHERE true ON CONFLICT DO NOTHING");
        self.step(self.state.position, Some(file), insert)
    }

    fn step(
        &mut self,
        position: u64,
        file: Option<&DaySums>,
        of_delivered: Statement,
    ) -> Result<(), RoundError> {
        let number = self.state.next_file;
        let next_file = number + u64::from(file.is_some());
        let mut statements = vec![of_delivered];
        for (day_ms, (records, cost)) in file.iter().flat_map(|sums| &sums.0) {
            // Absurd costs are cut, so that the sum always fits.
            let cost = (*cost).min(1 << 60);
            let mut add = self.insert_day(*day_ms, [*records, cost, number, number, 0], "");
            add.push(
                "records = known.records + excluded.records, last_file = excluded.last_file,
                first_file = CASE WHEN known.records = 0 THEN excluded.first_file ELSE known.first_file END,
                cost_nano_usd = excluded.cost_nano_usd + ",
            );
            add.push(self.ledger.log.sql()?.dialect().least);
            add.push("(known.cost_nano_usd, ")
                .push_number(1 << 62)
                .push(")");
            statements.push(add);
        }
        let set = |update: &mut Statement| {
            update.push(", next_file = ").push_number(next_file);
            update.push(", last_seq = ").push_number(position);
        };
        self.commit(set, &statements)?;
        (self.state.next_file, self.state.position) = (next_file, position);
        Ok(())
    }

    /// Stores the manifest that was written for a day.
    pub fn note_manifest(&self, day_ms: u64, revision: u64, text: &str) -> Result<(), RoundError> {
        let mut note = self.insert_day(day_ms, [0, 0, 0, 0, revision], text);
        note.push("revision = excluded.revision, manifest = excluded.manifest");
        self.commit(|_| {}, &[note])
    }

    /// Removes an erasure whose file was written.
    pub fn note_erasure(&self, name: &str) -> Result<(), RoundError> {
        let mut delete = Statement::new("DELETE FROM usage_export_erasure");
        self.ledger.push_url(&mut delete);
        delete.push(" AND name = ").push_text(name);
        self.commit(|_| {}, &[delete])
    }

    /// Ends the round, with the reason if it has failed.
    pub fn finish(self, error: Option<&str>) -> Result<(), StoreError> {
        let mut update = Statement::new("UPDATE usage_export SET busy_until_ms = 0, error = ");
        update.push_text(error.unwrap_or_default());
        if error.is_none() {
            update.push(", synced_at_ms = checked_at_ms");
        }
        self.ledger.push_unchanged(&mut update, &self.state);
        self.ledger.log.sql()?.execute(&update)
    }

    /// Begins a statement that inserts the row of a day, up to the assignments for an existing row.
    fn insert_day(&self, day_ms: u64, numbers: [u64; 5], manifest: &str) -> Statement {
        let mut insert = Statement::new("INSERT INTO usage_export_day AS known VALUES (");
        insert.push_text(&self.ledger.url);
        for number in [day_ms].into_iter().chain(numbers) {
            insert.push(", ").push_number(number);
        }
        insert.push(", ").push_text(manifest);
        insert.push(") ON CONFLICT (url, day_ms) DO UPDATE SET ");
        insert
    }

    fn push_among(
        &self,
        statement: &mut Statement,
        ids: &[impl serde::Serialize],
    ) -> Result<(), StoreError> {
        let dialect = self.ledger.log.sql()?.dialect();
        self.ledger.push_url(statement);
        statement.push(" AND request_id IN (SELECT value FROM ");
        statement.push_items(ids, dialect).push(")");
        Ok(())
    }

    fn commit(
        &self,
        set: impl FnOnce(&mut Statement),
        statements: &[Statement],
    ) -> Result<(), RoundError> {
        let store = self.ledger.log.sql()?;
        let mut guard = self.ledger.update(store, set);
        self.ledger.push_unchanged(&mut guard, &self.state);
        let is_current = store.execute_if(&guard, statements)?;
        is_current.then_some(()).ok_or(RoundError::Superseded)
    }
}

impl ContentStore {
    /// Queues a file for the folder `erasures/` of every export. Returns their URLs.
    pub fn export_erasure(&self, name: &str, body: &str) -> Result<Vec<String>, StoreError> {
        let store = self.0.sql()?;
        let mut insert = Statement::new("INSERT INTO usage_export_erasure SELECT url, ");
        insert.push_text(name).push(", ").push_text(body);
        store.execute(insert.push(" FROM usage_export WHERE true ON CONFLICT DO NOTHING"))?;
        store.texts(&Statement::new("SELECT url FROM usage_export ORDER BY url"))
    }
}

/// Returns the sequence number up to which retention may remove records: the lowest position of the export
/// to `own_url`, and of the exports that other nodes run.
pub fn exported_until(store: &dyn SqlStore, own_url: Option<&str>) -> Result<u64, StoreError> {
    let mut select = Statement::new("SELECT CAST(");
    select.push(store.dialect().json_array);
    select.push("(url, last_seq, checked_at_ms) AS TEXT) FROM usage_export");
    let exports: Vec<(String, u64, u64)> = json_rows(store, &select, "read the exports")?;
    let is_own = |url: &str| own_url == Some(url);
    if own_url.is_some() && !exports.iter().any(|(url, ..)| is_own(url)) {
        return Ok(0);
    }
    let abandoned = expiry::cutoff(store, ABANDONED_AFTER)?;
    let active = exports
        .iter()
        .filter(|(url, _, checked_at)| is_own(url) || *checked_at > abandoned.0);
    Ok(active
        .map(|(_, position, _)| *position)
        .min()
        .unwrap_or(u64::MAX))
}
