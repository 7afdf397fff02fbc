//! Gives each model the formula of its provider's token quota, and checks `count: provider`.

use super::{BasePlan, Checks};
use crate::file::{ConfigFile, RateLimit, TokenCount};
use crate::problem::FieldPath;

pub(super) fn resolve(checks: &mut Checks<'_>, file: &ConfigFile, plan: &mut BasePlan) {
    for model in plan.models.iter_mut().map(|it| &mut it.policy) {
        if let Some(provider) = plan.providers.get(usize::from(model.provider.0)) {
            let quota = provider.upstream.facts().quota(&model.base_model);
            model.quota = quota.unwrap_or_default();
        }
    }
    let providers = file.providers.iter().enumerate();
    let models = file.models.iter().enumerate();
    let limits = providers
        .map(|(index, it)| ("providers", index, Some(&it.name), &it.rate_limits))
        .chain(models.map(|(index, it)| ("models", index, it.provider.as_ref(), &it.rate_limits)));
    for (section, index, provider, limits) in limits {
        let needs_formula = |limit: &RateLimit| limit.count == Some(TokenCount::Provider);
        if let Some(position) = limits.iter().position(needs_formula)
            && let Some(provider) = provider.filter(|name| lacks_formula(plan, name))
        {
            let at = FieldPath::root().key(section).index(index);
            let message = format!(
                "Tyr does not know how provider '{provider}' counts its quota: name its vendor in \
                 `profile`, or use `input`, `output` or `all`"
            );
            checks.problem(&at.key("rate_limits").index(position).key("count"), message);
        }
    }
}

/// An address that a check has not read may show the vendor later.
fn lacks_formula(plan: &BasePlan, provider: &str) -> bool {
    let mut providers = plan.providers.iter().zip(&plan.prices.vendors);
    providers.any(|(it, vendor)| {
        *it.policy.name == *provider && !vendor.is_unread && it.upstream.facts().quota("").is_none()
    })
}
