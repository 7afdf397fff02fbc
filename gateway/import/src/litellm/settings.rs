//! `general_settings`, `router_settings`, `litellm_settings`.

use super::LiteLlmImport;
use crate::amount::is_zero;
use crate::period::PeriodStart;
use crate::plan::{BudgetNode, Limits, Users};
use crate::source::{SourceNode, Value};
use crate::yaml::plain;

/// Sections that may contain the same settings. The first one takes precedence.
pub(super) const SECTIONS: [&str; 2] = ["router_settings", "litellm_settings"];

/// LiteLLM's own headers for the end user.
const USER_HEADERS: [&str; 2] = ["x-litellm-customer-id", "x-litellm-end-user-id"];

/// Returns the aliases of both sections with their targets.
pub(super) fn alias_lists(root: &SourceNode) -> impl Iterator<Item = &(String, SourceNode)> {
    let names = ["model_group_alias", "model_alias_map"];
    let sections = SECTIONS.iter().zip(names);
    sections.flat_map(|(section, name)| {
        let section = root.field(section);
        section.map_or(&[][..], |section| section.entries(name))
    })
}

impl<'a> LiteLlmImport<'a> {
    pub(super) fn general(&mut self, root: &'a SourceNode) {
        let general = root.field("general_settings");
        if let Some(general) = general {
            self.proxy(general);
        }
        // LiteLLM records end users even if they have no budget.
        let users = self.plan.users.insert(Users {
            headers: user_headers(general),
            required: general.and_then(|it| it.flag("enforce_user_param")) == Some(true),
            limits: Limits::default(),
        });
        let Some(settings) = self.settings else {
            return;
        };
        let budget = |amount| budget(Some(settings), amount, settings.field("budget_duration"));
        match settings.field("max_budget") {
            Some(node) if node.as_number().is_some_and(is_zero) => {
                self.notes
                    .at(&node.at, "not imported: 0 means no budget in LiteLLM");
            }
            Some(node) => self.plan.global.budget(self.notes, budget(node)),
            None => {}
        }
        if let Some(node) = settings.field("max_end_user_budget") {
            users.limits.budget(self.notes, budget(node));
        }
    }

    fn proxy(&mut self, general: &'a SourceNode) {
        if let Some(key) = general.field("master_key") {
            let why = "becomes a bearer token of the admin API and must have 16 or more \
                       characters; clients need virtual keys";
            self.notes.at(&key.at, why);
            let value = self.notes.secret(key, &["admin_token"]);
            self.plan.admin_tokens.push(("master".to_owned(), value));
        }
        if let Some(megabytes) = general.whole("max_request_size_mb") {
            self.plan
                .server
                .put("max_body", plain(format!("{megabytes}MiB")));
        }
        let most = general.whole("global_max_parallel_requests");
        if let Some(most) = most.filter(|most| *most > 0) {
            self.plan.global.rate_of("concurrent", most, None);
        }
    }

    /// Reads how the router selects entries, and if it refuses requests above `rpm` and
    /// `tpm`.
    pub(super) fn router(&mut self, router: Option<&'a SourceNode>) {
        let Some(router) = router else {
            return;
        };
        let checks = router.items("optional_pre_call_checks");
        let enforces = |check: &&SourceNode| check.peek_text() == Some("enforce_model_rate_limits");
        if let Some(check) = checks.iter().find(enforces) {
            check.mark_all_read();
            self.enforces_rates = true;
        }
        // These strategies respond with 429 if every entry is above its limits.
        if let Some(strategy) = router.field("routing_strategy")
            && let Value::Text(name) = &strategy.value
        {
            self.enforces_rates |= name.starts_with("usage-based-routing");
            self.is_shuffled = name == "simple-shuffle";
            if self.is_shuffled {
                strategy.mark_all_read();
            }
        }
    }

    /// Imports the budgets of providers.
    pub(super) fn provider_budgets(&mut self, router: Option<&'a SourceNode>) {
        let budgets = router.map_or(&[][..], |router| router.entries("provider_budget_config"));
        for (source, node) in budgets {
            let Some(amount) = node.field("budget_limit").or(node.field("max_budget")) else {
                continue;
            };
            let period = node.field("time_period").or(node.field("budget_duration"));
            let providers = self.places.iter().zip(&mut self.plan.providers);
            let own = providers.filter(|(place, _)| place.source == *source);
            let own: Vec<_> = own.map(|(_, provider)| provider).collect();
            match own.len() {
                0 => self.notes.add(
                    node,
                    "the budget is not imported: no model of this provider is imported",
                ),
                1 => {}
                _ => {
                    let why = "it becomes several providers in Tyr; each gets the full budget";
                    self.notes.at(&node.at, why);
                }
            }
            for provider in own {
                let budget = budget(self.settings, amount, period);
                provider.limits.budget(self.notes, budget);
            }
        }
    }
}

/// Returns a budget that resets in the time zone of `litellm_settings`.
pub(super) fn budget<'a>(
    settings: Option<&'a SourceNode>,
    amount: &'a SourceNode,
    period: Option<&'a SourceNode>,
) -> BudgetNode<'a> {
    BudgetNode {
        amount,
        period,
        start: PeriodStart::LiteLlm,
        fiscal_start: None,
        timezone: settings.and_then(|settings| settings.field("timezone")),
    }
}

/// Returns the headers with the end user's name, in LiteLLM's order of precedence.
fn user_headers(general: Option<&SourceNode>) -> Vec<String> {
    let mapped = general.map_or(&[][..], |general| general.items("user_header_mappings"));
    let customers = mapped
        .iter()
        .filter(|it| matches!(it.text("litellm_user_role"), Some("customer" | "end_user")));
    let mut own: Vec<&str> = customers.filter_map(|it| it.text("header_name")).collect();
    if own.is_empty() {
        own.extend(general.and_then(|general| general.text("user_header_name")));
    }
    USER_HEADERS
        .into_iter()
        .chain(own)
        .map(str::to_ascii_lowercase)
        .collect()
}
