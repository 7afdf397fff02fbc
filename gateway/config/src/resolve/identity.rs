//! `governance.issuers`, and the `identities` of virtual keys.
//!
//! A token that matches several keys is refused. In general only the token shows whether it does, so
//! the checks here warn only of the overlaps that are certain.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::{Claim, Identity, Snapshot};

use super::Checks;
use super::governance::{TokenPlan, signing_keys};
use super::key::KeyPlan;
use super::names::EntityNames;
use crate::file::{self, TokenIssuer};
use crate::index::EntityKind;
use crate::problem::FieldPath;
use crate::users::claim_pointer;

/// Claims that are equal in every accepted token of an issuer, and so cannot identify a workload.
const COMMON_CLAIMS: [&str; 2] = ["/iss", "/aud"];

pub(super) struct IssuerPlan {
    pub(super) name: Arc<str>,
    pub(super) token: TokenPlan,
}

pub(super) fn issuers(
    checks: &mut Checks<'_>,
    all: &FieldPath,
    issuers: &[TokenIssuer],
) -> Vec<IssuerPlan> {
    let mut seen = BTreeMap::new();
    let mut plans = Vec::with_capacity(issuers.len());
    for (index, issuer) in issuers.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut seen, "issuer", &issuer.name, &at.key("name"));
        let keys = signing_keys(
            checks,
            &at.key("jwks"),
            &issuer.jwks,
            issuer.allow_private_addresses,
        );
        plans.push(IssuerPlan {
            name: issuer.name.as_str().into(),
            token: TokenPlan {
                header: http::header::AUTHORIZATION,
                issuer: issuer.issuer.clone(),
                audience: issuer.audience.clone(),
                claim: "sub".to_owned(),
                keys,
            },
        });
    }
    plans
}

/// Validates a virtual key's `identities`, which name the workload tokens that authenticate as that key.
/// `key` is the key's path in the document.
pub(super) fn identities(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    key: &FieldPath,
    written: &[file::Identity],
) -> Vec<Identity> {
    let mut identities = Vec::with_capacity(written.len());
    for (index, file::Identity { issuer, claims }) in written.iter().enumerate() {
        let at = key.key("identities").index(index);
        if !names.issuers.contains(issuer.as_str()) {
            checks.missing_name(
                &at.key("issuer"),
                EntityKind::TokenIssuer,
                issuer,
                names.issuers.iter(),
            );
        }
        let at = at.key("claims");
        for (name, value) in claims {
            if value.is_empty() {
                checks.problem(&at.key(name), "must not be empty");
            } else if value.contains('*') {
                checks.warning(
                    &at.key(name),
                    "`*` is not a wildcard: claims are compared exactly",
                );
            }
        }
        let identity = Identity {
            issuer: issuer.as_str().into(),
            claims: claims
                .iter()
                .map(|(name, value)| Claim {
                    pointer: claim_pointer(name),
                    value: value.clone(),
                })
                .collect(),
        };
        if identity
            .claims
            .iter()
            .all(|claim| COMMON_CLAIMS.contains(&claim.pointer.as_str()))
        {
            checks.problem(
                &at,
                "would match every token of the issuer: add a claim such as `sub`",
            );
        }
        identities.push(identity);
    }
    identities
}

/// Warns of keys of a file that have the same identity.
pub(super) fn check_duplicates(checks: &mut Checks<'_>, all: &FieldPath, keys: &[KeyPlan]) {
    let mut owners = BTreeMap::new();
    for (index, key) in keys.iter().enumerate() {
        for identity in key.options.iter().flat_map(|options| &options.identities) {
            if let Some(other) = owners.insert(identity, &key.name)
                && *other != key.name
            {
                warn_of_overlap(checks, &all.index(index), other);
            }
        }
    }
}

/// Warns if all tokens of an identity of a stored key also match another key.
pub(super) fn check_overlaps(checks: &mut Checks<'_>, policy: &Snapshot, key: &KeyPlan) {
    for identity in key.options.iter().flat_map(|options| &options.identities) {
        let matching = policy
            .identities()
            .matching_keys(&identity.issuer, &identity.claims);
        if let Some(other) = matching.keys().find(|other| **other != key.name) {
            warn_of_overlap(checks, &FieldPath::root(), other);
        }
    }
}

fn warn_of_overlap(checks: &mut Checks<'_>, key: &FieldPath, other: &str) {
    let message = format!("tokens that also match virtual key '{other}' are refused as ambiguous");
    checks.warning(&key.key("identities"), message);
}
