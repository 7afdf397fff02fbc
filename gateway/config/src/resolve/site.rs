//! `sites` and `hub` in a cluster, and `site` at an edge site.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster::hub::{FormerToken, FormerTokens, SiteScope, Sites};
use cluster::site::{ALLOWANCE_LIMIT, BearerToken, HubAccess, allowance_id, wire};
use gateway_net::upstream::{Secret, is_loopback_host};
use policy::{Enforcement, KeyHash, NanoUsd, OnTight};

use super::access::check_teams;
use super::limit::LimitPlan;
use super::server::{LEAST_TOKEN, address, named_file};
use super::url::{literal_address, parse_url};
use super::{Checks, EntityNames, TlsFiles, key};
use crate::encryption::SiteKeys;
use crate::file::{ConfigFile, OnExpiry, Site, StoreType};
use crate::index::EntityKind;
use crate::problem::{FieldPath, Finding};

const OFFLINE_MAX: Duration = Duration::from_secs(90 * 86_400);

/// The address and certificate with which this node serves edge sites as their hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubSettings {
    pub listen: SocketAddr,
    pub tls: Option<TlsFiles>,
}

pub(super) fn hub(checks: &mut Checks<'_>, file: &ConfigFile) -> Option<HubSettings> {
    let (hub, at) = (file.hub.as_ref()?, FieldPath::root().key("hub"));
    if !file.cluster.enabled {
        checks.problem(&at, "needs `cluster.enabled: true`, even for one node");
    }
    let listen = address(checks, &at.key("listen"), &hub.listen);
    let at = at.key("tls");
    let tls = hub.tls.as_ref().map(|tls| TlsFiles {
        cert: named_file(checks, &at.key("cert"), &tls.cert),
        key: named_file(checks, &at.key("key"), &tls.key),
        client_ca: None,
    });
    Some(HubSettings { listen, tls })
}

/// All sites, by the hashes of their tokens.
#[derive(Default)]
pub(super) struct SiteTokens {
    pub(super) present: Sites,
    pub(super) former: FormerTokens,
}

pub(super) fn sites(checks: &mut Checks<'_>, names: &EntityNames, file: &ConfigFile) -> SiteTokens {
    let mut tokens = SiteTokens::default();
    let mut seen = BTreeMap::new();
    let mut owners = HashMap::new();
    for (index, site) in file.sites.iter().enumerate() {
        let at = FieldPath::root().key("sites").index(index);
        checks.once(&mut seen, "site", &site.name, &at.key("name"));
        let scope = Arc::new(scope(checks, names, &at, site));
        let Some(present) = token_hash(checks, &at, site) else {
            continue;
        };
        let mut former = key::retiring(checks, &at, &site.retiring);
        former.retain(|(hash, _)| *hash != present);
        for hash in former.iter().map(|(hash, _)| *hash).chain([present]) {
            if let Some(twin) = owners
                .insert(hash, &site.name)
                .filter(|twin| **twin != site.name)
            {
                let message = format!("has the same token as site '{twin}'");
                checks.problem(
                    &at,
                    Finding::conflict(EntityKind::Site.named(twin), message),
                );
            }
        }
        for (hash, until) in former {
            let site = Arc::clone(&scope);
            tokens.former.insert(hash, FormerToken { site, until });
        }
        tokens.present.0.insert(present, scope);
    }
    tokens
}

fn token_hash(checks: &mut Checks<'_>, at: &FieldPath, site: &Site) -> Option<KeyHash> {
    match (&site.value, &site.sha256) {
        (Some(value), None) => return Some(checks.token(&at.key("value"), &value.0)),
        (None, Some(text)) => return key::from_hex(checks, &at.key("sha256"), text),
        (Some(_), Some(_)) => checks.problem(at, "needs only one of `value`, `sha256`"),
        (None, None) => checks.warning(at, "cannot connect without a token: set `value` or `sha256`, or use `tyr sites create` instead"),
    }
    None
}

