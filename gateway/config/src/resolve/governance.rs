//! `governance`: limits on all requests, on models and on end users.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use http::{HeaderName, Uri};
use ipnet::IpNet;
use policy::ScopeKind;

use super::Checks;
use super::identity::{IssuerPlan, issuers};
use super::limit::{LimitFields, ScopePlan, check_models, scope};
use super::memory::MemoryBudget;
use super::names::EntityNames;
use super::unknown_name::unknown;
use super::url::parse_url;
use crate::file::{AddressText, ConfigFile, GlobalLimits, Jwt, Users};
use crate::index::EntityKind;
use crate::problem::{FieldPath, Finding};
use crate::reference::{TextSource, text_source};
use crate::users::JwksCache;

/// The placeholder for the user's name in the limit templates of end users.
const EACH: &str = "";

/// The validated section `governance`, before counters are attached to its limits.
pub(super) struct GovernancePlan {
    pub(super) global: ScopePlan,
    pub(super) models: Vec<ScopePlan>,
    pub(super) reserved: Vec<policy::ReservedModels>,
    pub(super) users: Option<UsersPlan>,
    pub(super) issuers: Vec<IssuerPlan>,
}

/// How end users are identified, and the limits of each user.
pub(super) struct UsersPlan {
    pub(super) header: HeaderName,
    pub(super) additional_headers: Vec<HeaderName>,
    pub(super) from_body: bool,
    pub(super) has_limits: bool,
    pub(super) trusted_from: Vec<IpNet>,
    pub(super) required: bool,
    pub(super) max_tracked: usize,
    pub(super) max_counters: usize,
    pub(super) token: Option<TokenPlan>,
    /// The template for the limits of each user.
    pub(super) scope: ScopePlan,
}

/// The validated settings for verifying the JSON Web Tokens of one issuer.
pub(super) struct TokenPlan {
    pub(super) header: HeaderName,
    pub(super) issuer: String,
    pub(super) audience: String,
    pub(super) claim: String,
    pub(super) keys: KeysPlan,
}

/// The source of the keys that verify tokens.
pub(super) enum KeysPlan {
    /// The keys were read from a file, or from the text that a hub or an apply sent.
    Known(Arc<JwksCache>),
    /// The keys are fetched from this URL.
    At { uri: Uri, allow_private: bool },
    /// `jwks` is invalid, or is an `env.` or `file.` reference that was not read.
    Unread,
}

pub(super) fn governance(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &ConfigFile,
) -> GovernancePlan {
    let at = FieldPath::root().key("governance");
    let governance = &file.governance;
    let global = &governance.global;
    let limits = LimitFields(&global.rate_limits, &global.budgets);
    let at_global = at.key("global");
    check_models(checks, names, &at_global, limits);
    let mut global = scope(
        checks,
        &at_global,
        ScopeKind::Global,
        GlobalLimits::NAME,
        limits,
    );
    global
        .limits
        .extend(names.is_site.then(super::site::allowance));
    GovernancePlan {
        global,
        issuers: issuers(checks, &at.key("issuers"), &governance.issuers),
        models: models(checks, names, &at.key("models"), file),
        reserved: reserved(checks, names, &at.key("models"), file),
        users: governance.users.as_ref().map(|users| {
            self::users(
                checks,
                &at.key("users"),
                users,
                MemoryBudget::of(&file.server),
            )
        }),
    }
}

fn models(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    all: &FieldPath,
    file: &ConfigFile,
) -> Vec<ScopePlan> {
    let mut seen = BTreeMap::new();
    let mut plans = Vec::with_capacity(file.governance.models.len());
    for (index, model) in file.governance.models.iter().enumerate() {
        let at = all.index(index);
        checks.once(
            &mut seen,
            "the limit of model",
            &model.name,
            &at.key("name"),
        );
        if model.name.contains('*') {
            if !model.rate_limits.is_empty() || !model.budgets.is_empty() {
                let message = "a pattern takes only `only_teams`: to limit several models together, give a limit in `governance.global` a list of `models`";
                checks.problem(&at.key("name"), message);
            } else if !names.has_match(&model.name) && !names.is_site {
                checks.warning(
                    &at.key("name"),
                    format!("'{}' matches no model", model.name),
                );
            }
        } else if !names.has_bare(&model.name) && !names.has_identity(&model.name) && !names.is_site
        {
            let finding = if names.has_alias(&model.name) {
                let message = format!("'{}' is an alias: limit its models instead", model.name);
                Finding::conflict(EntityKind::Model.named(&model.name), message)
            } else {
                unknown(EntityKind::Model, &model.name, names.bare_names())
            };
            checks.missing(&at.key("name"), &model.name, finding);
        }
        let limits = LimitFields(&model.rate_limits, &model.budgets);
        plans.push(scope(checks, &at, ScopeKind::Model, &model.name, limits));
    }
    plans
}

fn reserved(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    all: &FieldPath,
    file: &ConfigFile,
) -> Vec<policy::ReservedModels> {
    let mut reserved = Vec::new();
    for (index, model) in file.governance.models.iter().enumerate() {
        let Some(teams) = &model.only_teams else {
            continue;
        };
        // An edge site has only some of the teams, so an unknown team is no error there.
        for (position, team) in teams
            .iter()
            .enumerate()
            .filter(|(_, team)| !names.has_team(team) && !names.is_site)
        {
            checks.missing_name(
                &all.index(index).key("only_teams").index(position),
                EntityKind::Team,
                team,
                names.teams.iter(),
            );
        }
        reserved.push(policy::ReservedModels {
            pattern: model.name.as_str().into(),
            teams: teams.iter().map(|team| team.as_str().into()).collect(),
        });
    }
    reserved
}

