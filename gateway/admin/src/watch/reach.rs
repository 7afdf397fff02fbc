//! What an apply can do to traffic, and which refusals its plan has announced.
//!
//! Providers fail and budgets run out during harmless changes too. So a rise in failures undoes an apply
//! only if one of its changes could have caused it. The possible effects are derived from the plan and
//! stored with the watch, because the node that judges may never have run the previous configuration.
//!
//! For example, an apply that lowers the rate limit of team `search` from 100 to 10 has only the effect
//! `Limits`, on the owner `team search`. Server errors of another team cannot undo it.

use std::collections::{BTreeMap, BTreeSet};

use gateway_config::EntityKind;
use gateway_entities::apply::{ChangeAction, EntityChange};
use gateway_entities::limits_of_key;
use policy::{Limit, Snapshot, Unit};
use serde::{Deserialize, Serialize};

/// The owner name that covers all keys. Other owners are written as in a replay, such as `team search`.
pub(super) const EVERYBODY: &str = "all";

/// A way in which a change can make requests fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Effect {
    /// A limit refuses the requests.
    Limits,
    /// Tyr or the provider stops accepting the requests.
    Acceptance,
    /// The requests go to another provider.
    Routing,
    /// The key of the requests becomes invalid.
    Validity,
}

/// The possible effects of an apply on traffic. Field names are part of the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ChangeReach {
    /// The possible effects, by the owner of the affected keys.
    pub(super) effects: BTreeMap<String, BTreeSet<Effect>>,
    /// The providers, MCP servers and models (`provider/model`) whose request settings have changed.
    pub(super) upstreams: BTreeSet<String>,
    /// The routing rules that the plan creates.
    pub(super) new_rules: BTreeSet<String>,
    /// The keys that the plan removes, deactivates or gives another value.
    pub(super) ended_keys: BTreeSet<String>,
    /// The owners whose keys get tighter rate limits of their own.
    pub(super) own_rate_limits: BTreeSet<String>,
    /// The owners whose keys get tighter budgets of their own, or other prices.
    pub(super) own_budgets: BTreeSet<String>,
    /// The causes of the refusals that the plan has predicted, by the owner of the affected keys. The watch
    /// does not count these refusals as harm.
    pub(super) announced: BTreeMap<String, BTreeSet<String>>,
}

impl ChangeReach {
    pub(super) fn add(&mut self, change: &EntityChange, before: &Snapshot, after: &Snapshot) {
        let Some(kind) = EntityKind::from_path(&change.kind) else {
            return;
        };
        let name = &change.name;
        let owner = match kind {
            EntityKind::AdminToken | EntityKind::Role | EntityKind::Alert => return,
            EntityKind::VirtualKey => format!("key {name}"),
            EntityKind::Team => format!("team {name}"),
            EntityKind::Customer => format!("customer {name}"),
            EntityKind::AccessProfile => format!("profile {name}"),
            _ => EVERYBODY.to_owned(),
        };
        if kind == EntityKind::VirtualKey && ends_key(name, before, after) {
            self.ended_keys.insert(name.clone());
            return;
        }
        self.add_own_limits(kind, change, &owner, [before, after]);
        let is_whole = matches!(change.action, ChangeAction::Create | ChangeAction::Remove);
        // Creating or removing an owner affects no existing key, because a key joins or leaves only by its
        // own change.
        if is_whole && owner != EVERYBODY {
            return;
        }
        let mut effects = BTreeSet::<Effect>::new();
        if is_whole {
            effects.extend(effects_of(kind, ""));
        }
        let depth = kind.section().unwrap_or_default().len();
        for field in &change.fields {
            effects.extend(effects_of(
                kind,
                field.fields.get(depth).map_or("", String::as_str),
            ));
        }
        let is_upstream = matches!(
            kind,
            EntityKind::Provider | EntityKind::McpServer | EntityKind::Model
        );
        if is_upstream && effects.contains(&Effect::Acceptance) {
            self.upstreams.insert(name.clone());
        }
        // A new entity reroutes only the requests that use it, so any other request that changes its provider
        // is a failover and not an effect of the apply. Chained routing rules are the exception, because a
        // usage record names only one rule of a chain.
        let is_chained = change
            .fields
            .iter()
            .any(|field| field.after["chain"] == true);
        if change.action == ChangeAction::Create && !is_chained {
            effects.remove(&Effect::Routing);
            if kind == EntityKind::RoutingRule {
                self.new_rules.insert(name.clone());
            }
        }
        if !effects.is_empty() {
            self.effects.entry(owner).or_default().extend(effects);
        }
    }

