//! Adds usage records to the sums for reports.
//!
//! The table has a trigger that does the same for each record. It serves earlier versions of Tyr
//! that still run during a hot upgrade; the connection of this one has triggers off. To add a batch
//! at once takes a tenth of the time.

use std::borrow::Cow;
use std::collections::HashMap;

use rusqlite::{ToSql, Transaction, params_from_iter};

use super::signed;
use crate::record::{Basis, RequestOutcome, UsageRecord};
use crate::summary::{MOST, MOST_COST, SummaryResolution, TABLE_SUMS, UsageTotals};

const ADD: &str = "
    INSERT INTO usage_summary VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
    ON CONFLICT DO UPDATE SET
        requests = requests + excluded.requests,
        failed = failed + excluded.failed,
        input_tokens = input_tokens + excluded.input_tokens,
        cache_read_tokens = cache_read_tokens + excluded.cache_read_tokens,
        cache_write_tokens = cache_write_tokens + excluded.cache_write_tokens,
        output_tokens = output_tokens + excluded.output_tokens,
        cost_nano_usd = cost_nano_usd + excluded.cost_nano_usd,
        duration_ms = duration_ms + excluded.duration_ms,
        answered = answered + excluded.answered,
        first_byte_ms = first_byte_ms + excluded.first_byte_ms";

const ADD_HITS: &str = "
    INSERT INTO cache_summary VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
    ON CONFLICT DO UPDATE SET
        cache_hits = cache_hits + excluded.cache_hits,
        saved_nano_usd = saved_nano_usd + excluded.saved_nano_usd";

const ADD_ESTIMATES: &str = "
    INSERT INTO estimate_summary VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)
    ON CONFLICT DO UPDATE SET estimated_nano_usd = estimated_nano_usd + excluded.estimated_nano_usd";

/// What the records of one row have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Group<'a> {
    length_ms: i64,
    began_ms: i64,
    /// Key, team, customer, user and tags; empty in the sums of short periods.
    caller: [Cow<'a, str>; 5],
    model: &'a str,
    provider: &'a str,
}

/// The sums, in the order of their columns.
type Sums = [u64; UsageTotals::COLUMNS];

/// Adds records that were just inserted.
pub(super) fn add<'a>(
    transaction: &Transaction<'_>,
    records: impl Iterator<Item = &'a UsageRecord>,
) -> rusqlite::Result<()> {
    let mut groups: HashMap<Group<'_>, Sums> = HashMap::new();
    for record in records {
        let amounts = amounts(record);
        for resolution in [SummaryResolution::Day, SummaryResolution::FiveMinutes] {
            let sums = groups.entry(group(record, resolution)).or_default();
            for (sum, amount) in sums.iter_mut().zip(amounts) {
                *sum = sum.saturating_add(amount);
            }
        }
    }
    for (statement, columns) in [ADD, ADD_HITS, ADD_ESTIMATES].into_iter().zip(TABLE_SUMS) {
        let mut statement = transaction.prepare_cached(statement)?;
        for (group, sums) in &groups {
            let sums = &sums.map(signed)[columns.clone()];
            // Only the first table has a row for every group.
            if columns.start > 0 && sums[0] == 0 {
                continue;
            }
            let [key, team, customer, user, tags] = &group.caller;
            let names: [&dyn ToSql; 9] = [
                &group.length_ms,
                &group.began_ms,
                key,
                team,
                customer,
                user,
                &group.model,
                &group.provider,
                tags,
            ];
            let sums = sums.iter().map(|sum| sum as &dyn ToSql);
            statement.execute(params_from_iter(names.into_iter().chain(sums)))?;
        }
    }
    Ok(())
}

fn group(record: &UsageRecord, resolution: SummaryResolution) -> Group<'_> {
    let length_ms = signed(resolution.length_ms());
    let caller = match resolution {
        SummaryResolution::Day => [
            Cow::Borrowed(&*record.key),
            text(record.team.as_deref()),
            text(record.customer.as_deref()),
            text(record.user.as_deref()),
            record.tags_column().unwrap_or_default().into(),
        ],
        SummaryResolution::FiveMinutes => Default::default(),
    };
    Group {
        length_ms,
        began_ms: signed(record.started_at.0) / length_ms * length_ms,
        caller,
        model: record
            .model_served
            .as_deref()
            .unwrap_or(&record.model_requested),
        provider: record.provider.as_deref().unwrap_or_default(),
    }
}

fn text(field: Option<&str>) -> Cow<'_, str> {
    Cow::Borrowed(field.unwrap_or_default())
}

fn amounts(record: &UsageRecord) -> Sums {
    // The id of an additional record of a request has a suffix.
    let is_request = !record.request_id.contains('.');
    let usage = &record.usage;
    let saved = record.details.as_ref().and_then(|it| it.saved_nano_usd);
    let [more_input, more_output] = record.more_tokens().map(Option::unwrap_or_default);
    let sum = |amounts: &[u64]| amounts.iter().map(|amount| (*amount).min(MOST)).sum();
    [
        u64::from(is_request),
        u64::from(is_request && record.outcome() == RequestOutcome::Failed),
        sum(&[usage.input, more_input]),
        sum(&[usage.cache_read]),
        sum(&[usage.cache_write, usage.cache_write_1h]),
        sum(&[usage.output, usage.reasoning, more_output]),
        record.cost.0.min(MOST_COST),
        sum(&[record.duration_ms]),
        u64::from(record.first_byte_ms.is_some()),
        sum(&[record.first_byte_ms.unwrap_or_default()]),
        u64::from(saved.is_some()),
        saved.unwrap_or(0).min(MOST_COST),
        record.cost.0.min(MOST_COST) * u64::from(record.basis == Basis::PartialEstimate),
    ]
}
