//! Numbers, limits and requests in words, for the console and the command line.

use cluster_store::{AttemptDetails, EndReason, Phase, RequestOutcome, UsageRecord};
use gateway_protocol::ApiOperation;
use gateway_proxy::limit_status::{Amount, LimitStanding};
use policy::{CounterId, MissCause, NanoUsd, Period, Timestamp};

/// Formats nano-dollars as dollars, rounded to cents or to two significant digits, whichever is more
/// precise.
pub fn money(nano_usd: u64) -> String {
    let decimals = nano_usd
        .checked_ilog10()
        .map_or(2, |digits| 10_u32.saturating_sub(digits).clamp(2, 9));
    let (unit, one) = (10_u64.pow(9 - decimals), 10_u64.pow(decimals));
    let rounded = nano_usd.saturating_add(unit / 2) / unit;
    let fraction = format!("{:01$}", rounded % one, decimals as usize);
    format!(
        "${}.{:0<2}",
        count(rounded / one),
        fraction.trim_end_matches('0')
    )
}

/// A number with commas between thousands.
pub fn count(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ => format!("{},{:03}", count(number / 1_000), number % 1_000),
    }
}

/// Formats a number with its noun, such as `1 request` or `2 requests`.
pub fn counted(number: u64, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        count(number),
        if number == 1 { "" } else { "s" }
    )
}

pub(crate) fn capitalized(mut text: String) -> String {
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

pub fn duration(millis: u64) -> String {
    match millis {
        ..1_000 => format!("{millis} ms"),
        _ => format!("{:.1} s", millis as f64 / 1_000.0),
    }
}

/// Returns the model of a request, and says if it has only counted tokens.
pub fn model(record: &UsageRecord) -> String {
    let model = record
        .model_served
        .as_ref()
        .unwrap_or(&record.model_requested);
    let mut counting = ApiOperation::ALL
        .into_iter()
        .filter(|it| it.counts_tokens());
    let is_count = counting.any(|it| it.as_str() == record.endpoint);
    format!("{model}{}", if is_count { " (token count)" } else { "" })
}

/// Returns the provider and the credential of a request, as `provider/credential`.
pub fn account(record: &UsageRecord) -> String {
    let names = [&record.provider, &record.credential].into_iter().flatten();
    Vec::from_iter(names.map(String::as_str)).join("/")
}

/// Returns each of these causes of cache misses once, with what has happened and what to change.
pub fn miss_remedies<'a>(
    causes: impl IntoIterator<Item = &'a str>,
) -> Vec<(&'static str, &'static str)> {
    let remedy = |cause| match cause {
        MissCause::Model => {
            "The conversation moved to another model. Keep one model for a task, and check for failovers and routing rules that depend on the request."
        }
        MissCause::Account => {
            "The conversation moved to another provider, credential, server or `prompt_cache_key`. After a failover, check the first provider's health, pauses and rate limits. Otherwise, check for `balancing: least_requests`, changed weights, and more than 30 requests a minute."
        }
        MissCause::Tools => {
            "The tools changed. Connect MCP servers before a task begins, and keep the tools in one order."
        }
        MissCause::System => {
            "The system prompt or the reasoning settings changed. Move times and other changing text into the last message."
        }
        MissCause::History => {
            "Earlier messages changed, as in a compaction. Only append to a conversation, or trim it in rare, large steps."
        }
        MissCause::Idle => {
            "The cache expired during a pause. Ask for a longer lifetime, or begin a new session after a break."
        }
        MissCause::Provider => {
            "Nothing had changed, so the provider lost the cache. If that is frequent, make sure that requests have a `prompt_cache_key`, and report it to the provider."
        }
        MissCause::Unknown => {
            "Tyr could not compare the turns. The provider stores the conversation, the client's credential changed, turns are missing, or the request had no cache marker."
        }
    };
    let mut remedies = Vec::new();
    for cause in causes.into_iter().filter_map(MissCause::named) {
        let entry = (cause.as_str(), remedy(cause));
        if !remedies.contains(&entry) {
            remedies.push(entry);
        }
    }
    remedies
}

