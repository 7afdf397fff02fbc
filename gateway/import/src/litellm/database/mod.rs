//! Converts the keys, teams and spend in LiteLLM's database to a file for `tyr apply`.
//!
//! The caller reads the tables, so this module does no database I/O. LiteLLM's `config.yaml` is
//! converted first, because it determines the providers, models and guardrails that keys refer to.
//!
//! Invariant: a key is inactive if Tyr cannot apply a restriction of the key or of one of its owners,
//! unless the operator names that restriction as ignored.
//!
//! Stages: `tables` indexes the rows, `restrictions` reads one row with the help of `models` and
//! `limits`, and `owners` and `keys` create Tyr's entities.

mod keys;
mod limits;
mod models;
mod owners;
mod restrictions;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use policy::{ScopeKind, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use self::models::ModelIndex;
use self::owners::ImportedOwner;
use self::tables::{POLICY_ATTACHMENTS, PRIMARY_KEYS, Tables, texts};
use crate::plan::ImportPlan;
use crate::source::{self, Notes, SourceNode};
use crate::{ImportError, Imported, Note, Unusable};

const NOT_READ: &str = "its models, guardrails, global policies, MCP servers, settings and end users are not \
                        imported, and keys get no MCP tools";

/// A snapshot of LiteLLM's database.
#[derive(Debug)]
pub struct LiteLlmDatabase {
    /// The rows of each table that exists, as JSON objects.
    pub rows: BTreeMap<String, Vec<String>>,
    /// When the snapshot was taken.
    pub read_at: Timestamp,
}

/// What was spent of a budget before it existed in Tyr.
#[derive(Debug, Deserialize, Serialize)]
pub struct OpeningBalance {
    /// The budget's ID in the admin API.
    pub limit: String,
    /// The spent amount in US dollars, as a decimal number.
    pub amount_usd: String,
    /// The end of the period that the amount belongs to, in RFC 3339.
    pub until: Option<String>,
}

/// The state of one conversion of LiteLLM's database.
struct DatabaseImport<'a> {
    tables: &'a Tables,
    /// The parsed `config.yaml` of LiteLLM.
    root: &'a SourceNode,
    now: Timestamp,
    /// The restrictions that the operator has chosen to ignore, so that they deactivate no key.
    ignored: &'a [String],
    models: ModelIndex,
    /// Tyr's name of each imported guardrail.
    guardrails: BTreeMap<String, String>,
    /// The policy attachments from both LiteLLM's file and its database.
    policy_attachments: Vec<Value>,
    /// The imported owners of keys, such as teams, by their table and id in LiteLLM's database.
    owners: BTreeMap<(&'a str, &'a str), ImportedOwner>,
    plan: ImportPlan,
    balances: Vec<OpeningBalance>,
    /// Each message for the operator, with the entities that the message is about.
    notes: BTreeMap<String, BTreeSet<String>>,
}

impl LiteLlmDatabase {
    /// Columns with secrets, which the import does not need.
    pub const SECRET_COLUMNS: [&'static str; 1] = ["password"];

    /// Returns the names of the tables to read.
    pub fn tables() -> Vec<&'static str> {
        PRIMARY_KEYS.iter().map(|(table, _)| *table).collect()
    }

    /// Converts the snapshot into entities that fit the configuration which [`crate::import`] makes of
    /// `file`. The restrictions in `ignored` deactivate no key.
    ///
    /// # Errors
    /// If the file cannot be parsed, or the database is not LiteLLM's.
    pub fn import(
        &self,
        file: &[u8],
        path: &Path,
        ignored: &[String],
    ) -> Result<(Imported, Vec<OpeningBalance>), ImportError> {
        let tables = Tables::parse(&self.rows)?;
        let text = gateway_config::encoding::decode(file)?;
        // Notes about `config.yaml` are discarded, because the import of that file has shown them.
        let mut file_notes = Notes::default();
        let mut root = source::litellm_files(&text, path, &mut file_notes)?;
        super::resolve_variables(&mut root);
        let converted = super::convert(&root, &mut file_notes);
        let mentioned: BTreeSet<&str> = Self::tables()
            .into_iter()
            .flat_map(|table| tables.rows(table))
            .flat_map(|row| texts(&row.columns["models"]))
            .collect();
        let in_file = root
            .items("policy_attachments")
            .iter()
            .map(SourceNode::peek_json);
        let stored = tables
            .rows(POLICY_ATTACHMENTS)
            .map(|row| row.columns.clone());
        let mut import = DatabaseImport {
            tables: &tables,
            root: &root,
            now: self.read_at,
            ignored,
            models: ModelIndex::new(&converted, &root, &mentioned),
            guardrails: converted.guardrail_names,
            policy_attachments: in_file.chain(stored).collect(),
            owners: BTreeMap::new(),
            plan: ImportPlan::default(),
            balances: Vec::new(),
            notes: BTreeMap::new(),
        };
        let mut file_plan = converted.plan;
        file_plan.find_prices(&mut Notes::default());
        let keys = import.client_keys();
        import.add_owners(&keys);
        import.add_keys(&keys, &file_plan.keys.pop().unwrap_or_default());
        Ok(import.finish(file_plan))
    }
}

impl DatabaseImport<'_> {
    fn note(&mut self, scope: ScopeKind, entity: &str, why: String) {
        self.notes
            .entry(why)
            .or_default()
            .insert(format!("{scope}/{entity}"));
    }

    /// Returns true if the file turns a setting on.
    fn is_enabled(&self, section: &str, setting: &str) -> bool {
        self.root
            .field(section)
            .and_then(|section| section.flag(setting))
            == Some(true)
    }

    /// Writes the imported entities as YAML, and validates them together with the converted `config.yaml`.
    fn finish(mut self, mut file_plan: ImportPlan) -> (Imported, Vec<OpeningBalance>) {
        self.plan.head = vec!["Imported from LiteLLM's database, for `tyr apply`.".to_owned()];
        let guardrails = file_plan.guardrail_providers.clone();
        self.plan.grant_providers_of_guardrails(&guardrails);
        file_plan.grant_providers_of_guardrails(&guardrails);
        let yaml = self.plan.to_yaml();
        // Routing rules are not checked: keys do not depend on them, and the file's import drops invalid
        // rules.
        file_plan.rules.clear();
        let problems = crate::problems_of(&[
            ("imported.yaml".into(), file_plan.to_yaml()),
            ("keys.yaml".into(), yaml.clone()),
        ]);
        let active = self.plan.keys.iter().filter(|key| key.active).count();
        let summary = format!(
            "{active} of {} keys are active; {NOT_READ}",
            self.plan.keys.len()
        );
        let notes = self
            .notes
            .into_iter()
            .map(|(why, entities)| (Vec::from_iter(entities).join(", "), why))
            .chain([("(the database)".to_owned(), summary)])
            .map(|(path, why)| Note {
                file: None,
                path,
                line: None,
                why,
            })
            .collect();
        let unusable = if file_plan.providers.is_empty() {
            Some(Unusable::NoModel)
        } else {
            (active == 0).then_some(Unusable::NoAccess)
        };
        (
            Imported {
                yaml,
                notes,
                problems,
                unusable,
            },
            self.balances,
        )
    }
}
