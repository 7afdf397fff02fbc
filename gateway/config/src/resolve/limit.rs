//! `rate_limits` and `budgets` of one entity.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{
    CalendarUnit, CounterId, Enforcement, LimitQueue, ModelSelector, NanoUsd, OnTight, Period,
    ScopeKind, TimeZone, TokenCount, Unit, WindowKind,
};

use super::unknown_name::no_such;
use super::{Checks, EntityNames};
use crate::file::{self, Budget, PeriodUnit, RateLimit, Window};
use crate::problem::{FieldPath, Finding};

/// The default wait queue of limits on tokens and money. Such a limit is often full only until a running
/// request ends, and its reservation is replaced by its actual usage.
pub(super) const DEFAULT_QUEUE: LimitQueue = LimitQueue {
    max: 200,
    timeout: Duration::from_secs(5),
    // An agent's turn can take this long. Load balancers usually give up after 60 s.
    timeout_for_reservations: Duration::from_secs(50),
    // Nobody has asked for this queue, so one key's large requests must not slow the others down.
    delays_other_keys: false,
};

/// A validated limit, before a counter is attached to it.
pub(super) struct LimitPlan {
    pub(super) id: CounterId,
    pub(super) models: Option<ModelSelector>,
    pub(super) amount: u64,
    pub(super) count: TokenCount,
    pub(super) enforcement: Enforcement,
    pub(super) on_tight: OnTight,
    pub(super) queue: Option<LimitQueue>,
    pub(super) shadow: bool,
    pub(super) fair: bool,
}

/// The limits of one entity.
pub(super) struct ScopePlan {
    pub(super) kind: ScopeKind,
    pub(super) entity: Arc<str>,
    pub(super) limits: Vec<LimitPlan>,
}

/// `rate_limits` and `budgets` of one entity.
#[derive(Clone, Copy)]
pub(super) struct LimitFields<'a>(pub(super) &'a [RateLimit], pub(super) &'a [Budget]);

/// Resolves the limits of an entity: rate limits, then budgets, each in the order written.
pub(super) fn scope(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    kind: ScopeKind,
    entity: &str,
    LimitFields(rate_limits, budgets): LimitFields<'_>,
) -> ScopePlan {
    let entity: Arc<str> = entity.into();
    let mut scope = ScopePlan {
        kind,
        entity,
        limits: Vec::with_capacity(rate_limits.len() + budgets.len()),
    };
    let mut seen = BTreeMap::new();
    for (index, limit) in rate_limits.iter().enumerate() {
        let at = at.key("rate_limits").index(index);
        if let Some(plan) = rate_limit(checks, &at, &scope, limit) {
            add(checks, &mut seen, &mut scope, plan, at);
        }
    }
    for (index, limit) in budgets.iter().enumerate() {
        let at = at.key("budgets").index(index);
        if let Some(plan) = budget(checks, &at, &scope, limit) {
            add(checks, &mut seen, &mut scope, plan, at);
        }
    }
    scope
}

/// Warns of names in a limit's `models` that match no model. This is not an error, because price lists
/// and model servers can add models later.
pub(super) fn check_models(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    LimitFields(rate_limits, budgets): LimitFields<'_>,
) {
    let mut check = |list: &'static str, index: usize, models: &[String]| {
        for (position, pattern) in models.iter().enumerate() {
            if !names.has_match(pattern) {
                let problem = no_such("model", pattern, names.bare_names());
                checks.warning(
                    &at.key(list).index(index).key("models").index(position),
                    format!("the limit counts nothing for this name: {problem}"),
                );
            }
        }
    };
    for (index, limit) in rate_limits.iter().enumerate() {
        check("rate_limits", index, &limit.models);
    }
    for (index, budget) in budgets.iter().enumerate() {
        check("budgets", index, &budget.models);
    }
}

