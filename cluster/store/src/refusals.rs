//! The tables of refused requests and of the names of nodes.

use cluster_core::origin::NodeKey;
use policy::Timestamp;

use super::first_request_id;
use super::search::RequestFilter;
use super::statement::{SqlStore, Statement, json_rows};
use crate::error::StoreError;
use crate::record::{RequestOutcome, UsageRecord};

pub(crate) fn insert(store: &dyn SqlStore, records: &[UsageRecord]) -> Result<(), StoreError> {
    let mut insert = Statement::new("INSERT INTO refused_request VALUES ");
    for (index, record) in records.iter().enumerate() {
        let details = record.details.as_deref();
        let json = serde_json::to_string(record).ok();
        let columns = [
            Some(&record.request_id),
            details.and_then(|it| it.client_request_id.as_ref()),
            Some(&record.key),
            record.team.as_ref(),
            record.customer.as_ref(),
            record.user.as_ref(),
            Some(&record.model_requested),
            record.refusing_limit().map(|limit| &limit.id),
            json.as_ref(),
        ];
        insert
            .push(if index == 0 { "" } else { ", " })
            .push_list(columns.map(|it| it.map_or("", String::as_str)));
    }
    store.execute(insert.push(" ON CONFLICT DO NOTHING"))
}

/// Keeps the newest `most` refusals, and none from before `oldest`.
pub(crate) fn prune(store: &dyn SqlStore, most: u64, oldest: Timestamp) -> Result<(), StoreError> {
    let mut delete = Statement::new("DELETE FROM refused_request WHERE request_id < ");
    delete
        .push_text(&first_request_id(oldest))
        .push(" OR request_id <= (SELECT request_id FROM refused_request")
        .push(" ORDER BY request_id DESC LIMIT 1 OFFSET ")
        .push_number(most)
        .push(")");
    store.execute(&delete)
}

pub(crate) fn name_node(store: &dyn SqlStore, node: NodeKey, name: &str) -> Result<(), StoreError> {
    let mut insert = Statement::new("INSERT INTO node_name VALUES ");
    insert.push_list([&*format!("{:032x}", node.0), name]);
    store.execute(insert.push(" ON CONFLICT (node) DO UPDATE SET name = excluded.name"))
}

/// Returns up to `limit` refused requests that match the filter, newest first.
pub(super) fn find(
    store: &dyn SqlStore,
    filter: &RequestFilter,
    limit: u32,
) -> Result<Vec<UsageRecord>, StoreError> {
    let has_end = filter
        .outcome
        .is_none_or(|it| it == RequestOutcome::Refused);
    let needs_admission = filter.provider.is_some()
        || !filter.tags.is_empty()
        || filter.session.is_some()
        || filter.min_duration_ms.max(filter.min_attempts) > Some(0);
    if !filter.has_refusals || !has_end || needs_admission {
        return Ok(Vec::new());
    }
    let mut select = Statement::new("SELECT record FROM refused_request");
    filter.push_owners(select.push_ids(&filter.ids()), store.dialect());
    filter.push_cause(&mut select, "record");
    if let Some(id) = &filter.id {
        select
            .push(" AND ")
            .push_text(id)
            .push(" IN (request_id, client_request_id)");
    }
    if let Some(model) = &filter.model {
        select.push(" AND model_requested = ").push_text(model);
    }
    select
        .push(" ORDER BY request_id DESC LIMIT ")
        .push_number(limit.into());
    json_rows(store, &select, "read a refusal")
}

/// Returns the latest refusal by each budget, for the `limit` budgets that have refused a request
/// most recently.
pub(crate) fn by_budget(
    store: &dyn SqlStore,
    since: Timestamp,
    limit: usize,
) -> Result<Vec<UsageRecord>, StoreError> {
    let mut select = Statement::new("SELECT record FROM refused_request WHERE request_id IN (
        SELECT max(request_id) FROM refused_request WHERE limit_id LIKE '%/usd/%' AND request_id >= ");
    select
        .push_text(&first_request_id(since))
        .push(" GROUP BY limit_id ORDER BY 1 DESC LIMIT ")
        .push_number(limit as u64)
        .push(")");
    json_rows(store, &select, "read a refusal")
}