fn users(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    users: &Users,
    memory: MemoryBudget,
) -> UsersPlan {
    let has_limits = !users.rate_limits.is_empty() || !users.budgets.is_empty();
    if users.trusted_from.is_empty() && users.jwt.is_none() {
        let message = "no client can identify a user: set `trusted_from` or `jwt`";
        if (users.required || has_limits) && !checks.is_site {
            checks.problem(at, message);
        } else {
            checks.warning(at, message);
        }
    } else if users.from_body == Some(true) && users.trusted_from.is_empty() {
        checks.warning(&at.key("from_body"), "has no effect without `trusted_from`");
    }
    let limits = LimitFields(&users.rate_limits, &users.budgets);
    let additional = at.key("additional_headers");
    UsersPlan {
        header: header(checks, &at.key("header"), &users.header),
        additional_headers: users
            .additional_headers
            .iter()
            .enumerate()
            .map(|(index, name)| header(checks, &additional.index(index), name))
            .collect(),
        from_body: users.from_body.unwrap_or(has_limits && !users.required),
        has_limits,
        trusted_from: networks(checks, &at.key("trusted_from"), &users.trusted_from),
        required: users.required,
        max_tracked: users.max_tracked as usize,
        max_counters: memory.user_counters(),
        token: users
            .jwt
            .as_ref()
            .map(|jwt| token(checks, &at.key("jwt"), jwt)),
        scope: scope(checks, at, ScopeKind::User, EACH, limits),
    }
}

fn header(checks: &mut Checks<'_>, at: &FieldPath, name: &str) -> HeaderName {
    HeaderName::from_bytes(name.as_bytes()).unwrap_or_else(|_| {
        checks.problem(at, "is not a valid header name");
        HeaderName::from_static(crate::users::DEFAULT_HEADER)
    })
}

/// Parses networks and single addresses; `*` alone means every address.
pub(super) fn networks(checks: &mut Checks<'_>, all: &FieldPath, texts: &[String]) -> Vec<IpNet> {
    let everybody = ["0.0.0.0/0", "::/0"];
    if let [only] = texts
        && only == "*"
    {
        return everybody
            .iter()
            .filter_map(|net| net.parse().ok())
            .collect();
    }
    let mut networks = Vec::with_capacity(texts.len());
    for (index, text) in texts.iter().enumerate() {
        let at = all.index(index);
        let address = text.parse::<IpAddr>().map(IpNet::from);
        match address.or_else(|_| text.parse::<IpNet>()) {
            Ok(network) if network.trunc() != network => {
                let message = format!(
                    "has bits set beyond the prefix length, did you mean `{}`?",
                    network.trunc()
                );
                checks.problem(&at, message);
            }
            Ok(network) => networks.push(canonical(network)),
            Err(_) if text == "*" => checks.problem(&at, "\"*\" means all and must stand alone"),
            Err(_) => {
                let shown = text.escape_debug();
                let message = format!("expected a network such as `10.0.0.0/8`, found `{shown}`");
                checks.problem(&at, message);
            }
        }
    }
    networks
}

/// Turns `::ffff:10.0.0.0/104` into `10.0.0.0/8`, the form in which addresses are compared.
fn canonical(network: IpNet) -> IpNet {
    let ipv4 = match (
        network.addr().to_canonical(),
        network.prefix_len().checked_sub(96),
    ) {
        (address @ IpAddr::V4(_), Some(length)) => IpNet::new(address, length).ok(),
        _ => None,
    };
    ipv4.unwrap_or(network)
}

fn token(checks: &mut Checks<'_>, at: &FieldPath, jwt: &Jwt) -> TokenPlan {
    for (field, text) in [
        ("issuer", &jwt.issuer),
        ("audience", &jwt.audience),
        ("claim", &jwt.claim),
    ] {
        if text.is_empty() {
            checks.problem(&at.key(field), "must not be empty");
        }
    }
    TokenPlan {
        header: header(checks, &at.key("header"), &jwt.header),
        issuer: jwt.issuer.clone(),
        audience: jwt.audience.clone(),
        claim: jwt.claim.clone(),
        keys: signing_keys(
            checks,
            &at.key("jwks"),
            &jwt.jwks,
            jwt.allow_private_addresses,
        ),
    }
}

pub(super) fn signing_keys(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    jwks: &AddressText,
    allow_private: bool,
) -> KeysPlan {
    let in_file = matches!(text_source(&jwks.0), Ok(TextSource::FilePath(_)));
    let Some(text) = checks.read(at, &jwks.0) else {
        return KeysPlan::Unread;
    };
    // A hub and `tyr apply` replace a `file.` reference with the file's content, which begins with `{`.
    if in_file || (checks.is_site || checks.is_of_api(at)) && text.trim_start().starts_with('{') {
        return match JwksCache::from_text(&text) {
            Ok(keys) => KeysPlan::Known(Arc::new(keys)),
            Err(error) => {
                checks.problem(at, format!("the file contains no usable keys: {error}"));
                KeysPlan::Unread
            }
        };
    }
    match checks.ok_or_report(at, parse_url(&text, allow_private)) {
        Some(uri) => KeysPlan::At {
            uri: checks.require_tls(at, uri, allow_private),
            allow_private,
        },
        None => KeysPlan::Unread,
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn mapped_networks_become_ipv4() {
        for (written, used) in [
            ("::ffff:10.0.0.0/104", "10.0.0.0/8"),
            ("::ffff:10.0.0.1/128", "10.0.0.1/32"),
            ("10.0.0.0/8", "10.0.0.0/8"),
            ("::1/128", "::1/128"),
        ] {
            assert_eq!(super::canonical(written.parse().unwrap()).to_string(), used);
        }
    }
}
