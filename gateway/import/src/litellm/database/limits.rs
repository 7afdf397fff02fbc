//! Converts the rate limits and budgets of a row, and its spend to opening balances.
//!
//! Limits are read before their owner in Tyr is known, because those of a user, member or project may
//! move to a key. A limit that cannot be read is an unmapped restriction.

use policy::{CounterId, Period, ScopeKind, Unit, WindowKind};
use serde_json::Value;

use super::restrictions::Restrictions;
use super::tables::{BUDGETS, KEYS, Row, TEAMS, USERS, WINDOW_SPEND, is_set, scalar, time};
use super::{DatabaseImport, OpeningBalance};
use crate::amount::{dollars, is_zero, whole};
use crate::period::{LimitKind, PeriodStart, every};
use crate::plan::Limits;
use crate::yaml::{line, text};

/// Column, unit and period of each rate limit.
const RATES: [(&str, &str, Option<&str>); 4] = [
    ("rpm_limit", "requests", Some("1m")),
    ("tpm_limit", "tokens", Some("1m")),
    ("tpd_limit", "tokens", Some("1d")),
    ("max_parallel_requests", "concurrent", None),
];

#[derive(Clone, Debug)]
pub(super) struct SourceLimit {
    /// The column that sets it.
    pub(super) path: String,
    /// The words of its name, which distinguishes it from the other limits of its owner.
    pub(super) labels: Vec<String>,
    model: Option<String>,
    amount: LimitAmount,
}

#[derive(Clone, Debug)]
enum LimitAmount {
    Rate {
        unit: &'static str,
        most: u64,
        every: Option<&'static str>,
    },
    Budget {
        usd: String,
        every: String,
        /// `None` if the database does not have the spend of the current period.
        spend: Option<String>,
    },
}

impl SourceLimit {
    pub(super) fn is_budget(&self) -> bool {
        matches!(self.amount, LimitAmount::Budget { .. })
    }
}

impl Restrictions {
    fn add_limit(
        &mut self,
        path: &str,
        model: Option<&str>,
        label: Option<String>,
        amount: Option<LimitAmount>,
    ) {
        let path = path.to_owned();
        if let Some(amount) = amount {
            let model = model.map(str::to_owned);
            let labels = model.iter().cloned().chain(label).collect();
            self.limits.push(SourceLimit {
                path,
                labels,
                model,
                amount,
            });
        } else {
            self.unmapped.insert(path);
        }
    }

    fn parse_budget(
        &mut self,
        amount: &Value,
        duration: &Value,
        spend: Option<String>,
    ) -> Option<LimitAmount> {
        let every = if is_set(duration) {
            let period = every(duration.as_str()?, LimitKind::Budget(PeriodStart::LiteLlm))?;
            self.notes.extend(period.note);
            period.text
        } else {
            "never".to_owned()
        };
        Some(LimitAmount::Budget {
            usd: dollars(&scalar(amount))?,
            every,
            spend,
        })
    }

    /// Returns the entries of a map from models to limits.
    fn by_model<'v>(&mut self, path: &str, map: &'v Value) -> Vec<(&'v String, &'v Value)> {
        if !map.is_object() {
            self.unmapped.insert(path.to_owned());
        }
        map.as_object()
            .into_iter()
            .flatten()
            .filter(|(_, limit)| is_set(limit))
            .collect()
    }

    fn add_model_budget(&mut self, path: &str, model: &str, entry: &Value) {
        let field = |names: [&str; 2]| {
            names
                .into_iter()
                .map(|name| &entry[name])
                .find(|value| is_set(value))
        };
        // Early versions store only the amount.
        let amount =
            field(["budget_limit", "max_budget"]).or((!entry.is_object()).then_some(entry));
        if let Some(amount) = amount {
            let duration = field(["time_period", "budget_duration"]).unwrap_or(&Value::Null);
            let budget = self.parse_budget(amount, duration, None);
            self.add_limit(path, Some(model), None, budget);
        }
        for (column, unit, every) in RATES {
            if is_set(&entry[column]) {
                self.add_limit(
                    path,
                    Some(model),
                    None,
                    parse_rate(&entry[column], unit, every),
                );
            }
        }
    }
}

fn parse_rate(
    amount: &Value,
    unit: &'static str,
    every: Option<&'static str>,
) -> Option<LimitAmount> {
    /// Tyr's largest limit. Operators write larger numbers to mean no limit.
    const MAX_RATE: u64 = 1_000_000_000_000_000;
    let most = whole(&scalar(amount))?.min(MAX_RATE);
    Some(LimitAmount::Rate { unit, most, every })
}

/// Returns path and value of a column in the first row that sets it.
fn first_set<'r>(rows: &[&'r Row], column: &str) -> Option<(String, &'r Value)> {
    let row: &'r Row = rows
        .iter()
        .copied()
        .find(|row| is_set(&row.columns[column]))?;
    Some((row.path(column), &row.columns[column]))
}

