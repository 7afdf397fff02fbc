//! The people who have signed in, with their teams, machines and spend.

use std::net::IpAddr;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use gateway_config::index::RecordKind;
use gateway_config::live::LiveConfig;
use gateway_config::permissions::{AdminOperation, AdminResource};
use gateway_config::sso::Person;
use gateway_proxy::limit_status::LimitStanding;
use policy::{ScopeKind, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AdminCaller;
use crate::input::{ApiQuery, EntityListQuery, PathName};
use crate::limit_status::scope_statuses;
use crate::paging::{page_size, take_page};
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::session::Session;
use crate::{AdminContext, entities, run_blocking};

/// How long a sign-in waits for the store. Administrators must be able to sign in while the store is down.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Someone who has signed in as the member of a team.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PersonView {
    /// The person's name in reports, limits and key names.
    pub name: String,
    /// The `owner` for a lock-out.
    pub account: String,
    /// `active`, `locked`, or `no_team` if no group gives the person a key.
    pub state: String,
    /// The team that the person's groups select.
    pub team: Option<String>,
    /// The customer of a person without a team.
    pub customer: Option<String>,
    /// The access profile whose limits apply to the person.
    pub access_profile: Option<String>,
    /// The groups of the latest sign-in. Empty for a caller whose role is limited to teams.
    pub groups: Vec<String>,
    /// The person's keys from `tyr login`.
    pub machines: Vec<Machine>,
    /// The limits that the person's keys share.
    pub standing: Vec<LimitStanding>,
    /// The cost of the person's keys in the last 30 UTC days; null if unavailable.
    pub cost_nano_usd: Option<u64>,
}

/// A machine on which a person has run `tyr login`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Machine {
    /// The name of the machine's virtual key.
    pub key: String,
    /// The key's state, such as `active` or `expired`.
    pub state: String,
    /// When the key's newest request began; null if unknown.
    pub last_used_at: Option<String>,
}

/// A page of people.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct PeoplePage {
    data: Vec<PersonView>,
    /// The `after` of the next page; null on the last one.
    next: Option<String>,
}

impl PersonView {
    /// Returns the number of the person's keys that are active.
    pub fn active_machines(&self) -> usize {
        self.machines
            .iter()
            .filter(|it| it.state == "active")
            .count()
    }
}

pub(crate) async fn list(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    Extension(caller): Extension<AdminCaller>,
    ApiQuery(query): ApiQuery<EntityListQuery>,
) -> Result<Json<PeoplePage>, ApiError> {
    let limit = page_size(query.limit)?;
    let (live, now) = (shared.state.live.load_full(), shared.state.clock.now());
    let read = move || {
        let names = live
            .entries
            .all_stored(RecordKind::Person)
            .map(|(name, _)| &**name);
        let names = names.filter(|name| {
            query.after.as_deref().is_none_or(|after| *name > after) && query.has_name(name)
        });
        take_page(
            names.filter_map(|name| view(&live, &scope, name, |team| query.has_team(team), now)),
            limit,
            |last| last.name.clone(),
        )
    };
    let (mut data, next) = run_blocking(read).await?;
    add_usage(&shared, &caller, &mut data).await;
    Ok(Json(PeoplePage { data, next }))
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    Extension(caller): Extension<AdminCaller>,
    PathName(name): PathName,
) -> Result<Json<PersonView>, ApiError> {
    let person = view(
        &shared.state.live.load(),
        &scope,
        &name,
        |_| true,
        shared.state.clock.now(),
    );
    let mut person = person
        .ok_or_else(|| ApiError::not_found("no member of a team has signed in under this name"))?;
    add_usage(&shared, &caller, std::slice::from_mut(&mut person)).await;
    Ok(Json(person))
}

/// Describes a person. Returns `None` if the caller may not see them, or if `is_wanted` rejects their team.
fn view(
    live: &LiveConfig,
    scope: &AccessScope,
    name: &str,
    is_wanted: impl Fn(Option<&str>) -> bool,
    now: Timestamp,
) -> Option<PersonView> {
    let record = live.entries.person(name)?;
    let assignment = live.entries.assignment(&record);
    let state = match assignment {
        _ if live.is_locked_out(&record.accounts()) => "locked",
        Some(_) => "active",
        None => "no_team",
    };
    let assignment = assignment.unwrap_or_default();
    let team = assignment.team.as_deref();
    if !is_wanted(team)
        || !scope.has_owner(team, assignment.customer.as_deref())
            && !scope.has_subject(&live.policy, ScopeKind::Person, name)
    {
        return None;
    }
    let keys = live.entries.keys_named_after(name).into_iter();
    let keys = keys.filter(|key| {
        policy::person_of_key(key).is_some() && scope.has_key_named(&live.policy, key)
    });
    let machines = keys.map(|key| Machine {
        state: gateway_proxy::key_state(live, &key, now),
        key: key.to_string(),
        last_used_at: None,
    });
    let first = live.policy.keys_of_person(name).next();
    let shared = first
        .iter()
        .flat_map(|key| key.scopes())
        .filter(|it| it.kind == ScopeKind::Person);
    let [account, _] = record.accounts();
    Some(PersonView {
        name: name.to_owned(),
        account,
        state: state.to_owned(),
        team: assignment.team,
        customer: assignment.customer,
        access_profile: assignment.access_profile,
        groups: if scope.is_all {
            record.groups
        } else {
            Vec::new()
        },
        machines: machines.collect(),
        standing: shared.flat_map(|it| scope_statuses(it, now)).collect(),
        cost_nano_usd: None,
    })
}

/// Adds spend and last use to each person. Does nothing if the caller may not read usage or the store is
/// down, so that a person can still be found for a lock-out.
async fn add_usage(
    shared: &AdminContext,
    caller: &AdminCaller,
    people: &mut [PersonView],
) -> Option<()> {
    let scope = caller
        .scope(
            &shared.state.live.load().policy,
            AdminResource::Usage,
            AdminOperation::Read,
        )
        .ok()?;
    let keys = people
        .iter()
        .flat_map(|it| &it.machines)
        .map(|it| it.key.clone())
        .collect();
    let mut usage = entities::usage_of(shared, &scope, keys).await.ok()?;
    for person in people {
        for machine in &mut person.machines {
            if let Some(usage) = usage.remove(&machine.key) {
                machine.last_used_at = usage.last_used_at;
                let cost = person.cost_nano_usd.get_or_insert(0);
                *cost = cost.saturating_add(usage.cost_nano_usd);
            }
        }
    }
    Some(())
}

/// Stores the groups of a sign-in if they have changed, and waits until all nodes apply them.
pub(crate) async fn record_sign_in(
    shared: &AdminContext,
    issuer: &str,
    person: &Person,
    peer: IpAddr,
) {
    if gateway_entities::changed_person(&shared.state.live.load().entries, issuer, person).is_none()
    {
        return;
    }
    let (owned_issuer, owned) = (issuer.to_owned(), person.clone());
    let actor = Session::Person {
        issuer: issuer.to_owned(),
        person: person.clone(),
    }
    .actor(shared, peer);
    let writing = shared.change(move |entities| {
        entities
            .applies()
            .map(|it| it.record_person(&owned_issuer, &owned, &actor))
    });
    match tokio::time::timeout(RECORD_TIMEOUT, writing).await {
        Ok(Ok(Some(Ok(revision)))) => {
            shared.wait_applied(revision).await;
        }
        _ => tracing::warn!(target: "tyr::audit", issuer, by = person.name,
            "cannot store the groups of a sign-in, so the person's keys keep their access until the next one"),
    }
}
