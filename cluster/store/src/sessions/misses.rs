//! Finds the cache misses of new records.
//!
//! The new records of one session are judged in a *window* with the turns around them. The earlier turns have
//! their predecessors. The later turns are judged again, because nodes and sites store their records in any order,
//! and a new record may be the predecessor that they have lacked. A turn without any predecessor may be the first
//! of a fork, so it is judged once more among the latest requests of its key.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use policy::{CacheMiss, Timestamp, Turn, Verdict, judge_turns};
use serde::Deserialize;

use super::facts_from_text;
use crate::StoreError;
use crate::statement::{SqlDialect, SqlStore, Statement, json_rows};
use crate::summary::{SESSION_GROUPS, select_session_records};

/// How many earlier turns a window has, and how many windows one statement reads. A window grows to the next size
/// only if a predecessor is missing, as when subagents have worked in between.
const SIZES: [(usize, usize); 3] = [(4, 500), (64, 200), (MAX_REACH, 10)];
const MAX_REACH: usize = 2_000;

/// Among how many of the key's earlier requests the parent of a fork is sought, and for how many forks at once.
const FORK_SIZE: (usize, usize) = (500, 40);

/// How many later turns are judged again.
const LATER_TURNS: u64 = 16;

/// The most misses in one statement, which limits its parameters.
const INSERTED_AT_ONCE: usize = 1_000;

/// A turn in a window, in the order of the selected columns.
#[derive(Deserialize)]
struct Row {
    /// The first and the last of the new records of the window.
    first_id: String,
    last_id: String,
    request_id: String,
    session: String,
    agent: Option<String>,
    user: Option<String>,
    provider: Option<String>,
    started_at_ms: u64,
    input: [u64; 2],
    read: u64,
    written: [u64; 2],
    facts: String,
}

/// A miss, with the id and the provider of its predecessor.
type Miss = (CacheMiss, String, String);

/// Which records a window has besides the new ones.
#[derive(Clone, Copy)]
enum Scope {
    Session,
    Key,
}

impl Row {
    fn is_earlier(&self) -> bool {
        self.request_id < self.first_id
    }

    fn turn(&self) -> Option<Turn<'_>> {
        let sum = |[first, second]: [u64; 2]| first.saturating_add(second);
        let written = sum(self.written);
        Some(Turn {
            session: &self.session,
            sender: [self.agent.as_deref(), self.user.as_deref()],
            started_at: Timestamp(self.started_at_ms),
            tokens: sum([sum(self.input), sum([self.read, written])]),
            read: self.read,
            written,
            facts: facts_from_text(&self.facts)?,
        })
    }
}

/// Returns the statements that bring `cache_miss` up to date with these new records.
pub(super) fn updates(store: &dyn SqlStore, new: &[&str]) -> Result<Vec<Statement>, StoreError> {
    let (mut verdicts, mut orphans) = (BTreeMap::new(), BTreeSet::new());
    let mut open = Vec::from_iter(new.iter().map(|id| vec![(*id).to_owned()]));
    for (reach, at_once) in SIZES {
        for windows in std::mem::take(&mut open).chunks(at_once) {
            let rows = read_windows(store, &windows.concat(), Scope::Session, reach)?;
            for window in rows.chunk_by(|a, b| a.first_id == b.first_id) {
                let judged = judge(window, MAX_REACH);
                let may_grow =
                    reach < MAX_REACH && window.partition_point(Row::is_earlier) >= reach;
                if may_grow && judged.iter().any(|(_, verdict, _)| !verdict.is_final) {
                    open.push(vec![window[0].first_id.clone(), window[0].last_id.clone()]);
                    continue;
                }
                for (id, verdict, miss) in judged {
                    orphans.extend(
                        (!verdict.is_final && !verdict.has_predecessor).then(|| id.clone()),
                    );
                    verdicts.insert(id, miss);
                }
            }
        }
    }
    let (reach, at_once) = FORK_SIZE;
    for ids in Vec::from_iter(orphans).chunks(at_once) {
        let rows = read_windows(store, ids, Scope::Key, reach)?;
        let judged = rows
            .chunk_by(|a, b| a.first_id == b.first_id)
            .flat_map(|it| judge(it, reach));
        verdicts.extend(
            judged
                .filter(|(id, ..)| ids.contains(id))
                .map(|(id, _, miss)| (id, miss)),
        );
    }
    let mut delete = Statement::new("DELETE FROM cache_miss WHERE ");
    delete.push_requests(&Vec::from_iter(verdicts.keys()), store.dialect());
    let misses = Vec::from_iter(
        verdicts
            .iter()
            .filter_map(|(id, miss)| Some((id, miss.as_ref()?))),
    );
    let inserts = misses
        .chunks(INSERTED_AT_ONCE)
        .map(|it| insert(it, store.dialect()));
    Ok(std::iter::once(delete).chain(inserts).collect())
}

