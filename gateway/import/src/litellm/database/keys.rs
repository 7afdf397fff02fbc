//! Converts keys, and decides which of them stay active.
//!
//! Both gateways identify a key by its SHA-256, so clients keep their values. In LiteLLM, a key also
//! counts against its user, team membership and project. Tyr has no such levels. Their limits move to
//! the key if no other key shares them, and are unmapped otherwise, because a copy on each key would
//! multiply the amount.

use std::collections::{BTreeMap, BTreeSet};

use policy::{ScopeKind, Timestamp};
use serde_json::json;

use super::DatabaseImport;
use super::models::intersect;
use super::owners::{is_personal, named};
use super::restrictions::Restrictions;
use super::tables::{
    BUDGETS, KEYS, MEMBERS, ORGANIZATIONS, PROJECTS, ROTATED_KEYS, Row, TEAMS, USERS, is_set, time,
};
use crate::names::NameAllocator;
use crate::plan::VirtualKey;

/// The team of the keys that LiteLLM issues for logins to its dashboard.
const DASHBOARD_TEAM: &str = "litellm-dashboard";

/// The setting that confines personal keys to the models of their user's teams.
const MODELS_FROM_TEAMS: &str = "personal_key_model_access_from_teams";

/// A level of LiteLLM that several keys can share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SharedLevel<'a> {
    User(&'a str),
    Member { user: &'a str, team: &'a str },
    Project(&'a str),
}

impl<'a> SharedLevel<'a> {
    fn of_key(key: &'a Row) -> Vec<Self> {
        let user = key.text("user_id");
        let member = user
            .zip(key.text("team_id"))
            .map(|(user, team)| Self::Member { user, team });
        [
            user.map(Self::User),
            member,
            key.text("project_id").map(Self::Project),
        ]
        .into_iter()
        .flatten()
        .collect()
    }

    fn label(self) -> &'static str {
        match self {
            Self::User(_) => "user",
            Self::Member { .. } => "member",
            Self::Project(_) => "project",
        }
    }
}

