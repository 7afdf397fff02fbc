//! The sessions of agents, and their cache misses.
//!
//! The turns of a session may go to any node or site, so only the store has them all. A trigger queues each record
//! that has a session. Any node then processes the queue in `rounds`, which add the records to `session_summary`
//! and write their misses to `cache_miss`. Both tables follow from the records, and are removed with them.
//! `log` reads them.

mod log;
mod misses;
mod rounds;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use policy::CacheFacts;
use sha2::{Digest, Sha256};

pub use self::log::{MissTotals, SessionExtent, SessionLog, StoredMiss};
pub(crate) use self::rounds::NEXT_ROUND;
pub use self::rounds::run_round;
use crate::statement::{SqlStore, Statement};
use crate::{PURGE_BATCH, StoreError, coverage};

/// The tables that have the groups of usage records.
pub(crate) const TABLES: [&str; 2] = ["session_summary", "cache_miss"];

/// The longest id of a session or subagent that is stored as it is, in bytes.
const ID_BYTES: usize = 64;

/// Returns the id under which a session or subagent is stored. An id that is too long, or is not printable text, is
/// replaced by its hash. A request must not fail for such an id, and cutting it could merge two sessions.
#[must_use]
pub fn bounded_id(id: &[u8]) -> String {
    match std::str::from_utf8(id) {
        Ok(text) if id.len() <= ID_BYTES && !text.contains(char::is_control) => text.to_owned(),
        _ => format!("sha256-{}", hex::encode(&Sha256::digest(id)[..14])),
    }
}

/// Returns the value of the column `cache_facts`.
#[must_use]
pub fn facts_to_text(facts: &CacheFacts) -> String {
    STANDARD.encode(facts.to_bytes())
}

fn facts_from_text(text: &str) -> Option<CacheFacts> {
    CacheFacts::from_bytes(&STANDARD.decode(text).ok()?)
}

/// Removes a batch of the rows whose usage records retention has removed. Returns true if there may be more.
pub fn purge(store: &dyn SqlStore) -> Result<bool, StoreError> {
    let Some(records_from) = coverage::records_from(store)? else {
        return Ok(false);
    };
    let mut has_more = false;
    for table in TABLES {
        let mut select =
            Statement::new("SELECT CAST(max(began_ms) AS TEXT) FROM (SELECT began_ms FROM ");
        select
            .push(table)
            .push(" WHERE began_ms < ")
            .push_number(records_from.0);
        select
            .push(" ORDER BY began_ms LIMIT ")
            .push_number(PURGE_BATCH.into());
        if let Some(last) = store
            .texts(select.push(") AS oldest HAVING count(*) > 0"))?
            .pop()
        {
            let mut delete = Statement::new("DELETE FROM ");
            delete
                .push(table)
                .push(" WHERE began_ms <= CAST(")
                .push_text(&last);
            store.execute(delete.push(" AS BIGINT)"))?;
            has_more = true;
        }
    }
    Ok(has_more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_bounded_and_stay_distinct() {
        let longest = "é".repeat(ID_BYTES / 2);
        assert_eq!(bounded_id(longest.as_bytes()), longest);
        let odd = [
            format!("{longest}a").into_bytes(),
            format!("{longest}b").into_bytes(),
            vec![0xff],
            b"a\tb".to_vec(),
        ];
        let ids = std::collections::BTreeSet::from(odd.map(|id| bounded_id(&id)));
        assert_eq!(ids.len(), 4);
        assert!(
            ids.iter()
                .all(|id| id.starts_with("sha256-") && bounded_id(id.as_bytes()) == *id)
        );
    }
}
