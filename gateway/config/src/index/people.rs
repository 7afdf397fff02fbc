//! People, and the access that their keys of `tyr login` get from their groups.
//!
//! Such a key stores only its value, its expiry and what an operator has set on it. Suppose that Ann has
//! the group `eng-search`, and the team `search` names it under `members` with the profile `developer`.
//! Her key `ann@example.com laptop-1a2b3c4d` is then built as if it had `team: search` and
//! `access_profile: developer`, with the profile's limits under `person/ann@example.com`. Her keys are
//! built again when her groups or the configuration change, so requests pay nothing for this.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{EntityIndex, EntityKind, RecordKind};

/// A person as of their latest sign-in. The record stays under the name from their first sign-in, so
/// that a new e-mail address does not start a new budget.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct PersonRecord {
    pub issuer: String,
    pub subject: String,
    /// The person's name at their latest sign-in, usually an e-mail address.
    pub name: String,
    pub groups: Vec<String>,
    /// The team, customer and providers that `admin.oidc` gave the person at sign-in. A node reads this only
    /// if its own `admin.oidc` lacks the person's issuer.
    pub by_issuer: Assignment,
}

/// What a person's groups entitle them to.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
pub struct Assignment {
    pub team: Option<String>,
    pub customer: Option<String>,
    pub access_profile: Option<String>,
    /// The providers that the person's keys may use. `None` allows all.
    pub providers: Option<Vec<String>>,
}

/// The person who got a virtual key from `tyr login`, and what their groups entitle them to.
#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
pub struct Member {
    pub person: String,
    /// `None` if none of the person's groups maps to a team or customer. The key is then inactive.
    pub assignment: Option<Assignment>,
}

/// The record that Tyr stores beside a key of `tyr login`, to renew the key without undoing an
/// operator's edits.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct LoginRecord {
    /// False for a key in the form of version 0.5, which has a copy of its team and providers.
    pub follows_person: bool,
    /// The person and assignment that the hub found for the key. Set only at edge sites, which do not
    /// know people's groups.
    pub member: Option<Member>,
    /// The providers that a login has copied into the key; `None` if that is unknown.
    pub offered: Option<BTreeSet<String>>,
    pub is_owner_edited: bool,
    pub is_expiry_edited: bool,
}

impl PersonRecord {
    /// Returns the person's two account names for lock-outs: `issuer/name` and `issuer/subject`.
    pub fn accounts(&self) -> [String; 2] {
        [&self.name, &self.subject].map(|it| format!("{}/{it}", self.issuer))
    }
}

impl EntityIndex {
    pub fn person(&self, name: &str) -> Option<PersonRecord> {
        self.record(RecordKind::Person, name)
    }

    /// Returns the name and the record of the person with this permanent id.
    pub fn find_person(&self, issuer: &str, subject: &str) -> Option<(&str, PersonRecord)> {
        // Searching the text first saves parsing every record.
        let text = json!(subject).to_string();
        let candidates = self
            .all_stored(RecordKind::Person)
            .filter(|(_, it)| it.body.contains(&text));
        let mut people = candidates.filter_map(|(name, _)| Some((&**name, self.person(name)?)));
        people.find(|(_, it)| it.issuer == issuer && it.subject == subject)
    }

    /// Returns the names of the stored keys that are named after a person.
    pub fn keys_named_after(&self, person: &str) -> Vec<Arc<str>> {
        let prefix = Arc::<str>::from(format!("{person} "));
        let keys = &self.api[RecordKind::from(EntityKind::VirtualKey).index()];
        let following = keys
            .range((Bound::Excluded(Arc::clone(&prefix)), Bound::Unbounded))
            .map(|(name, _)| name);
        following
            .take_while(|name| name.starts_with(&*prefix))
            .cloned()
            .collect()
    }

    /// Returns the person whose groups decide the access of a key; `None` for other keys.
    pub fn member(&self, key: &str) -> Option<Member> {
        let login: LoginRecord = self.record(RecordKind::Login, key)?;
        if !login.follows_person {
            return login.member;
        }
        let person = policy::person_of_key(key)?;
        Some(Member {
            assignment: self.person(person).and_then(|it| self.assignment(&it)),
            person: person.to_owned(),
        })
    }

    /// Returns what a person's groups entitle them to, or `None` if they get no key.
    pub fn assignment(&self, person: &PersonRecord) -> Option<Assignment> {
        self.names.memberships.assign(person)
    }

    /// Fills a person's assignment into the body of their key, except for fields that an operator has
    /// set.
    pub fn complete_key(&self, body: &mut Value, assignment: &Assignment) {
        let Some(fields) = body.as_object_mut() else {
            return;
        };
        let mut add = |field: &str, value: &Option<String>| {
            if let Some(value) = value {
                fields.entry(field).or_insert_with(|| value.as_str().into());
            }
        };
        add("access_profile", &assignment.access_profile);
        if !fields.contains_key("team") && !fields.contains_key("customer") {
            let owners = [
                ("team", &assignment.team),
                ("customer", &assignment.customer),
            ];
            fields.extend(
                owners
                    .into_iter()
                    .filter_map(|(field, name)| Some((field.to_owned(), name.as_deref()?.into()))),
            );
        }
        let is_offered =
            |name: &&String| assignment.access_profile.is_none() && assignment.allows(name);
        let offered = self.names.memberships.providers.iter().filter(is_offered);
        fields
            .entry("providers")
            .or_insert_with(|| offered.map(|name| json!({"name": name})).collect());
    }

    /// Returns the body of a person's key with their assignment filled in, and that person. Returns
    /// `None` for a key without a person.
    pub fn completed_key(&self, name: &str, body: &str) -> Option<(Value, Member)> {
        let member = self.member(name)?;
        let mut body = serde_json::from_str(body).ok()?;
        if let Some(assignment) = &member.assignment {
            self.complete_key(&mut body, assignment);
        }
        Some((body, member))
    }
}

impl Assignment {
    pub(crate) fn allows(&self, provider: &str) -> bool {
        self.providers
            .as_ref()
            .is_none_or(|all| all.iter().any(|it| it == provider))
    }
}