fn is_sha256(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl<'a> DatabaseImport<'a> {
    /// Returns the rows that are keys of clients.
    pub(super) fn client_keys(&mut self) -> Vec<&'a Row> {
        let tables = self.tables;
        let (keys, others): (Vec<&Row>, Vec<&Row>) = tables
            .rows(KEYS)
            .partition(|row| is_sha256(&row.id) && row.text("team_id") != Some(DASHBOARD_TEAM));
        if !others.is_empty() {
            let why = format!(
                "logins to the dashboard and rows without a key's hash are left out ({})",
                others.len()
            );
            self.notes.entry(why).or_default().insert(KEYS.to_owned());
        }
        keys
    }

    /// Adds the keys. `template` has the settings that the file gives to all keys.
    pub(super) fn add_keys(&mut self, keys: &[&'a Row], template: &VirtualKey) {
        let mut key_counts: BTreeMap<SharedLevel<'a>, usize> = BTreeMap::new();
        for row in keys.iter().copied() {
            if !row.is_blocked() && time(&row.columns["expires"]).is_none_or(|end| end > self.now) {
                for level in SharedLevel::of_key(row) {
                    *key_counts.entry(level).or_default() += 1;
                }
            }
        }
        let rotated = self.keys_in_grace_period();
        let general = self.root.field("general_settings");
        let default_concurrency =
            general.and_then(|general| general.whole("max_parallel_requests"));
        let defaults = Row {
            table: "general_settings",
            id: String::new(),
            columns: json!({"max_parallel_requests": default_concurrency}),
        };
        for (row, name) in named(keys, "key_alias", "key", &mut NameAllocator::default()) {
            let mut found = self.restrictions(row, Some(&defaults));
            for level in SharedLevel::of_key(row) {
                let is_shared = key_counts.get(&level).is_some_and(|count| *count > 1);
                self.inherit(row, level, is_shared, &mut found);
            }
            if rotated.contains(&row.id) {
                // `tyr apply` stores no former values, and a second key would double the limits.
                let why = "its value from before the last rotation does not work in Tyr";
                found.notes.insert(why.to_owned());
            }
            let mut key = VirtualKey {
                sha256: Some(row.id.clone()),
                expires_at: time(&row.columns["expires"]).map(Timestamp::to_rfc3339),
                grants: self.models.grants(&found.models),
                guardrails: found.guardrails.iter().cloned().collect(),
                limits: self.assign_limits(ScopeKind::VirtualKey, &name, &found),
                cache_ttl: template.cache_ttl.clone(),
                log_content: template.log_content,
                name,
                ..VirtualKey::default()
            };
            if key.expires_at.is_none() && is_set(&row.columns["expires"]) {
                found.unmapped.insert(row.path("expires"));
            }
            self.set_owner(row, &mut key, &mut found);
            self.set_active(row, &mut key, &found);
            self.plan.keys.push(key);
        }
        self.plan
            .keys
            .sort_by(|left, right| left.name.cmp(&right.name));
    }

    /// Returns the hashes of the keys whose former values LiteLLM still accepts.
    fn keys_in_grace_period(&self) -> BTreeSet<String> {
        self.tables
            .rows(ROTATED_KEYS)
            .filter(|row| time(&row.columns["revoke_at"]).is_some_and(|end| end > self.now))
            .filter_map(|row| row.text("active_token_id").map(str::to_owned))
            .collect()
    }

    fn inherit(
        &self,
        key: &Row,
        level: SharedLevel<'_>,
        is_shared: bool,
        found: &mut Restrictions,
    ) {
        let Some(inherited) = self.level_restrictions(key, level) else {
            return;
        };
        intersect(&mut found.models, &inherited.models);
        found.guardrails.extend(inherited.guardrails);
        found.unmapped.extend(inherited.unmapped);
        found.notes.extend(inherited.notes);
        for mut limit in inherited.limits {
            if is_shared {
                found
                    .unmapped
                    .insert(format!("shared_{}_limits", level.label()));
            } else {
                limit.labels.insert(0, level.label().to_owned());
                found.limits.push(limit);
            }
        }
    }

    fn level_restrictions(&self, key: &Row, level: SharedLevel<'_>) -> Option<Restrictions> {
        match level {
            SharedLevel::Project(id) => {
                Some(self.restrictions(self.tables.find(PROJECTS, &[id])?, None))
            }
            SharedLevel::Member { user, team } => {
                let default_id = self
                    .tables
                    .find(TEAMS, &[team])?
                    .metadata("team_member_budget_id");
                let defaults = default_id
                    .as_str()
                    .and_then(|id| self.tables.find(BUDGETS, &[id]));
                let member = self.tables.find(MEMBERS, &[user, team]).or(defaults)?;
                Some(self.restrictions(member, defaults))
            }
            SharedLevel::User(id) => {
                let mut found = self.restrictions(self.tables.find(USERS, &[id])?, None);
                if key.text("team_id").is_some() {
                    // The team's models and budget replace the user's.
                    found.models = None;
                    if !self.is_enabled("general_settings", "apply_user_budget_to_team_keys") {
                        found.limits.retain(|limit| !limit.is_budget());
                    }
                } else if self.is_enabled("litellm_settings", MODELS_FROM_TEAMS) {
                    found
                        .unmapped
                        .insert(format!("litellm_settings.{MODELS_FROM_TEAMS}"));
                }
                if is_personal(key) {
                    // The team that stands for the user has these limits.
                    found.limits.clear();
                }
                Some(found)
            }
        }
    }

    /// Sets the key's team or customer, and adds their restrictions to `found`.
    fn set_owner(&self, row: &Row, key: &mut VirtualKey, found: &mut Restrictions) {
        let tables = self.tables;
        let team = tables.linked(row, "team_id", TEAMS);
        let organization = tables.linked(team.unwrap_or(row), "organization_id", ORGANIZATIONS);
        let project = tables.linked(row, "project_id", PROJECTS);
        // The key would escape the limits of a deleted owner, or of another organization than its team's.
        for (column, owner) in [
            ("team_id", team),
            ("organization_id", organization),
            ("project_id", project),
        ] {
            if row
                .text(column)
                .is_some_and(|id| owner.is_none_or(|owner| owner.id != id))
            {
                found.unmapped.insert(row.path(column));
            }
        }
        let user = tables
            .linked(row, "user_id", USERS)
            .filter(|_| is_personal(row));
        let team = self.owner(team.or(user));
        let customer = self.owner(organization);
        key.team = team.map(|team| team.name.clone());
        key.customer = customer
            .filter(|_| team.is_none())
            .map(|customer| customer.name.clone());
        for owner in team.into_iter().chain(customer) {
            intersect(&mut found.models, &owner.models);
            found.unmapped.extend(owner.unmapped.iter().cloned());
        }
    }

    fn set_active(&mut self, row: &Row, key: &mut VirtualKey, found: &Restrictions) {
        let mut reasons = Vec::new();
        for (label, column, table) in [
            ("key", "token", KEYS),
            ("team", "team_id", TEAMS),
            ("user", "user_id", USERS),
            ("project", "project_id", PROJECTS),
        ] {
            if self
                .tables
                .linked(row, column, table)
                .is_some_and(Row::is_blocked)
            {
                reasons.push(format!("the {label} is blocked in LiteLLM"));
            }
        }
        if key.grants.is_empty() || found.models.as_ref().is_some_and(BTreeSet::is_empty) {
            reasons.push("no imported model is allowed".to_owned());
        }
        for path in &found.unmapped {
            if self.ignored.contains(path) {
                self.note(
                    ScopeKind::VirtualKey,
                    &key.name,
                    format!("`{path}` is ignored"),
                );
            } else {
                reasons.push(format!("Tyr cannot apply `{path}`"));
            }
        }
        key.active = reasons.is_empty();
        if !key.active {
            key.comment = format!("Inactive: {}.", reasons.join("; "));
        }
        for reason in reasons {
            self.note(
                ScopeKind::VirtualKey,
                &key.name,
                format!("inactive: {reason}"),
            );
        }
    }
}