fn add(
    checks: &mut Checks<'_>,
    seen: &mut BTreeMap<CounterId, FieldPath>,
    scope: &mut ScopePlan,
    mut plan: LimitPlan,
    at: FieldPath,
) {
    if let Some(models) = &plan.models {
        if matches!(
            scope.kind,
            ScopeKind::Model | ScopeKind::User | ScopeKind::McpServer
        ) {
            let message = "is valid only in limits of keys, access profiles, teams, customers, providers and `governance.global`";
            checks.problem(&at.key("models"), message);
        }
        plan.id
            .name
            .get_or_insert_with(|| models.limit_name().into());
    }
    if let Some(count) = count_name(plan.count) {
        // `count` is encoded in the limit's name, so that the format of stored counter ids does not
        // change.
        let name = plan.id.name.as_deref().into_iter().chain([count]);
        plan.id.name = Some(Vec::from_iter(name).join(",").into());
    }
    if let Some(first) = seen.get(&plan.id) {
        let place = checks.place(first);
        let message = format!(
            "duplicates the limit at {place}: give one of them a `name` to count separately"
        );
        checks.problem(&at, message);
        return;
    }
    seen.insert(plan.id.clone(), at);
    scope.limits.push(plan);
}

fn rate_limit(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    scope: &ScopePlan,
    limit: &RateLimit,
) -> Option<LimitPlan> {
    let (unit, amount) = match (limit.requests, limit.tokens, limit.concurrent) {
        (Some(amount), None, None) => (Unit::Requests, amount),
        (None, Some(amount), None) => (Unit::Tokens, amount),
        (None, None, Some(amount)) => (Unit::Concurrent, amount),
        _ => {
            checks.problem(
                at,
                "needs exactly one of `requests`, `tokens`, `concurrent`",
            );
            return None;
        }
    };
    let (period, window) = match unit {
        Unit::Concurrent => no_window(checks, at, limit)?,
        _ => window(checks, at, limit)?,
    };
    let has_one_caller = matches!(
        scope.kind,
        ScopeKind::VirtualKey | ScopeKind::VirtualKeyProvider | ScopeKind::Person | ScopeKind::User
    );
    if limit.fair && has_one_caller {
        let message = "needs a shared limit, such as that of a provider, a model or a team";
        checks.problem(&at.key("fair"), message);
    }
    Some(LimitPlan {
        id: id(scope, unit, period, window, limit.name.as_ref()),
        models: ModelSelector::new(&limit.models),
        amount,
        count: token_count(checks, &at.key("count"), scope, limit),
        enforcement: enforcement(limit.enforcement),
        on_tight: on_tight(checks, at, unit, limit.enforcement, limit.on_tight),
        queue: queue(unit, limit.queue.as_ref()),
        shadow: limit.shadow,
        fair: limit.fair,
    })
}

fn token_count(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    scope: &ScopePlan,
    limit: &RateLimit,
) -> TokenCount {
    let Some(count) = limit.count else {
        return TokenCount::default();
    };
    if limit.tokens.is_none() {
        checks.problem(at, "needs `tokens`");
    }
    // A limit in `governance.models` also has the scope `Model`, but covers all providers.
    let has_one_provider = scope.kind == ScopeKind::Provider
        || scope.kind == ScopeKind::Model && !at.to_string().starts_with("governance");
    if count == file::TokenCount::Provider && !has_one_provider {
        let message = "`provider` is valid only in limits of `providers` and `models`";
        checks.problem(at, message);
    }
    match count {
        file::TokenCount::Provider => TokenCount::Provider,
        file::TokenCount::Input => TokenCount::Input,
        file::TokenCount::Output => TokenCount::Output,
        file::TokenCount::All => TokenCount::All,
    }
}

/// Returns the suffix that `count` adds to a counter's name. It is stored, so it must never change.
fn count_name(count: TokenCount) -> Option<&'static str> {
    match count {
        TokenCount::Uncached => None,
        TokenCount::Input => Some("count:input"),
        TokenCount::Output => Some("count:output"),
        TokenCount::All => Some("count:all"),
        TokenCount::Provider => Some("count:provider"),
    }
}

