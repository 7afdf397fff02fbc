//! Reads what one key, team, user, member, project or organization is allowed to do.
//!
//! These tables share the names of their columns, so one reader serves them all. A column that has a
//! value and is in none of the lists below counts as a restriction that Tyr cannot apply. A later
//! version of LiteLLM thus cannot widen a key's access unnoticed. `metadata` also holds the operator's
//! own labels, so only its known restrictions count.

use std::collections::BTreeSet;

use policy::name_matches;
use serde_json::Value;

use super::DatabaseImport;
use super::limits::SourceLimit;
use super::models::{AllowedModels, intersect};
use super::tables::{
    ACCESS_GROUPS, BUDGETS, GROUP_BUDGETS, KEYS, PERMISSIONS, Row, TAGS, TEAM_ALIASES, TEAMS,
    USERS, is_set, scalar, texts,
};

const MAPPED_COLUMNS: &str = "access_group_ids allowed_models blocked budget_duration budget_id \
    budget_limits budget_reset_at expires max_budget max_parallel_requests model_max_budget \
    model_rpm_limit model_tpm_limit models object_permission_id organization_id project_id rpm_limit \
    spend team_id token tpd_limit tpm_limit user_id";

/// Names, bookkeeping, and permissions in LiteLLM's own management API.
const DESCRIPTIVE_COLUMNS: &str = "admins allow_team_guardrail_config budget_reset_count created_at \
    created_by default_team_member_models description key_alias key_id key_name key_rotation_at \
    key_type last_active last_breach_check_at last_rotation_at lens_admin_excluded \
    lens_self_opted_out members members_with_roles model_spend name organization_alias \
    password_reset_required project_alias rotation_count rotation_interval settings_updated_at \
    soft_budget_cooldown sso_user_id team_alias team_member_permissions teams temp_budget_expiry \
    total_spend updated_at updated_by user_alias user_email";

/// Columns and metadata whose loss gives a key no further access.
const DROPPED_FEATURES: &str = "agent_access_groups agents allowed_cache_controls \
    allowed_passthrough_routes apps auto_rotate budget_fallbacks callback_settings \
    disable_global_guardrails logging mcp_access_groups mcp_auth_profiles mcp_servers \
    mcp_tool_permissions mcp_tool_search_embedding_model mcp_tool_search_enabled \
    mcp_tool_search_ranking mcp_toolsets opted_out_global_guardrails priority prompts rollover_credit \
    rollover_max_budget router_settings search_tools skills soft_budget tags temp_budget_increase \
    throttle_on_budget_exceeded";

const RESTRICTING_METADATA: &str = "allowed_ips allowed_tools allowed_vector_store_indexes \
    customer_org_id denied_passthrough_routes end_user_budget_id enforced_batch_output_expires_after \
    enforced_file_expires_after enforced_params max_iterations model_itpm_limit model_otpm_limit \
    policies require_trace_id required_customer_headers tag_rpm_limit";

/// Items of `models` that add no restriction. The team's own list applies in any case.
const ALL_MODELS: [&str; 3] = ["*", "all-proxy-models", "all-team-models"];
const NO_MODELS: &str = "no-default-models";

fn has_word(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

fn set_fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| is_set(value))
}

#[derive(Clone, Debug, Default)]
pub(super) struct Restrictions {
    pub(super) models: AllowedModels,
    pub(super) limits: Vec<SourceLimit>,
    pub(super) guardrails: BTreeSet<String>,
    /// The paths of the restrictions that Tyr cannot apply.
    pub(super) unmapped: BTreeSet<String>,
    /// Differences that leave the key active.
    pub(super) notes: BTreeSet<String>,
}