    fn add_own_limits(
        &mut self,
        kind: EntityKind,
        change: &EntityChange,
        owner: &str,
        policies: [&Snapshot; 2],
    ) {
        let has_field = |names: &[&str]| {
            let mut fields = change.fields.iter().flat_map(|field| &field.fields);
            fields.any(|field| names.contains(&field.as_str()))
        };
        let [rate_limits, budgets] = match kind {
            EntityKind::VirtualKey => {
                let [before, after] = policies.map(|policy| limits_of_key(policy, &change.name));
                let tighter = after
                    .iter()
                    .filter(|new| !before.iter().any(|old| admits_as_much(new, old)));
                [false, true].map(|is_usd| {
                    tighter
                        .clone()
                        .any(|it| (it.id.unit == Unit::Usd) == is_usd)
                })
            }
            EntityKind::AccessProfile => {
                ["rate_limits", "budgets"].map(|it| has_field(&[it, "providers"]))
            }
            _ => [
                false,
                has_field(&[
                    "price",
                    "price_multiplier",
                    "catalogue_name",
                    "price_usd_per_call",
                ]),
            ],
        };
        self.own_rate_limits
            .extend(rate_limits.then(|| owner.to_owned()));
        self.own_budgets.extend(budgets.then(|| owner.to_owned()));
    }

    pub(super) fn announce(&mut self, owner: &str, causes: &[&str]) {
        let announced = self.announced.entry(owner.to_owned()).or_default();
        announced.extend(causes.iter().copied().map(str::to_owned));
    }
}

fn admits_as_much(new: &Limit, old: &Limit) -> bool {
    let terms = |it: &Limit| {
        (
            it.id.clone(),
            it.models.clone(),
            it.enforcement,
            it.on_tight,
            it.queue,
        )
    };
    new.shadow || !old.shadow && new.amount >= old.amount && terms(new) == terms(old)
}

fn ends_key(name: &str, before: &Snapshot, after: &Snapshot) -> bool {
    before.seen_key(name).is_some_and(|old| {
        after
            .seen_key(name)
            .is_none_or(|new| !new.active || new.hash != old.hash)
    })
}

/// Returns the possible effects of changing a field. An unlisted field may have any effect except
/// `Validity`.
fn effects_of(kind: EntityKind, field: &str) -> &'static [Effect] {
    match (kind, field) {
        (EntityKind::Site, _) => &[
            Effect::Limits,
            Effect::Acceptance,
            Effect::Routing,
            Effect::Validity,
        ],
        (EntityKind::ModelLimits, "only_teams") => &[Effect::Acceptance, Effect::Routing],
        (_, "members") => &[
            Effect::Limits,
            Effect::Acceptance,
            Effect::Routing,
            Effect::Validity,
        ],
        (EntityKind::TokenIssuer, _) => &[Effect::Validity, Effect::Acceptance],
        (EntityKind::LimitOverride | EntityKind::GlobalLimits | EntityKind::ModelLimits, _)
        | (_, "rate_limits" | "budgets" | "price" | "price_multiplier" | "weight") => {
            &[Effect::Limits]
        }
        (_, "expires_at" | "not_before" | "retiring" | "identities") => {
            &[Effect::Validity, Effect::Acceptance]
        }
        (EntityKind::Guardrail | EntityKind::McpToolGroup | EntityKind::McpApproval, _)
        | (_, "tags" | "guardrails" | "mcp" | "log_content" | "locked" | "headers" | "timeouts") => {
            &[Effect::Acceptance]
        }
        _ => &[Effect::Limits, Effect::Acceptance, Effect::Routing],
    }
}

/// Returns the owners whose changes affect a key: everybody, the key, and its team, customer and access
/// profile.
pub(super) fn owners_of(policy: &Snapshot, name: &str) -> Vec<String> {
    let mut owners = vec![EVERYBODY.to_owned(), format!("key {name}")];
    if let Some(key) = policy.seen_key(name) {
        let profile = key
            .options
            .as_ref()
            .and_then(|options| options.access_profile.as_ref());
        owners.extend(key.team.as_ref().map(|team| format!("team {team}")));
        owners.extend(
            policy
                .customer_of(&key)
                .map(|customer| format!("customer {customer}")),
        );
        owners.extend(profile.map(|profile| format!("profile {profile}")));
    }
    owners
}