fn scope(checks: &mut Checks<'_>, names: &EntityNames, at: &FieldPath, site: &Site) -> SiteScope {
    check_teams(checks, names, at, Some(&site.teams));
    for (index, name) in site.providers.iter().enumerate() {
        checks.check_provider(names, &at.key("providers").index(index), name);
    }
    let offline_for = checks.positive(&at.key("offline_for"), &site.offline_for);
    if offline_for > OFFLINE_MAX {
        checks.problem(&at.key("offline_for"), "must be at most `90d`");
    }
    let allowance = site
        .offline_allowance_usd
        .as_ref()
        .map_or(Ok(NanoUsd(0)), |money| NanoUsd::from_decimal(&money.0));
    let allowance = checks.ok_or_report(&at.key("offline_allowance_usd"), allowance);
    SiteScope {
        terms: wire::Terms {
            name: site.name.clone(),
            allowance_nano_usd: allowance.map_or(0, |usd| usd.0),
            offline_for_ms: u64::try_from(offline_for.as_millis()).unwrap_or(0),
            keeps_local_models: site.on_expiry == OnExpiry::LocalModels,
        },
        teams: site.teams.iter().cloned().collect(),
        providers: site.providers.iter().cloned().collect(),
    }
}

/// Returns the encryption keys that are derived from a site's current and previous tokens.
pub(super) fn storage_keys(checks: &mut Checks<'_>, file: &ConfigFile) -> Option<SiteKeys> {
    let at = FieldPath::root().key("site");
    let mut keys = SiteKeys::default();
    keys.add_token(&token(checks, file)?);
    for (index, previous) in file.site.as_ref()?.previous_tokens.iter().enumerate() {
        keys.add_token(&checks.secret(
            &at.key("previous_tokens").index(index),
            &previous.0,
            LEAST_TOKEN,
        ));
    }
    let data_dir = checks.read(
        &FieldPath::root().key("server").key("data_dir"),
        &file.server.data_dir.0,
    )?;
    if let Err(error) = keys.load(data_dir.as_ref()) {
        checks.warning(&at.key("token"), error.to_string());
    }
    Some(keys)
}

fn token(checks: &mut Checks<'_>, file: &ConfigFile) -> Option<Secret> {
    Some(checks.secret(
        &FieldPath::root().key("site").key("token"),
        &file.site.as_ref()?.token.0,
        LEAST_TOKEN,
    ))
}

pub(super) fn hub_access(checks: &mut Checks<'_>, file: &ConfigFile) -> Option<HubAccess> {
    let (site, at) = (file.site.as_ref()?, FieldPath::root().key("site"));
    if file.cluster.enabled || file.store.kind != StoreType::Sqlite {
        checks.problem(
            &at,
            "a site is one node with SQLite: remove `cluster.enabled` and `store.type`",
        );
    }
    let governance = &file.governance;
    let has_limits = !governance.global.is_empty()
        || !governance.models.is_empty()
        || governance
            .users
            .as_ref()
            .is_some_and(|it| !it.budgets.is_empty() || !it.rate_limits.is_empty());
    for (section, what, is_set) in [
        ("virtual_keys", "its keys", !file.virtual_keys.is_empty()),
        ("teams", "its teams", !file.teams.is_empty()),
        ("customers", "its customers", !file.customers.is_empty()),
        ("governance", "these limits", has_limits),
    ] {
        if is_set {
            checks.problem(
                &FieldPath::root().key(section),
                format!("a site gets {what} from the hub: define them there"),
            );
        }
    }
    let token = BearerToken::new(token(checks, file)?.expose())?;
    let ca_pem = site
        .ca
        .as_ref()
        .and_then(|ca| checks.read(&at.key("ca"), &ca.0));
    if ca_pem
        .as_ref()
        .is_some_and(|pem| !pem.contains("-----BEGIN CERTIFICATE-----"))
    {
        checks.problem(
            &at.key("ca"),
            "contains no PEM certificate: name a file as `file.PATH`",
        );
    }
    let at = at.key("hub");
    let text = checks.read(&at, &site.hub.0)?;
    let url = checks.ok_or_report(&at, parse_url(&text, true))?;
    let host = url.host().unwrap_or_default();
    let is_loopback =
        is_loopback_host(host) || literal_address(host).is_some_and(|ip| ip.is_loopback());
    if url.path() != "/" || url.scheme_str() != Some("https") && !is_loopback {
        checks.problem(
            &at,
            "must be `https://HOST[:PORT]`, because the hub sends credentials",
        );
    }
    Some(HubAccess { url, token, ca_pem })
}

/// Returns the internal strict budget that counts all spending of an edge site. Each contact with the hub
/// renews the amount that the site may spend while offline.
pub(super) fn allowance() -> LimitPlan {
    LimitPlan {
        models: None,
        fair: false,
        id: allowance_id(),
        amount: ALLOWANCE_LIMIT,
        count: policy::TokenCount::default(),
        enforcement: Enforcement::Strict,
        on_tight: OnTight::Refuse,
        queue: Some(super::limit::DEFAULT_QUEUE),
        shadow: false,
    }
}
