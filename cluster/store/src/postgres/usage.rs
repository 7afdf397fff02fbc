//! Usage records in Postgres.

use std::borrow::Cow;
use std::collections::HashSet;

use cluster_core::origin::Origin;
use policy::{NanoUsd, Timestamp, Usage};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::query::{Client, QueryError, QueryResult, arrays, clean, push_row, signed, unsigned};
use super::{cells, objects};
use crate::record::{UsageRecord, append_charges, charges_from_json, from_column, to_column};
use crate::{UsagePage, UsageQuery};

// After the node and the boot, the columns are in the order of the fields of `Columns`.
const INSERT_USAGE: &str = "
    INSERT INTO usage_record (
        node, boot,
        request_id, virtual_key, model_requested, endpoint, basis, end_reason, charges,
        team, customer, user_name, rule, model_served, provider, credential, upstream_request_id,
        details, tags,
        input_tokens, cache_read_tokens, cache_write_tokens, cache_write_1h_tokens, output_tokens,
        reasoning_tokens, cost_nano_usd, started_at_ms, duration_ms, attempts,
        first_byte_ms, more_input_tokens, more_output_tokens, stream, status)
    SELECT $1::text::uuid, $2::bigint, fresh.* FROM unnest(
        $3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[],
        $10::text[], $11::text[], $12::text[], $13::text[], $14::text[], $15::text[], $16::text[],
        $17::text[], $18::text[], $19::text[],
        $20::bigint[], $21::bigint[], $22::bigint[], $23::bigint[], $24::bigint[], $25::bigint[],
        $26::bigint[], $27::bigint[], $28::bigint[], $29::bigint[],
        $30::bigint[], $31::bigint[], $32::bigint[], $33::boolean[], $34::integer[]) AS fresh
    WHERE current_setting('tyr.adds_usage', true) = 'on'
    ON CONFLICT (request_id) DO NOTHING
    RETURNING request_id";

// Selects the columns by name, never with `*`, so that columns which a newer version adds do not
// change the result.
macro_rules! select_usage {
    ($rest:literal) => {
        concat!(
            "SELECT request_id, virtual_key, team, customer, user_name, rule, model_requested,
                model_served, provider, credential, endpoint, stream, input_tokens,
                cache_read_tokens, cache_write_tokens, cache_write_1h_tokens, output_tokens,
                reasoning_tokens, cost_nano_usd, basis, status, started_at_ms, first_byte_ms,
                duration_ms, attempts, end_reason, upstream_request_id, charges, details, tags
            FROM usage_record ",
            $rest
        )
    };
}

const SELECT_USAGE: &str = select_usage!("WHERE request_id = $1");

const SELECT_RECENT: &str =
    select_usage!("WHERE request_id < $1 ORDER BY request_id DESC LIMIT $2");

const COUNT_USAGE: &str = "SELECT count(*) FROM usage_record";

/// Stores the records and adds the charges of new ones, in two round trips. Returns the number of new
/// records.
pub(super) async fn record(
    client: &mut Client,
    origin: Origin,
    batch: &[UsageRecord],
) -> QueryResult<u64> {
    let (boot, node) = (signed(origin.boot), origin.node.to_string());
    let columns = Columns::of(batch);
    let insert = client.prepare_cached(INSERT_USAGE).await?;
    let parameters = columns.parameters(&boot, &node);
    // `BEGIN` and the insert are pipelined in this order, so they take one round trip.
    let (_, rows) = tokio::try_join!(
        biased;
        client.batch_execute(cells::BEGIN_USAGE),
        client.query(&insert, &parameters),
    )?;
    let mut fresh = HashSet::with_capacity(rows.len());
    for row in &rows {
        fresh.insert(row.try_get::<_, &str>(0)?);
    }
    let stored = batch.iter().filter(|record| !record.objects.is_empty());
    let stored = stored.filter(|record| fresh.contains(&*clean(&record.request_id)));
    objects::write(client, origin.node, stored).await?;
    let additions = cells::sum_charges(batch, &mut fresh);
    cells::add_and_commit(client, origin, additions).await?;
    Ok(rows.len() as u64)
}

pub(super) async fn one(client: &mut Client, request_id: &str) -> QueryResult<Option<UsageRecord>> {
    let select = client.prepare_cached(SELECT_USAGE).await?;
    let row = client.query_opt(&select, &[&clean(request_id)]).await?;
    row.as_ref().map(read_row).transpose()
}

/// Reads one page of usage records, newest first.
pub(super) async fn recent(client: &mut Client, query: UsageQuery<'_>) -> QueryResult<UsagePage> {
    let upper = clean(query.upper());
    let wanted = signed(query.wanted() as u64);
    let select = client.prepare_cached(SELECT_RECENT).await?;
    let rows = client.query(&select, &[&upper, &wanted]).await?;
    Ok(query.page(rows.iter().map(read_row).collect::<QueryResult<_>>()?))
}

pub(super) async fn count(client: &mut Client) -> QueryResult<u64> {
    let row = client.query_one(COUNT_USAGE, &[]).await?;
    Ok(unsigned(row.try_get(0)?))
}