/// Rejects `every` and `window` for concurrency, which is not counted over time.
fn no_window(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    limit: &RateLimit,
) -> Option<(Option<Period>, WindowKind)> {
    let given = [
        ("every", limit.every.is_some()),
        ("window", limit.window.is_some()),
    ];
    let wrong: Vec<_> = given.iter().filter(|(_, given)| *given).collect();
    for (name, _) in &wrong {
        checks.problem(&at.key(name), "cannot be combined with `concurrent`");
    }
    wrong.is_empty().then_some((None, WindowKind::Fixed))
}

fn window(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    limit: &RateLimit,
) -> Option<(Option<Period>, WindowKind)> {
    let Some(every) = &limit.every else {
        checks.problem(at, Finding::missing_field("every"));
        return None;
    };
    let Some(length) = every.length() else {
        let message = format!("`{every}` is for budgets: use s, m, h, d or w in a rate limit");
        checks.problem(&at.key("every"), message);
        return None;
    };
    let period = match (every.count, every.unit) {
        (1, PeriodUnit::Day) => Period::DAY,
        (1, PeriodUnit::Week) => Period::utc(CalendarUnit::Week),
        _ => Period::Fixed(length),
    };
    if length.as_secs() > LONGEST_SECONDS {
        checks.problem(&at.key("every"), "must be a year or less");
        return None;
    }
    let window = match limit.window {
        None | Some(Window::Sliding) => WindowKind::Sliding,
        Some(Window::Smooth) => WindowKind::Smooth,
        Some(Window::Fixed) => WindowKind::Fixed,
    };
    Some((Some(period), window))
}

/// Maximum period of a limit, 366 days.
const LONGEST_SECONDS: u64 = 366 * 86_400;

fn budget(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    scope: &ScopePlan,
    budget: &Budget,
) -> Option<LimitPlan> {
    let amount = amount(checks, &at.key("limit_usd"), &budget.limit_usd);
    let (period, window) = budget_period(checks, at, budget)?;
    Some(LimitPlan {
        id: id(scope, Unit::Usd, Some(period), window, budget.name.as_ref()),
        models: ModelSelector::new(&budget.models),
        amount: amount?.0,
        count: TokenCount::default(),
        enforcement: enforcement(budget.enforcement),
        on_tight: on_tight(checks, at, Unit::Usd, budget.enforcement, budget.on_tight),
        queue: queue(Unit::Usd, budget.queue.as_ref()),
        shadow: budget.shadow,
        fair: false,
    })
}

pub(super) fn amount(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    money: &file::Money,
) -> Option<NanoUsd> {
    match NanoUsd::from_decimal(&money.0) {
        Ok(NanoUsd::ZERO) => {
            checks.problem(at, "must be more than zero");
            None
        }
        Ok(amount) => Some(amount),
        Err(error) => {
            checks.problem(at, format!("`{}`: {error}", money.0.escape_debug()));
            None
        }
    }
}