/// Shortens an RFC 3339 time to the form `2026-11-30 18:00:00`.
pub fn time(rfc3339: &str) -> String {
    rfc3339.get(..19).unwrap_or(rfc3339).replace('T', " ")
}

/// Returns an amount as a number of requests, tokens or nano-dollars.
pub fn number(amount: &Amount) -> u64 {
    match amount {
        Amount::Count(count) => *count,
        Amount::Usd(dollars) => NanoUsd::from_decimal(dollars).map_or(0, |it| it.0),
    }
}

pub fn amount(amount: &Amount) -> String {
    match amount {
        Amount::Count(amount) => count(*amount),
        Amount::Usd(_) => money(number(amount)),
    }
}

/// Returns the used percentage of a limit, including the amounts that failed nodes still hold. A limit of
/// zero is 100 % used.
pub fn percent_used(limit: &LimitStanding) -> u64 {
    let used = number(limit.used()).saturating_add(limit.stranded.as_ref().map_or(0, number));
    let percent = (u128::from(used) * 100).checked_div(number(limit.limit()).into());
    percent.and_then(|it| it.try_into().ok()).unwrap_or(100)
}

/// Formats a limit's usage, such as `$6.31 of $60.00` or `$6.31 + $2.00 stranded of $60.00`.
pub fn used(limit: &LimitStanding) -> String {
    let stranded = limit.stranded.as_ref();
    let stranded = stranded.map(|it| format!(" + {} stranded", amount(it)));
    let (used, limit) = (amount(limit.used()), amount(limit.limit()));
    format!("{used}{} of {limit}", stranded.unwrap_or_default())
}

/// Formats the amount that edge sites have leased of a limit; empty if sites cannot lease the limit.
pub fn held_by_sites(limit: &LimitStanding) -> String {
    match limit.held_by_sites.as_ref().map(|held| &held.amount) {
        None => String::new(),
        Some(None) => "unknown".to_owned(),
        Some(Some(held)) => amount(held),
    }
}

/// Shortens the hexadecimal id of an edge site's installation or configuration bundle to eight digits.
pub fn short_id(id: &str) -> &str {
    id.get(..8).unwrap_or(id)
}

/// Names a limit for people, such as `Budget per month` or `Requests per minute (burst)`.
pub fn limit_name(id: &CounterId) -> String {
    let what = match id.unit.as_str() {
        "usd" => "Budget",
        "requests" => "Requests",
        "tokens" => "Tokens",
        _ => "Concurrent requests",
    };
    let when = match id.period {
        None => String::new(),
        Some(Period::Never) => " without reset".to_owned(),
        Some(period) => format!(" per {}", period_name(&period.to_string())),
    };
    let name = id
        .name
        .as_ref()
        .map(|name| format!(" ({name})"))
        .unwrap_or_default();
    format!("{what}{when}{name}")
}

/// Returns the word for a period, such as `month` for `1M`.
pub fn period_name(every: &str) -> &str {
    match every {
        "1s" => "second",
        "1m" => "minute",
        "1h" => "hour",
        "1d" => "day",
        "1w" => "week",
        "1M" => "month",
        "1Q" => "quarter",
        "1Y" => "year",
        other => other,
    }
}

/// Predicts when a budget runs out at the average rate of its period so far. Returns `None` if it lasts
/// until its reset.
pub fn runs_out(limit: &LimitStanding, now: Timestamp) -> Option<Timestamp> {
    let id = limit
        .id
        .parse::<CounterId>()
        .ok()
        .filter(|_| limit.unit == "usd")?;
    projected_end(id.period?, number(limit.used()), number(limit.limit()), now)
}

fn projected_end(period: Period, used: u64, limit: u64, now: Timestamp) -> Option<Timestamp> {
    let (start, end) = (
        period.start(period.epoch(now)),
        period.end(period.epoch(now)),
    );
    let lasts = (now.since(start).as_millis() * u128::from(limit)).checked_div(used.into())?;
    let spent_at = Timestamp(start.0.checked_add(lasts.try_into().ok()?)?);
    (period != Period::Never && used < limit && spent_at < end).then_some(spent_at)
}

