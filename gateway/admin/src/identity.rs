//! `GET /api/me`.

use axum::extract::State;
use axum::{Extension, Json};
use gateway_config::permissions::{AdminOperation, AdminResource};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::AdminContext;
use crate::auth::AdminCaller;

/// Who is calling, and what they may do.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Identity {
    /// The name of the token, or `issuer/person`.
    pub(crate) name: String,
    /// The permissions that apply everywhere, such as `virtual-keys:read`.
    permissions: Vec<String>,
    /// The permissions that apply only to some teams, customers or keys.
    scoped_permissions: Vec<String>,
    /// True if a role of the caller is limited to teams or customers.
    has_scoped_role: bool,
    /// The person's keys from `tyr login`; null for a token.
    pub(crate) own_keys: Option<Vec<String>>,
}

impl Identity {
    pub(crate) fn is_only_key_holder(&self) -> bool {
        self.own_keys.is_some() && self.permissions.is_empty() && !self.has_scoped_role
    }

    pub(crate) fn may_everywhere(&self, permission: &str) -> bool {
        self.permissions.iter().any(|it| it == permission)
    }

    pub(crate) fn may(&self, permission: &str) -> bool {
        self.may_everywhere(permission) || self.scoped_permissions.iter().any(|it| it == permission)
    }
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(caller): Extension<AdminCaller>,
) -> Json<Identity> {
    let live = shared.state.live.load();
    let all = AdminResource::ALL
        .into_iter()
        .flat_map(|resource| AdminOperation::ALL.map(|it| (resource, it)));
    let scoped = all.filter(|(resource, operation)| {
        caller
            .scope(&live.policy, *resource, *operation)
            .is_ok_and(|it| !it.is_all)
    });
    Json(Identity {
        name: caller.name.to_string(),
        permissions: caller.rights.to_strings(),
        scoped_permissions: scoped
            .map(|(resource, operation)| format!("{}:{}", resource.as_str(), operation.as_str()))
            .collect(),
        has_scoped_role: !caller.scoped.is_empty(),
        own_keys: caller.own_keys,
    })
}
