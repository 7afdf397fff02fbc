//! `admin`: tokens, roles and permissions.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::KeyHash;

use super::Checks;
use super::key::{from_hex, moment};
use super::names::EntityNames;
use super::unknown_name::unknown;
use super::url::parse_url;
use crate::file::{AdminTokenEntry, ConfigFile, OidcIssuer, RoleEntry};
use crate::index::EntityKind;
use crate::live::{AdminAccess, AdminToken};
use crate::permissions::{Permissions, ScopedPermissions};
use crate::problem::{FieldPath, Finding};
use crate::sso::Issuer;

const BUILT_IN: [&str; 3] = ["admin", "operator", "viewer"];

/// The permissions of a role. A role that is limited to teams has only `scoped`; others have only
/// `rights`.
#[derive(Clone, Default)]
struct Role {
    rights: Permissions,
    scoped: Option<ScopedPermissions>,
}

pub(super) fn admin(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &ConfigFile,
) -> AdminAccess {
    let at = FieldPath::root().key("admin");
    let roles = roles(checks, names, &at.key("roles"), &file.admin.roles);
    let entries = &file.admin.tokens;
    let mut seen = BTreeMap::new();
    let mut tokens: Vec<AdminToken> = Vec::with_capacity(entries.len());
    for (index, entry) in entries.iter().enumerate() {
        let at = at.key("tokens").index(index);
        checks.once(&mut seen, "admin token", &entry.name, &at.key("name"));
        let Role { rights, scoped } = role_of_token(checks, &at, entry, &roles);
        let Some((hash, field)) = hash(checks, &at, entry) else {
            continue;
        };
        if let Some(twin) = tokens.iter().find(|token| token.hash == hash) {
            let message = format!("has the same value as admin token '{}'", twin.name);
            checks.problem(
                &at.key(field),
                Finding::conflict(EntityKind::AdminToken.named(&twin.name), message),
            );
        }
        if let Some(Err(error)) = entry.owner.as_deref().map(AdminTokenEntry::check_owner) {
            checks.problem(&at.key("owner"), error.to_string());
        }
        tokens.push(AdminToken {
            name: entry.name.as_str().into(),
            role: entry.role.as_str().into(),
            rights,
            scoped,
            hash,
            owner: entry.owner.clone(),
            expires_at: moment(checks, &at.key("expires_at"), entry.expires_at.as_ref()),
        });
    }
    let mut seen = BTreeMap::new();
    let mut issuers = Vec::with_capacity(file.admin.oidc.len());
    for (index, entry) in file.admin.oidc.iter().enumerate() {
        let at = at.key("oidc").index(index);
        checks.once(&mut seen, "issuer", &entry.name, &at.key("name"));
        issuers.push(Arc::new(issuer(checks, &at, entry, names, &roles)));
    }
    let public_url = file.admin.public_url.as_ref();
    AdminAccess {
        tokens,
        issuers,
        session_key: checks.ring.session_key().cloned(),
        public_url: public_url.and_then(|text| checks.read(&at.key("public_url"), &text.0)),
    }
}

fn issuer(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    entry: &OidcIssuer,
    names: &EntityNames,
    roles: &BTreeMap<&str, Role>,
) -> Issuer {
    let url = checks.read(&at.key("issuer"), &entry.issuer.0);
    let url = url.unwrap_or_default();
    if !url.is_empty() {
        let parsed = parse_url(&url, entry.allow_private_addresses);
        let is_plain = url.starts_with("http://") && !entry.allow_private_addresses;
        match parsed {
            Err(message) => checks.problem(&at.key("issuer"), message),
            Ok(_) if is_plain => checks.problem(&at.key("issuer"), "must begin with https://"),
            Ok(_) => {}
        }
    }
    let (mut rights, mut scoped_roles) = (BTreeMap::new(), BTreeMap::new());
    for (group, role) in &entry.roles {
        let at = at.key("roles").key(group);
        // The file is checked before the store is read, so a role that it lacks may be a stored one.
        let role = known_role(role, roles).unwrap_or_else(|| {
            checks.warning(
                &at,
                unknown(EntityKind::Role, role, BUILT_IN.iter().chain(roles.keys())),
            );
            Role::default()
        });
        rights.insert(group.clone(), role.rights);
        scoped_roles.extend(role.scoped.map(|it| (group.clone(), it)));
    }
    for (index, provider) in entry.providers.iter().flatten().enumerate() {
        if !names.has_provider(provider) {
            let finding = unknown(EntityKind::Provider, provider, names.provider_names());
            checks.problem(&at.key("providers").index(index), finding);
        }
    }
    let secret = entry.client_secret.as_ref();
    Issuer {
        name: entry.name.as_str().into(),
        url,
        client_id: entry.client_id.clone(),
        client_secret: secret.map(|it| checks.secret(&at.key("client_secret"), &it.0, 1)),
        scopes: entry.scopes.clone(),
        groups_claim: entry.groups_claim.clone(),
        allow_private: entry.allow_private_addresses,
        roles: rights,
        scoped_roles,
    }
}