/// One phase of a request, with its start and length, for display in a timeline.
#[derive(Debug)]
pub struct Step {
    pub phase: Phase,
    pub began_ms: u64,
    pub ms: u64,
    /// The attempt, if the step's phase is `Phase::Provider`.
    pub attempt: Option<AttemptDetails>,
}

/// The steps of a request, which add up to its duration.
pub fn steps(record: &UsageRecord) -> Vec<Step> {
    let (mut attempts, mut end) = (record.attempt_list().into_iter(), 0_u64);
    Vec::from_iter(record.timeline().into_iter().map(|step| {
        let began_ms = end;
        end = end.saturating_add(step.ms);
        Step {
            phase: step.phase,
            began_ms,
            ms: step.ms,
            attempt: (step.phase == Phase::Provider)
                .then(|| attempts.next())
                .flatten(),
        }
    }))
}

pub fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Node => "Waiting for the node",
        Phase::Read => "Reading the request",
        Phase::Guardrails => "Guardrails",
        Phase::Queue => "Waiting in a queue",
        Phase::Cluster => "Waiting for leases and claims",
        Phase::Backoff => "Backoff before a retry",
        Phase::Provider => "Waiting for the provider",
        Phase::Generation => "Generation",
        Phase::Processing => "Processing in Tyr",
    }
}

/// Returns the outcome of an attempt for display. Health tracking records an error that the request caused
/// as `answered`, which is shown as `rejected`.
pub fn attempt_outcome(attempt: &AttemptDetails) -> &str {
    match (&*attempt.outcome, &attempt.error) {
        _ if attempt.is_quota_exhausted => "out_of_credit",
        (AttemptDetails::ANSWERED, Some(_)) => "rejected",
        (outcome, _) => outcome,
    }
}

/// Describes why a request did not succeed; empty for a successful request.
pub fn cause(record: &UsageRecord) -> String {
    let details = record.details.as_deref();
    let of_provider = details.and_then(|details| {
        let attempt = details.attempts.last()?;
        let codes = attempt.error.as_ref()?;
        Some(if attempt.is_quota_exhausted {
            format!(
                "the account at {} has no credit or quota left ({codes})",
                attempt.provider
            )
        } else {
            codes.clone()
        })
    });
    let of_gateway = details
        .and_then(|it| it.reason.as_ref())
        .map(|it| format!("{} {it}", record.status));
    let attempt = details.and_then(|details| details.attempts.last());
    match record.end {
        EndReason::Success => String::new(),
        EndReason::ClientGone if record.outcome() == RequestOutcome::Failed => {
            "the client gave up while the provider did not respond".to_owned()
        }
        EndReason::ClientGone => "the client disconnected".to_owned(),
        EndReason::UpstreamError | EndReason::Timeout if record.status == 200 => {
            let why = of_provider.or(attempt.map(|it| it.outcome.clone()));
            let why = why.map(|why| format!(" ({why})")).unwrap_or_default();
            format!("the response broke off{why}")
        }
        end => of_provider
            .or(of_gateway)
            .unwrap_or_else(|| format!("{} {end}", record.status)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn money_is_rounded_and_never_looks_free() {
        for (nano_usd, text) in [
            (0, "$0.00"),
            (1, "$0.000000001"),
            (156_000, "$0.00016"),
            (50_000_000, "$0.05"),
            (99_900_000, "$0.10"),
            (6_309_400_000, "$6.31"),
            (1_234_999_000_000, "$1,235.00"),
        ] {
            assert_eq!(money(nano_usd), text);
        }
    }

    #[test]
    fn a_budget_runs_out_at_its_average_rate() {
        let now = Timestamp::from_date("2026-11-11").unwrap();
        for (every, used, day) in [
            ("1M", 50, Some("2026-11-21")),
            ("1M", 30, None),
            ("1M", 0, None),
            ("1M", 100, None),
            ("never", 99, None),
        ] {
            let end = projected_end(every.parse().unwrap(), used, 100, now);
            assert_eq!(
                end.map(Timestamp::to_date).as_deref(),
                day,
                "{every} {used}"
            );
        }
    }
}