impl DatabaseImport<'_> {
    /// Reads a row with the budget and permissions that it refers to. `defaults` is a further budget.
    pub(super) fn restrictions(&self, row: &Row, defaults: Option<&Row>) -> Restrictions {
        let budget = self.tables.linked(row, "budget_id", BUDGETS);
        let permissions = self.tables.linked(row, "object_permission_id", PERMISSIONS);
        let rows: Vec<&Row> = [Some(row), budget, defaults, permissions]
            .into_iter()
            .flatten()
            .collect();
        let mut found = Restrictions::default();
        for part in &rows {
            self.read_columns(part, &mut found);
            self.read_metadata(part, &mut found);
            self.read_models(part, "models", &mut found);
        }
        if let Some(budget) = budget.or(defaults) {
            self.read_models(budget, "allowed_models", &mut found);
        }
        if self.has_attached_policy(row) {
            found.unmapped.insert(row.path("policies"));
        }
        self.read_limits(row, &rows, &mut found);
        found
    }

    fn read_columns(&self, row: &Row, found: &mut Restrictions) {
        for (column, value) in set_fields(&row.columns) {
            let is_restriction = match column.as_str() {
                "metadata" => !value.is_object(),
                "allowed_routes" => !texts(value).any(|route| route == "llm_api_routes"),
                "permissions" => set_fields(value).any(|(name, _)| name != "get_spend_routes"),
                // LiteLLM refuses this role's requests to models.
                "user_role" => value == "proxy_admin_viewer",
                "model_id" => self
                    .tables
                    .find(TEAM_ALIASES, &[scalar(value).as_str()])
                    .is_some_and(|aliases| is_set(&aliases.columns["aliases"])),
                name if has_word(DROPPED_FEATURES, name) => {
                    found
                        .notes
                        .insert(format!("`{}` is not imported", row.path(name)));
                    false
                }
                name => !has_word(MAPPED_COLUMNS, name) && !has_word(DESCRIPTIVE_COLUMNS, name),
            };
            if is_restriction {
                found.unmapped.insert(row.path(column));
            }
        }
    }

    fn read_metadata(&self, row: &Row, found: &mut Restrictions) {
        for (field, value) in set_fields(&row.columns["metadata"]) {
            let is_restriction = match field.as_str() {
                "guardrails" => {
                    let imported = |name: &str| self.guardrails.get(name).cloned();
                    found.guardrails.extend(texts(value).filter_map(imported));
                    let is_imported = |name: &Value| name.as_str().and_then(imported).is_some();
                    !value
                        .as_array()
                        .is_some_and(|names| names.iter().all(is_imported))
                }
                "tags" => {
                    self.is_enabled("router_settings", "enable_tag_filtering")
                        || texts(value).any(|tag| self.has_budget(TAGS, tag))
                }
                name => has_word(RESTRICTING_METADATA, name),
            };
            let path = row.path(&format!("metadata.{field}"));
            if is_restriction {
                found.unmapped.insert(path);
            } else if has_word(DROPPED_FEATURES, field) {
                found.notes.insert(format!("`{path}` is not imported"));
            }
        }
    }

    fn read_models(&self, row: &Row, column: &str, found: &mut Restrictions) {
        let mut items: Vec<&str> = texts(&row.columns[column]).collect();
        if items.is_empty() {
            return;
        }
        if row.table == USERS && items.contains(&NO_MODELS) {
            items.clear();
        }
        let groups = texts(&row.columns["access_group_ids"])
            .filter_map(|id| self.tables.find(ACCESS_GROUPS, &[id]));
        items.extend(groups.flat_map(|group| texts(&group.columns["access_model_names"])));
        if items
            .iter()
            .any(|item| self.has_budget(GROUP_BUDGETS, item))
        {
            found.unmapped.insert(format!("{GROUP_BUDGETS}.budget_id"));
        }
        if items.iter().any(|item| ALL_MODELS.contains(item)) {
            return;
        }
        let mut allowed = BTreeSet::new();
        for item in items {
            let selected = self.models.select(item);
            if selected.is_empty() && item != NO_MODELS {
                found.notes.insert(format!(
                    "the allowed model `{}` is left out: the file has no such model, or it is not imported",
                    item.escape_debug()
                ));
            }
            allowed.extend(selected);
        }
        intersect(&mut found.models, &Some(allowed));
    }

    fn has_budget(&self, table: &str, id: &str) -> bool {
        self.tables
            .find(table, &[id])
            .is_some_and(|row| row.text("budget_id").is_some())
    }

    /// Returns true if a policy selects this key or team by its alias or tags.
    fn has_attached_policy(&self, row: &Row) -> bool {
        let (list, alias) = match row.table {
            KEYS => ("keys", row.text("key_alias")),
            TEAMS => ("teams", row.text("team_alias")),
            _ => return false,
        };
        let selects = |list: &str, name: &str| {
            self.policy_attachments.iter().any(|attachment| {
                texts(&attachment[list]).any(|pattern| name_matches(pattern, name))
            })
        };
        selects(list, alias.unwrap_or_default())
            || texts(row.metadata("tags")).any(|tag| selects("tags", tag))
    }
}