fn known_role(role: &str, roles: &BTreeMap<&str, Role>) -> Option<Role> {
    let built_in = Permissions::built_in(role).map(|rights| Role {
        rights,
        scoped: None,
    });
    built_in.or_else(|| roles.get(role).cloned())
}

fn roles<'f>(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    all: &FieldPath,
    entries: &'f [RoleEntry],
) -> BTreeMap<&'f str, Role> {
    let mut seen = BTreeMap::new();
    let mut roles = BTreeMap::new();
    for (index, role) in entries.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut seen, "role", &role.name, &at.key("name"));
        if BUILT_IN.contains(&role.name.as_str()) {
            let message = format!(
                "`{}` is a built-in role: give this one another name",
                role.name
            );
            checks.problem(&at.key("name"), message);
        }
        let is_scoped = role.teams.is_some() || role.customers.is_some();
        let mut rights = Permissions::NONE;
        for (index, permission) in role.permissions.iter().enumerate() {
            for operation in &permission.operations {
                let text = format!("{}:{}", permission.resource.as_str(), operation.as_str());
                match Permissions::parse(&text) {
                    Ok(more)
                        if is_scoped
                            && more.intersection(Permissions::scopable()) == Permissions::NONE =>
                    {
                        let allowed = Permissions::scopable().to_short_strings().join(", ");
                        checks.problem(
                            &at.key("permissions").index(index),
                            format!("{text} cannot be limited to teams; these can: {allowed}"),
                        );
                    }
                    Ok(more) => rights = rights.union(more),
                    Err(error) => {
                        checks.problem(&at.key("permissions").index(index), error.to_string());
                    }
                }
            }
        }
        let scoped = is_scoped.then(|| scope(checks, names, &at, role, rights));
        let rights = if is_scoped { Permissions::NONE } else { rights };
        roles.insert(role.name.as_str(), Role { rights, scoped });
    }
    roles
}

fn scope(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    role: &RoleEntry,
    rights: Permissions,
) -> ScopedPermissions {
    super::access::check_teams(checks, names, at, role.teams.as_deref());
    let customers = role.customers.clone().unwrap_or_default();
    for (index, name) in customers.iter().enumerate() {
        if !names.has_customer(name) {
            let at = at.key("customers").index(index);
            checks.missing_name(&at, EntityKind::Customer, name, names.customers.iter());
        }
    }
    ScopedPermissions {
        rights: rights.intersection(Permissions::scopable()),
        teams: role.teams.clone().unwrap_or_default(),
        customers,
    }
}

fn role_of_token(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    entry: &AdminTokenEntry,
    roles: &BTreeMap<&str, Role>,
) -> Role {
    let mut role = known_role(&entry.role, roles).unwrap_or_else(|| {
        checks.missing_name(
            &at.key("role"),
            EntityKind::Role,
            &entry.role,
            BUILT_IN.iter().chain(roles.keys()),
        );
        Role::default()
    });
    if let Some(ceiling) = &entry.ceiling {
        let ceiling =
            Permissions::parse_all(ceiling.iter().map(String::as_str)).unwrap_or_else(|error| {
                checks.problem(&at.key("ceiling"), error.to_string());
                Permissions::NONE
            });
        let rights = role
            .scoped
            .as_mut()
            .map_or(&mut role.rights, |it| &mut it.rights);
        *rights = rights.intersection(ceiling);
    }
    role
}

/// Returns the token's hash and the name of the field that it comes from.
fn hash(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    entry: &AdminTokenEntry,
) -> Option<(KeyHash, &'static str)> {
    match (&entry.value, &entry.sha256) {
        (Some(value), None) => Some((checks.token(&at.key("value"), &value.0), "value")),
        (None, Some(text)) => {
            let hash = from_hex(checks, &at.key("sha256"), text)?;
            Some((hash, "sha256"))
        }
        _ => {
            checks.problem(at, "needs exactly one of `value`, `sha256`");
            None
        }
    }
}