/// A batch of usage records as one array per column, which the insert passes to `unnest`.
#[derive(Default)]
struct Columns<'a> {
    texts: [Vec<Cow<'a, str>>; 7],
    optional: [Vec<Option<Cow<'a, str>>>; 10],
    numbers: [Vec<i64>; 10],
    optional_numbers: [Vec<Option<i64>>; 3],
    stream: Vec<bool>,
    status: Vec<i32>,
}

impl<'a> Columns<'a> {
    fn of(batch: &'a [UsageRecord]) -> Self {
        let mut columns = Self::default();
        for record in batch {
            columns.push(record);
        }
        columns
    }

    fn push(&mut self, record: &'a UsageRecord) {
        let mut charges = Vec::new();
        append_charges(&record.charges, &mut charges);
        let charges = String::from_utf8(charges).expect("JSON text made of texts");
        let texts = [
            clean(&record.request_id),
            clean(&record.key),
            clean(&record.model_requested),
            clean(&record.endpoint),
            record.basis.as_str().into(),
            record.end.as_str().into(),
            charges.into(),
        ];
        let details = to_column(&record.usage, record.details.as_deref());
        let optional = [
            record.team.as_deref().map(clean),
            record.customer.as_deref().map(clean),
            record.user.as_deref().map(clean),
            record.rule.as_deref().map(clean),
            record.model_served.as_deref().map(clean),
            record.provider.as_deref().map(clean),
            record.credential.as_deref().map(clean),
            record.upstream_request_id.as_deref().map(clean),
            details.map(Cow::Owned),
            record.tags_column().map(Cow::Owned),
        ];
        let usage = &record.usage;
        let numbers = [
            usage.input,
            usage.cache_read,
            usage.cache_write,
            usage.cache_write_1h,
            usage.output,
            usage.reasoning,
            record.cost.0,
            record.started_at.0,
            record.duration_ms,
            record.attempts.into(),
        ];
        push_row(&mut self.texts, texts);
        push_row(&mut self.optional, optional);
        push_row(&mut self.numbers, numbers.map(signed));
        let [more_input, more_output] = record.more_tokens();
        let optional = [record.first_byte_ms, more_input, more_output];
        push_row(
            &mut self.optional_numbers,
            optional.map(|it| it.map(signed)),
        );
        self.stream.push(record.stream);
        self.status.push(record.status.into());
    }

    /// Returns the parameters in the order of the statement.
    fn parameters<'b>(&'b self, boot: &'b i64, node: &'b String) -> Vec<&'b (dyn ToSql + Sync)> {
        let mut parameters: Vec<&(dyn ToSql + Sync)> = vec![node, boot];
        parameters.extend(arrays(&self.texts));
        parameters.extend(arrays(&self.optional));
        parameters.extend(arrays(&self.numbers));
        parameters.extend(arrays(&self.optional_numbers));
        parameters.push(&self.stream);
        parameters.push(&self.status);
        parameters
    }
}

pub(super) fn read_row(row: &Row) -> QueryResult<UsageRecord> {
    let tokens = |name| row.try_get::<_, i64>(name).map(unsigned);
    let small = |value: i64| u32::try_from(value).unwrap_or(u32::MAX);
    let usage = Usage {
        input: tokens("input_tokens")?,
        cache_read: tokens("cache_read_tokens")?,
        cache_write: tokens("cache_write_tokens")?,
        cache_write_1h: tokens("cache_write_1h_tokens")?,
        output: tokens("output_tokens")?,
        reasoning: tokens("reasoning_tokens")?,
        ..Usage::default()
    };
    let more = from_column(row.try_get("details")?, usage);
    let (usage, details) = more.map_err(QueryError::content)?;
    let tags = row
        .try_get::<_, Option<&str>>("tags")?
        .map(serde_json::from_str);
    let tags = tags.transpose().map_err(QueryError::content)?;
    Ok(UsageRecord {
        request_id: row.try_get("request_id")?,
        key: row.try_get("virtual_key")?,
        team: row.try_get("team")?,
        customer: row.try_get("customer")?,
        user: row.try_get("user_name")?,
        rule: row.try_get("rule")?,
        model_requested: row.try_get("model_requested")?,
        model_served: row.try_get("model_served")?,
        provider: row.try_get("provider")?,
        credential: row.try_get("credential")?,
        endpoint: row.try_get("endpoint")?,
        stream: row.try_get("stream")?,
        usage,
        cost: NanoUsd(tokens("cost_nano_usd")?),
        basis: word(row, "basis")?,
        status: u16::try_from(row.try_get::<_, i32>("status")?).unwrap_or(0),
        started_at: Timestamp(tokens("started_at_ms")?),
        first_byte_ms: row
            .try_get::<_, Option<i64>>("first_byte_ms")?
            .map(unsigned),
        duration_ms: tokens("duration_ms")?,
        attempts: small(row.try_get("attempts")?),
        end: word(row, "end_reason")?,
        upstream_request_id: row.try_get("upstream_request_id")?,
        tags: tags.unwrap_or_default(),
        details,
        objects: Vec::new(),
        charges: charges_from_json(row.try_get("charges")?).map_err(QueryError::content)?,
    })
}

fn word<T>(row: &Row, column: &str) -> QueryResult<T>
where
    T: std::str::FromStr<Err: std::error::Error + Send + Sync + 'static>,
{
    let word: &str = row.try_get(column)?;
    word.parse().map_err(QueryError::content)
}
