//! `GET /v1/usage`: the caller's own limits and usage.
//!
//! The response contains only limits that apply to this caller, and nothing of
//! other keys, teams, customers or users. Reading it uses up no limit.

use bytes::Bytes;
use policy::{Enforcement, Snapshot, Standing, Timestamp};
use serde_json::{Value, json};

use crate::intake::auth::CallerIdentity;
use crate::operator::limit_status;

/// The caller's limits and how much of each is left.
pub(crate) fn document(snapshot: &Snapshot, caller: &CallerIdentity, now: Timestamp) -> Bytes {
    let scopes = policy::scopes_of_key(snapshot, &caller.key, caller.user_scope.as_ref());
    let limits = scopes.flat_map(|scope| &scope.limits);
    // Shadow limits refuse nothing; only the operator sees them.
    let shown = limits.filter(|limit| !limit.shadow);
    let limits: Vec<Value> = shown.map(|limit| entry(&limit.standing(now))).collect();
    let key = &caller.key;
    let document = json!({
        "object": "usage",
        "key": key.name,
        "team": key.team,
        "customer": snapshot.customer_of(key),
        "user": caller.user,
        "limits": limits,
    });
    Bytes::from(document.to_string())
}

/// Money is in US dollars as exact decimal text; other amounts are integers.
fn entry(standing: &Standing) -> Value {
    let amount = |amount| limit_status::amount(standing.unit, amount);
    let mut entry = json!({
        "scope": standing.scope.as_str(),
        "name": standing.name,
        "unit": standing.unit.as_str(),
        "every": standing.period.map(|period| period.to_string()),
        "window": standing.window.as_str(),
        "limit_name": standing.limit_name,
        "limit": amount(standing.limit),
        "used": amount(standing.used),
        "reserved": amount(standing.reserved),
        "remaining": amount(standing.remaining),
        "resets_at": standing.next_reset().map(Timestamp::to_rfc3339),
        "enforcement": match standing.enforcement {
            Enforcement::Eventual => "eventual",
            Enforcement::Strict => "strict",
        },
    });
    if let Some(models) = &standing.models {
        entry["models"] = json!(models.patterns());
    }
    entry
}