fn budget_period(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    budget: &Budget,
) -> Option<(Period, WindowKind)> {
    let every = &budget.every;
    let meant = [
        (1, "`1M` for a month"),
        (3, "`1Q` for three months"),
        (12, "`1Y` for twelve months"),
    ];
    if let Some((minutes, meant)) = meant
        .iter()
        .find(|(count, _)| every.unit == PeriodUnit::Minute && every.count == *count)
    {
        let seconds = minutes * 60;
        let message = format!(
            "`m` means minutes: write {meant}, or `{seconds}s` if the budget should reset that often"
        );
        checks.unsafe_setting(&at.key("every"), message);
    }
    let fiscal_start = budget.fiscal_start.unwrap_or(1);
    let calendar = match every.unit {
        PeriodUnit::Second | PeriodUnit::Minute | PeriodUnit::Hour | PeriodUnit::Never => None,
        PeriodUnit::Day => Some(CalendarUnit::Day),
        PeriodUnit::Week => Some(CalendarUnit::Week),
        PeriodUnit::Month => Some(CalendarUnit::Month),
        PeriodUnit::Quarter => Some(CalendarUnit::Quarter { fiscal_start }),
        PeriodUnit::Year => Some(CalendarUnit::Year { fiscal_start }),
    };
    let fiscal = matches!(every.unit, PeriodUnit::Quarter | PeriodUnit::Year);
    if budget.fiscal_start.is_some() && !fiscal {
        let message = format!("is valid with `1Q` and `1Y` only, not with `{every}`");
        checks.problem(&at.key("fiscal_start"), message);
    }
    if budget.timezone.is_some() && calendar.is_none() {
        let message = format!("is valid with 1d, 1w, 1M, 1Q and 1Y only, not with `{every}`");
        checks.problem(&at.key("timezone"), message);
    }
    match (calendar, every.count, every.length()) {
        _ if every.unit == PeriodUnit::Never => Some((Period::Never, WindowKind::Fixed)),
        (Some(unit), 1, _) => {
            let zone = time_zone(checks, at, budget)?;
            Some((Period::Calendar(unit, zone), WindowKind::Calendar))
        }
        (Some(_), _, _) => {
            let message =
                format!("`{every}` is not supported: calendar periods are 1d, 1w, 1M, 1Q and 1Y");
            checks.problem(&at.key("every"), message);
            None
        }
        (None, _, Some(length)) if length.as_secs() <= LONGEST_SECONDS => {
            Some((Period::Fixed(length), WindowKind::Fixed))
        }
        (None, _, _) => {
            checks.problem(&at.key("every"), "must be a year or less");
            None
        }
    }
}

fn time_zone(checks: &mut Checks<'_>, at: &FieldPath, budget: &Budget) -> Option<TimeZone> {
    let Some(name) = &budget.timezone else {
        return Some(TimeZone::UTC);
    };
    let zone = name.parse::<TimeZone>();
    if let Err(error) = zone {
        let message = format!("`{}`: {error}", name.escape_debug());
        checks.problem(&at.key("timezone"), message);
    }
    zone.ok()
}

fn id(
    scope: &ScopePlan,
    unit: Unit,
    period: Option<Period>,
    window: WindowKind,
    name: Option<&String>,
) -> CounterId {
    CounterId {
        scope: scope.kind,
        entity: Arc::clone(&scope.entity),
        unit,
        period,
        window,
        name: name.map(|name| name.as_str().into()),
        generation: 0,
    }
}

fn enforcement(enforcement: file::Enforcement) -> Enforcement {
    match enforcement {
        file::Enforcement::Eventual => Enforcement::Eventual,
        file::Enforcement::Strict => Enforcement::Strict,
    }
}

fn queue(unit: Unit, queue: Option<&file::Queue>) -> Option<LimitQueue> {
    let Some(queue) = queue else {
        return matches!(unit, Unit::Tokens | Unit::Usd).then_some(DEFAULT_QUEUE);
    };
    let timeout = queue.timeout.get();
    let max = queue.max.unwrap_or(DEFAULT_QUEUE.max);
    (!timeout.is_zero()).then_some(LimitQueue::new(max, timeout))
}

/// Resolves `on_tight`, which only strict limits on tokens and money support.
fn on_tight(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    unit: Unit,
    enforcement: file::Enforcement,
    wanted: Option<file::OnTight>,
) -> OnTight {
    let strict = enforcement == file::Enforcement::Strict;
    if wanted.is_some() && !(strict && matches!(unit, Unit::Tokens | Unit::Usd)) {
        let message = "needs `enforcement: strict` and a limit on tokens or money";
        checks.problem(&at.key("on_tight"), message);
    }
    match wanted {
        None | Some(file::OnTight::Refuse) => OnTight::Refuse,
        Some(file::OnTight::Clamp) => OnTight::Clamp,
    }
}
