//! Conversion of rate limits and budgets.

use crate::amount::{dollars, is_zero, whole};
use crate::period::{ConvertedPeriod, LimitKind, PeriodStart, every};
use crate::source::{Notes, SourceNode};
use crate::yaml::{YamlValue, plain, text};

/// `rate_limits` and `budgets` of one entity.
#[derive(Debug, Default)]
pub(crate) struct Limits(pub(super) Vec<Limit>);

#[derive(Debug)]
pub(super) struct Limit {
    pub(super) unit: &'static str,
    pub(super) amount: String,
    pub(super) every: Option<String>,
    pub(super) name: Option<String>,
    pub(super) strict: bool,
    /// Further fields, such as `fiscal_start`.
    pub(super) options: Vec<(&'static str, YamlValue)>,
    pub(super) comment: &'static str,
}

/// The fields that define one budget in the imported file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BudgetNode<'a> {
    pub(crate) amount: &'a SourceNode,
    /// The budget's reset period, or `None` if the budget never resets.
    pub(crate) period: Option<&'a SourceNode>,
    pub(crate) start: PeriodStart,
    pub(crate) fiscal_start: Option<u64>,
    pub(crate) timezone: Option<&'a SourceNode>,
}

const REFUSES_ALL: &str = "0 in the source: refuses every request";

/// The end of the note about a limit with an invalid amount or period.
const UNLIMITED: &str = "the limit is not imported";

impl Limits {
    /// Adds a budget in US dollars.
    pub(crate) fn budget(&mut self, notes: &mut Notes, budget: BudgetNode<'_>) {
        let number = budget.amount.as_number().unwrap_or_default();
        let Some(amount) = dollars(number) else {
            notes.add_invalid(budget.amount, "an amount of US dollars", UNLIMITED);
            return;
        };
        let Some(every) = budget_period(notes, budget) else {
            return;
        };
        let mut options = Vec::new();
        if matches!(every.as_str(), "1Q" | "1Y") {
            options.extend(
                budget
                    .fiscal_start
                    .map(|month| ("fiscal_start", plain(month))),
            );
        }
        if every.ends_with(['d', 'w', 'M', 'Q', 'Y']) {
            let zone = budget.timezone.and_then(SourceNode::as_text);
            options.extend(zone.map(|zone| ("timezone", text(zone))));
        }
        // Tyr refuses `1m`, `3m` and `12m` for a budget, because people mistake them for months.
        let every = match every.as_str() {
            "1m" => "60s".to_owned(),
            "3m" => "180s".to_owned(),
            "12m" => "720s".to_owned(),
            _ => every,
        };
        self.budget_of(amount, every, options);
    }

    /// Adds a budget of a known amount and period.
    pub(crate) fn budget_of(
        &mut self,
        amount: String,
        every: String,
        options: Vec<(&'static str, YamlValue)>,
    ) {
        let zero = is_zero(&amount);
        self.0.push(Limit {
            name: None,
            unit: "limit_usd",
            amount: if zero {
                "0.000000001".to_owned()
            } else {
                amount
            },
            options,
            every: Some(every),
            strict: zero,
            comment: if zero { REFUSES_ALL } else { "" },
        });
    }

    /// Adds a rate limit in `requests` or `tokens`.
    pub(crate) fn rate(
        &mut self,
        notes: &mut Notes,
        unit: &'static str,
        amount: &SourceNode,
        period: &SourceNode,
    ) {
        let most = amount.as_number().and_then(whole);
        let (Some(most), Some(written)) = (most, period.as_text()) else {
            notes.add_invalid(amount, "a whole number with a period", UNLIMITED);
            period.mark_all_read();
            return;
        };
        let Some(every) = every(written, LimitKind::RateLimit) else {
            notes.add_invalid(period, "a period", UNLIMITED);
            return;
        };
        if let Some(note) = every.note {
            notes.at(&period.at, note);
        }
        self.rate_of(unit, most, Some(every.text));
    }

    /// Adds a rate limit of a known amount. A limit of `concurrent` has no period.
    pub(crate) fn rate_of(&mut self, unit: &'static str, most: u64, every: Option<String>) {
        let zero = most == 0;
        self.0.push(Limit {
            // A limit of 0 becomes a strict limit of 1 token, which refuses every request.
            unit: if zero { "tokens" } else { unit },
            amount: most.max(1).to_string(),
            every: if zero {
                every.or_else(|| Some("1m".to_owned()))
            } else {
                every
            },
            strict: zero,
            name: None,
            options: Vec::new(),
            comment: if zero { REFUSES_ALL } else { "" },
        });
    }

    /// Increases the limit of this unit and period, or adds it.
    pub(crate) fn add_rate(&mut self, unit: &'static str, more: u64, every: Option<&str>) {
        let same = |limit: &&mut Limit| {
            limit.unit == unit && limit.every.as_deref() == every && !limit.strict
        };
        match self.0.iter_mut().find(same) {
            Some(limit) => {
                let sum = limit
                    .amount
                    .parse::<u64>()
                    .unwrap_or(0)
                    .saturating_add(more);
                limit.amount = sum.to_string();
            }
            None => self.rate_of(unit, more, every.map(str::to_owned)),
        }
    }

    /// Adds a field to each of these limits.
    pub(crate) fn set_option(&mut self, name: &'static str, value: &YamlValue) {
        for limit in &mut self.0 {
            limit.options.push((name, value.clone()));
        }
    }

    pub(crate) fn set_name(&mut self, name: Option<&str>) {
        for limit in &mut self.0 {
            limit.name = name.map(str::to_owned);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn append(&mut self, mut other: Limits) {
        self.0.append(&mut other.0);
    }
}

/// Returns the period of a budget. Adds a note if it differs from the source or is
/// invalid.
fn budget_period(notes: &mut Notes, budget: BudgetNode<'_>) -> Option<String> {
    let Some(node) = budget.period else {
        return Some("never".to_owned());
    };
    let period = node
        .as_text()
        .and_then(|text| every(text, LimitKind::Budget(budget.start)));
    let ConvertedPeriod { text, note } = match period {
        Some(every) => every,
        // LiteLLM resets a budget with an invalid period at the next midnight.
        None if budget.start == PeriodStart::LiteLlm => ConvertedPeriod {
            text: "1d".to_owned(),
            note: Some("not a valid period: the budget resets every day, as in LiteLLM".to_owned()),
        },
        None => {
            notes.add_invalid(node, "a period", UNLIMITED);
            return None;
        }
    };
    if let Some(note) = note {
        notes.at(&node.at, note);
    }
    Some(text)
}
