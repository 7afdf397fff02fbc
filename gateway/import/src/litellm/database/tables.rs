//! The rows of LiteLLM's tables, indexed by their primary keys.
//!
//! LiteLLM adds tables and columns in most releases. A missing table is therefore empty, and a missing
//! column is null.

use std::collections::BTreeMap;

use policy::Timestamp;
use serde_json::Value;

use crate::ImportError;

pub(super) const KEYS: &str = "LiteLLM_VerificationToken";
pub(super) const ROTATED_KEYS: &str = "LiteLLM_DeprecatedVerificationToken";
pub(super) const TEAMS: &str = "LiteLLM_TeamTable";
pub(super) const TEAM_ALIASES: &str = "LiteLLM_ModelTable";
pub(super) const MEMBERS: &str = "LiteLLM_TeamMembership";
pub(super) const ORGANIZATIONS: &str = "LiteLLM_OrganizationTable";
pub(super) const USERS: &str = "LiteLLM_UserTable";
pub(super) const PROJECTS: &str = "LiteLLM_ProjectTable";
pub(super) const BUDGETS: &str = "LiteLLM_BudgetTable";
pub(super) const WINDOW_SPEND: &str = "LiteLLM_BudgetWindowSpend";
pub(super) const PERMISSIONS: &str = "LiteLLM_ObjectPermissionTable";
pub(super) const ACCESS_GROUPS: &str = "LiteLLM_AccessGroupTable";
pub(super) const GROUP_BUDGETS: &str = "LiteLLM_ModelAccessGroupBudgetTable";
pub(super) const TAGS: &str = "LiteLLM_TagTable";
pub(super) const POLICY_ATTACHMENTS: &str = "LiteLLM_PolicyAttachmentTable";

/// The tables to read, each with the columns that identify a row.
pub(super) const PRIMARY_KEYS: [(&str, &[&str]); 15] = [
    (KEYS, &["token"]),
    (ROTATED_KEYS, &["token"]),
    (TEAMS, &["team_id"]),
    (TEAM_ALIASES, &["id"]),
    (MEMBERS, &["user_id", "team_id"]),
    (ORGANIZATIONS, &["organization_id"]),
    (USERS, &["user_id"]),
    (PROJECTS, &["project_id"]),
    (BUDGETS, &["budget_id"]),
    (
        WINDOW_SPEND,
        &["entity_type", "entity_id", "window_duration"],
    ),
    (PERMISSIONS, &["object_permission_id"]),
    (ACCESS_GROUPS, &["access_group_id"]),
    (GROUP_BUDGETS, &["access_group_name"]),
    (TAGS, &["tag_name"]),
    (POLICY_ATTACHMENTS, &["attachment_id"]),
];

/// Joins the parts of a primary key. No text in Postgres contains it.
const ID_SEPARATOR: &str = "\0";

/// JSON columns that some versions fill with a string that contains the JSON.
const ENCODED_COLUMNS: [&str; 10] = [
    "aliases",
    "budget_fallbacks",
    "budget_limits",
    "config",
    "metadata",
    "model_max_budget",
    "model_rpm_limit",
    "model_tpm_limit",
    "permissions",
    "router_settings",
];

#[derive(Debug)]
pub(super) struct Row {
    pub(super) table: &'static str,
    pub(super) id: String,
    pub(super) columns: Value,
}

impl Row {
    /// Returns the text of a column unless it is empty.
    pub(super) fn text(&self, column: &str) -> Option<&str> {
        self.columns[column]
            .as_str()
            .filter(|text| !text.is_empty())
    }

    pub(super) fn metadata(&self, field: &str) -> &Value {
        &self.columns["metadata"][field]
    }

    /// Returns the name of a column in notes and in `--ignore`.
    pub(super) fn path(&self, column: &str) -> String {
        format!("{}.{column}", self.table)
    }

    pub(super) fn is_blocked(&self) -> bool {
        is_set(&self.columns["blocked"]) || self.metadata("scim_active").as_bool() == Some(false)
    }
}

#[derive(Debug)]
pub(super) struct Tables(BTreeMap<&'static str, BTreeMap<String, Row>>);

impl Tables {
    pub(super) fn parse(snapshot: &BTreeMap<String, Vec<String>>) -> Result<Self, ImportError> {
        if !snapshot.contains_key(KEYS) {
            return Err(ImportError::MissingTable(KEYS));
        }
        let mut tables = BTreeMap::new();
        for (table, primary_key) in PRIMARY_KEYS {
            let mut rows = BTreeMap::new();
            for text in snapshot.get(table).into_iter().flatten() {
                let mut columns: Value = serde_json::from_str(text)?;
                for name in ENCODED_COLUMNS {
                    if let Some(Ok(decoded)) = columns[name].as_str().map(str::parse::<Value>) {
                        columns[name] = decoded;
                    }
                }
                let parts = primary_key.iter().map(|name| scalar(&columns[*name]));
                let id = parts.collect::<Vec<_>>().join(ID_SEPARATOR);
                rows.insert(id.clone(), Row { table, id, columns });
            }
            tables.insert(table, rows);
        }
        Ok(Self(tables))
    }

    /// Returns the rows of a table in the order of their primary keys.
    pub(super) fn rows(&self, table: &'static str) -> impl Iterator<Item = &Row> {
        self.0.get(table).into_iter().flat_map(BTreeMap::values)
    }

    pub(super) fn find(&self, table: &str, id: &[&str]) -> Option<&Row> {
        self.0.get(table)?.get(&id.join(ID_SEPARATOR))
    }

    /// Returns the row of `table` that a foreign key refers to.
    pub(super) fn linked(&self, row: &Row, column: &str, table: &str) -> Option<&Row> {
        self.find(table, &[row.text(column)?])
    }
}

/// Returns false for null, false and empty values, which LiteLLM's forms store for unused fields.
pub(super) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(flag) => *flag,
        Value::Number(_) => true,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => items.iter().any(is_set),
        Value::Object(fields) => fields.values().any(is_set),
    }
}

/// Returns a string or a number as text.
pub(super) fn scalar(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns the strings of a list.
pub(super) fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}

/// Parses a time. Prisma stores UTC in columns without a time zone.
pub(super) fn time(value: &Value) -> Option<Timestamp> {
    let text = value.as_str()?;
    Timestamp::from_rfc3339(text).or_else(|| Timestamp::from_rfc3339(&format!("{text}Z")))
}
