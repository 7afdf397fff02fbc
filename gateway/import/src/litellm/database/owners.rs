//! Converts organizations to customers, and teams to teams.
//!
//! A user whose personal keys share limits also becomes a team. Tyr cannot block a team or customer,
//! so each of its keys inherits a block or an unmapped restriction.

use std::collections::{BTreeMap, BTreeSet};

use policy::ScopeKind;

use super::DatabaseImport;
use super::models::AllowedModels;
use super::restrictions::Restrictions;
use super::tables::{ORGANIZATIONS, Row, TEAMS, USERS};
use crate::names::{Alphabet, NameAllocator};
use crate::plan::Owner;

/// What the keys of a team or customer need to know about it.
#[derive(Debug)]
pub(super) struct ImportedOwner {
    pub(super) name: String,
    pub(super) models: AllowedModels,
    pub(super) unmapped: BTreeSet<String>,
}

/// Names each row by its alias. A missing or repeated alias gets the start of the row's ID, because a
/// running number could give the name, and so the spend, to another row in a later import.
pub(super) fn named<'r>(
    rows: &[&'r Row],
    column: &str,
    fallback: &str,
    names: &mut NameAllocator,
) -> Vec<(&'r Row, String)> {
    let mut uses: BTreeMap<&str, usize> = BTreeMap::new();
    for alias in rows.iter().filter_map(|row| row.text(column)) {
        *uses.entry(alias).or_default() += 1;
    }
    let mut named = Vec::new();
    for row in rows {
        let wanted = match row.text(column) {
            Some(alias) if uses.get(alias) == Some(&1) => alias.to_owned(),
            alias => format!("{}-{:.12}", alias.unwrap_or(fallback), row.id),
        };
        named.push((*row, names.fit(&wanted, Alphabet::Any, |_| true)));
    }
    named
}

/// Returns true if a key belongs to neither a team nor an organization.
pub(super) fn is_personal(key: &Row) -> bool {
    key.text("team_id")
        .or(key.text("organization_id"))
        .is_none()
}

impl<'a> DatabaseImport<'a> {
    pub(super) fn add_owners(&mut self, keys: &[&'a Row]) {
        let tables = self.tables;
        let organizations: Vec<_> = tables.rows(ORGANIZATIONS).collect();
        for (row, name) in named(
            &organizations,
            "organization_alias",
            "organization",
            &mut NameAllocator::default(),
        ) {
            let customer =
                self.convert_owner(ScopeKind::Customer, row, name, self.restrictions(row, None));
            self.plan.customers.push(customer);
        }
        let mut team_names = NameAllocator::default();
        let teams: Vec<_> = tables.rows(TEAMS).collect();
        for (row, name) in named(&teams, "team_alias", "team", &mut team_names) {
            let mut team =
                self.convert_owner(ScopeKind::Team, row, name, self.restrictions(row, None));
            let organization = tables.linked(row, "organization_id", ORGANIZATIONS);
            team.customer = self.owner(organization).map(|owner| owner.name.clone());
            self.plan.teams.push(team);
        }
        let holders: BTreeSet<&str> = keys
            .iter()
            .filter(|key| is_personal(key))
            .filter_map(|key| key.text("user_id"))
            .collect();
        let users: Vec<_> = holders
            .into_iter()
            .filter_map(|id| tables.find(USERS, &[id]))
            .collect();
        for (row, name) in named(&users, "user_email", "user", &mut team_names) {
            let found = self.restrictions(row, None);
            if !found.limits.is_empty() {
                let mut team = self.convert_owner(ScopeKind::Team, row, name, found);
                "The personal keys of a user.".clone_into(&mut team.comment);
                self.plan.teams.push(team);
            }
        }
    }

    pub(super) fn owner(&self, row: Option<&'a Row>) -> Option<&ImportedOwner> {
        row.and_then(|row| self.owners.get(&(row.table, row.id.as_str())))
    }

    fn convert_owner(
        &mut self,
        scope: ScopeKind,
        row: &'a Row,
        name: String,
        found: Restrictions,
    ) -> Owner {
        let owner = Owner {
            name: name.clone(),
            limits: self.assign_limits(scope, &name, &found),
            providers: found
                .models
                .is_some()
                .then(|| self.models.grants(&found.models)),
            guardrails: found.guardrails.into_iter().collect(),
            ..Owner::default()
        };
        let imported = ImportedOwner {
            name,
            models: found.models,
            unmapped: found.unmapped,
        };
        self.owners.insert((row.table, row.id.as_str()), imported);
        owner
    }
}