/// Judges the new and the later turns of a window, and returns them with their ids.
fn judge(window: &[Row], reach: usize) -> Vec<(String, Verdict, Option<Miss>)> {
    let (rows, turns): (Vec<&Row>, Vec<Turn<'_>>) = window
        .iter()
        .filter_map(|row| Some((row, row.turn()?)))
        .unzip();
    let with_predecessor = |miss: CacheMiss| {
        let earlier = rows[miss.predecessor];
        (
            miss,
            earlier.request_id.clone(),
            earlier.provider.clone().unwrap_or_default(),
        )
    };
    let judged = rows
        .iter()
        .zip(judge_turns(&turns, reach))
        .filter(|(row, _)| !row.is_earlier());
    judged
        .map(|(row, verdict)| {
            (
                row.request_id.clone(),
                verdict,
                verdict.miss.map(with_predecessor),
            )
        })
        .collect()
}

fn read_windows(
    store: &dyn SqlStore,
    new: &[String],
    scope: Scope,
    reach: usize,
) -> Result<Vec<Row>, StoreError> {
    let dialect = store.dialect();
    let (array, [before, after]) = (dialect.json_array, dialect.for_each_row);
    let (own_session, in_scope) = match scope {
        Scope::Session => (
            "session",
            "session = own_session AND virtual_key = own_key AND cache_facts IS NOT NULL",
        ),
        // Every request of the key counts towards the reach, because few of them may have a session.
        Scope::Key => ("CAST('' AS TEXT)", "virtual_key = own_key"),
    };
    let mut select = Statement::new("");
    let _ = write!(
        select.text,
        "SELECT CAST({array}(first_id, last_id, request_id, session, agent, user_name, provider, started_at_ms,
            {array}(input_tokens, coalesce(more_input_tokens, 0)), cache_read_tokens,
            {array}(cache_write_tokens, cache_write_1h_tokens), cache_facts) AS TEXT)
        FROM (SELECT {own_session} AS own_session, virtual_key AS own_key, min(request_id) AS first_id,
            max(request_id) AS last_id FROM usage_record WHERE cache_facts IS NOT NULL AND "
    );
    select.push_requests(new, dialect);
    // The first eight digits of an id stand for about a minute. So a late record and a recent one get a window
    // each, instead of one with all turns between them.
    let _ = write!(
        select.text,
        " GROUP BY 1, 2, substr(request_id, 1, 8)) AS changed
        CROSS JOIN {before}usage_record AS found WHERE {in_scope} AND cache_facts IS NOT NULL AND session IS NOT NULL
            AND request_id >= coalesce((SELECT request_id FROM usage_record WHERE {in_scope}
                AND request_id < first_id ORDER BY request_id DESC LIMIT 1 OFFSET {reach} - 1), '')
            AND request_id <= coalesce((SELECT request_id FROM usage_record WHERE {in_scope}
                AND request_id > last_id ORDER BY request_id LIMIT 1 OFFSET {LATER_TURNS} - 1), '~'){after}
        ORDER BY first_id, request_id"
    );
    json_rows(store, &select, "read the turns of sessions")
}

fn insert(misses: &[(&String, &Miss)], dialect: SqlDialect) -> Statement {
    let (records, least) = (select_session_records(dialect), dialect.least);
    let groups = SESSION_GROUPS.replace("tags", "coalesce(tags, '')");
    let mut insert = Statement::new("");
    // A reseller may have charged less than the price says, and a miss cannot cost more than its request.
    let _ = write!(
        insert.text,
        "INSERT INTO cache_miss (request_id, began_ms, {SESSION_GROUPS}, cause, tokens, miss_nano_usd, predecessor,
            cache_provider)
        SELECT request_id, began_ms, {groups}, column2, column3, {least}(column4, cost_nano_usd), column5, column6
        FROM (VALUES "
    );
    for (index, (id, (miss, predecessor, provider))) in misses.iter().enumerate() {
        insert
            .push(if index == 0 { "(" } else { ", (" })
            .push_text(id);
        insert.push(", ").push_text(miss.cause.as_str());
        insert
            .push(", ")
            .push_number(miss.tokens.min(crate::summary::MAX_AMOUNT));
        insert.push(", ").push_number(miss.cost.0);
        insert.push(", ").push_text(predecessor);
        insert.push(", ").push_text(provider).push(")");
    }
    let _ = write!(
        insert.text,
        ") AS miss JOIN ({records}) AS record ON request_id = column1"
    );
    insert
}