impl DatabaseImport<'_> {
    /// Reads the limits of `owner` from `rows`. The first row takes precedence.
    pub(super) fn read_limits(&self, owner: &Row, rows: &[&Row], found: &mut Restrictions) {
        for (column, unit, every) in RATES {
            if let Some((path, amount)) = first_set(rows, column) {
                found.add_limit(&path, None, None, parse_rate(amount, unit, every));
            }
            let column = format!("model_{column}");
            let in_metadata = Some(owner.metadata(&column))
                .filter(|map| is_set(map))
                .map(|map| (owner.path(&format!("metadata.{column}")), map));
            if let Some((path, map)) = in_metadata.or_else(|| first_set(rows, &column)) {
                for (model, amount) in found.by_model(&path, map) {
                    found.add_limit(&path, Some(model), None, parse_rate(amount, unit, every));
                }
            }
        }
        if let Some((path, amount)) = first_set(rows, "max_budget") {
            // A member's own budget does not take its period from the team's default.
            let budget = rows
                .iter()
                .copied()
                .find(|row| row.table == BUDGETS && is_set(&row.columns["max_budget"]));
            let linked = self.tables.linked(owner, "budget_id", BUDGETS);
            let periodic = [Some(owner), linked, budget]
                .into_iter()
                .flatten()
                .find(|row| row.text("budget_duration").is_some());
            let schedule = periodic.map_or(&Value::Null, |row| &row.columns);
            let spend = self.current_spend(Some(owner), &schedule["budget_reset_at"]);
            let budget = found.parse_budget(amount, &schedule["budget_duration"], spend);
            found.add_limit(&path, None, None, budget);
        }
        if let Some((path, map)) = first_set(rows, "model_max_budget") {
            for (model, entry) in found.by_model(&path, map) {
                found.add_model_budget(&path, model, entry);
            }
        }
        if let Some((path, windows)) = first_set(rows, "budget_limits") {
            for window in windows
                .as_array()
                .map_or(std::slice::from_ref(windows), Vec::as_slice)
            {
                let duration = scalar(&window["budget_duration"]);
                let spend =
                    self.current_spend(self.window_spend(owner, &duration), &window["reset_at"]);
                let budget =
                    found.parse_budget(&window["max_budget"], &window["budget_duration"], spend);
                found.add_limit(&path, None, Some(format!("window-{duration}")), budget);
            }
        }
    }

    fn window_spend(&self, owner: &Row, duration: &str) -> Option<&Row> {
        let kind = match owner.table {
            KEYS => "key",
            TEAMS => "team",
            USERS => "user",
            _ => return None,
        };
        self.tables
            .find(WINDOW_SPEND, &[kind, owner.id.as_str(), duration])
    }

    /// LiteLLM resets spend in a background job, so a row may still have that of an ended period.
    fn current_spend(&self, row: Option<&Row>, resets_at: &Value) -> Option<String> {
        if time(resets_at).is_some_and(|end| end <= self.now) {
            return Some("0".to_owned());
        }
        dollars(&scalar(&row?.columns["spend"]))
    }

    /// Gives the limits to an entity of Tyr, and records their opening balances and the notes.
    pub(super) fn assign_limits(
        &mut self,
        scope: ScopeKind,
        entity: &str,
        found: &Restrictions,
    ) -> Limits {
        let mut all = Limits::default();
        for limit in &found.limits {
            let name = (!limit.labels.is_empty()).then(|| limit.labels.join("-"));
            let mut converted = Limits::default();
            match &limit.amount {
                LimitAmount::Rate { unit, most, every } => {
                    converted.rate_of(unit, *most, every.map(str::to_owned))
                }
                LimitAmount::Budget { usd, every, spend } => {
                    let zone = self.time_zone(every).map(|zone| ("timezone", text(zone)));
                    converted.budget_of(usd.clone(), every.clone(), zone.into_iter().collect());
                    match spend {
                        Some(spend) if is_zero(spend) => {}
                        Some(spend) => {
                            let balance =
                                self.opening_balance(scope, entity, name.as_deref(), every, spend);
                            self.balances.extend(balance);
                        }
                        None => {
                            let why = format!(
                                "`{}` starts at zero: the database lacks its spend",
                                limit.path
                            );
                            self.note(scope, entity, why);
                        }
                    }
                }
            }
            if let Some(model) = &limit.model {
                converted.set_option("models", &line(&self.models.limit_selector(model)));
            }
            converted.set_name(name.as_deref());
            all.append(converted);
        }
        for why in &found.notes {
            self.note(scope, entity, why.clone());
        }
        all
    }

    /// Returns LiteLLM's time zone if the period follows the calendar.
    fn time_zone(&self, every: &str) -> Option<&str> {
        let zone = self.root.find("litellm_settings.timezone")?.peek_text()?;
        matches!(every.parse::<Period>(), Ok(Period::Calendar(..))).then_some(zone)
    }

    /// Returns `None` if the period or time zone is invalid, which the check of the result reports.
    fn opening_balance(
        &self,
        scope: ScopeKind,
        entity: &str,
        name: Option<&str>,
        every: &str,
        spend: &str,
    ) -> Option<OpeningBalance> {
        let mut period: Period = every.parse().ok()?;
        let mut window = WindowKind::Fixed;
        if let Period::Calendar(_, zone) = &mut period {
            window = WindowKind::Calendar;
            if let Some(configured) = self.time_zone(every) {
                *zone = configured.parse().ok()?;
            }
        }
        let counter = CounterId {
            scope,
            entity: entity.into(),
            unit: Unit::Usd,
            period: Some(period),
            window,
            name: name.map(Into::into),
            generation: 0,
        };
        Some(OpeningBalance {
            limit: counter.to_string(),
            amount_usd: spend.to_owned(),
            until: (period != Period::Never)
                .then(|| period.end(period.epoch(self.now)).to_rfc3339()),
        })
    }
}
