//! What the store has for some counters, summed over all nodes and sites.

use std::collections::HashMap;

use super::statement::{SqlStore, Statement};
use crate::error::StoreError;

/// The maximum number of counters that one statement reads.
const BATCH: usize = 250;

/// Returns the stored usage of these counters, summed over all nodes and sites, by counter and epoch.
pub(crate) fn read(
    store: &dyn SqlStore,
    counters: &[String],
) -> Result<HashMap<(String, i64), u64>, StoreError> {
    let mut totals = HashMap::new();
    for counters in counters.chunks(BATCH) {
        let mut select = Statement::new(
            "SELECT sum(CASE WHEN live > amount THEN live ELSE amount END) || ' ' || epoch || ' ' || counter
            FROM counter_cells WHERE counter IN ",
        );
        select.push_list(counters.iter().map(String::as_str));
        let rows = store.texts(select.push(" GROUP BY counter, epoch"))?;
        totals.extend(rows.iter().filter_map(|row| {
            let (total, rest) = row.split_once(' ')?;
            let (epoch, counter) = rest.split_once(' ')?;
            let total = total.parse().unwrap_or(u64::MAX);
            Some(((counter.to_owned(), epoch.parse().ok()?), total))
        }));
    }
    Ok(totals)
}
