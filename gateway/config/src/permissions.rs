//! Permissions on the admin API.
//!
//! A permission is a pair of a resource and an operation; [`Permissions`] is a set of them.
//! A token never has more permissions than its creator had: the ceiling that was
//! stored with it limits the permissions of its role at each use.
//!
//! For example, a caller with only `virtual-keys:*` and `admin-tokens:create` creates a token with the
//! role `admin`. The stored ceiling limits the new token to those 6 pairs.

#[cfg(test)]
mod tests;

use std::array::from_fn;
use std::fmt;

use crate::entity_kinds;

/// The lowest built-in role that may change a resource.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeastRole {
    Operator,
    Admin,
}

macro_rules! resources {
    ($($(#[$says:meta])* $kind:ident: $type:ty, $resource:ident $path:literal $least_role:ident {
        $($entity:tt)*
    })*) => {
        /// The object of an admin API call, usually the first path segment after `/api/`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum AdminResource {
            $($(#[$says])* $resource,)*
            /// The running configuration, and the admin API's own description.
            Config,
            /// Usage records.
            Usage,
            /// The state of limits, their reset, and the limits of `governance`.
            Limits,
            /// The audit log.
            Audit,
            /// Taking the node out of service.
            Drain,
            /// Reloading the configuration.
            Reload,
            /// Explaining the decision about a request.
            Explain,
            /// The state of the cluster and its nodes.
            Cluster,
            /// Purging the response cache.
            Cache,
            /// Stored prompts and responses, and their erasure.
            Content,
        }

        impl AdminResource {
            /// Every resource, in the order of the enum.
            pub const ALL: [AdminResource; [$($path,)*].len() + 10] = [
                $(AdminResource::$resource,)*
                AdminResource::Config,
                AdminResource::Usage,
                AdminResource::Limits,
                AdminResource::Audit,
                AdminResource::Drain,
                AdminResource::Reload,
                AdminResource::Explain,
                AdminResource::Cluster,
                AdminResource::Cache,
                AdminResource::Content,
            ];

            /// Returns the resource's name in paths and permissions, such as `virtual-keys`.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(AdminResource::$resource => $path,)*
                    AdminResource::Config => "config",
                    AdminResource::Usage => "usage",
                    AdminResource::Limits => "limits",
                    AdminResource::Audit => "audit",
                    AdminResource::Drain => "drain",
                    AdminResource::Reload => "reload",
                    AdminResource::Explain => "explain",
                    AdminResource::Cluster => "cluster",
                    AdminResource::Cache => "cache",
                    AdminResource::Content => "content",
                }
            }

            /// The built-in role that is needed for changes.
            fn least_role(self) -> LeastRole {
                match self {
                    $(AdminResource::$resource => LeastRole::$least_role,)*
                    AdminResource::Content => LeastRole::Admin,
                    _ => LeastRole::Operator,
                }
            }
        }
    };
}

entity_kinds!(resources,);

/// What a call does to a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AdminOperation {
    /// Read an entity or a state.
    Read,
    /// Create an entity.
    Create,
    /// Change an entity.
    Update,
    /// Delete an entity.
    Delete,
    /// Run an action, such as a reload.
    Run,
}

/// A set of permissions, stored as one byte per resource with one bit per operation. The default is
/// empty.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Permissions([u8; AdminResource::ALL.len()]);

/// Permissions on the keys, usage and prompts of some teams and customers.
#[derive(Clone, Debug)]
pub struct ScopedPermissions {
    pub rights: Permissions,
    pub teams: Vec<String>,
    pub customers: Vec<String>,
}

/// A text that is not a valid permission.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{0}' is not a permission: expected resource:operation such as virtual-keys:read, \
     with * for every resource or operation"
)]
pub struct RightError(String);

impl AdminOperation {
    /// Every operation, in the order of the enum.
    pub const ALL: [AdminOperation; 5] = [
        AdminOperation::Read,
        AdminOperation::Create,
        AdminOperation::Update,
        AdminOperation::Delete,
        AdminOperation::Run,
    ];

    /// Returns the operation's name in permissions, such as `read`.
    pub fn as_str(self) -> &'static str {
        match self {
            AdminOperation::Read => "read",
            AdminOperation::Create => "create",
            AdminOperation::Update => "update",
            AdminOperation::Delete => "delete",
            AdminOperation::Run => "run",
        }
    }
}

impl Permissions {
    pub const NONE: Permissions = Permissions([0; _]);
    /// Every permission, as the role `admin` has.
    pub const ALL: Permissions = Permissions([(1 << AdminOperation::ALL.len()) - 1; _]);

    /// The permissions of a built-in role: `admin`, `operator` or `viewer`.
    pub fn built_in(role: &str) -> Option<Self> {
        match role {
            "admin" => Some(Self::ALL),
            "operator" => Some(Self::operator()),
            "viewer" => Some(Self::viewer()),
            _ => None,
        }
    }

    /// The permissions that can be limited to teams. None of them changes a team or its limits.
    pub fn scopable() -> Self {
        let all = [
            "virtual-keys:*",
            "prompts:*",
            "prompt-deployments:*",
            "usage:read",
            "content:read",
            "limits:read",
            "teams:read",
            "customers:read",
            "explain:run",
        ];
        Self::parse_all(all).unwrap_or_default()
    }

    /// Returns the permissions that a team's `leads` have in that team. Reading stored prompts and responses
    /// is excluded, and needs a role.
    pub fn of_leads() -> Self {
        Self::scopable().difference(Self::one(AdminResource::Content, AdminOperation::Read))
    }

    /// Returns the permissions of `viewer`: `explain:run`, and reading everything except the content
    /// log.
    fn viewer() -> Self {
        Self::parse_all(["*:read", "explain:run"]).unwrap_or_default()
    }

    /// Everything except changes that only admins make: of tokens and roles, which decide who
    /// may do what, and of providers, which decide where credentials are sent.
    fn operator() -> Self {
        pairs()
            .filter(|(resource, _)| resource.least_role() == LeastRole::Operator)
            .fold(Self::viewer(), |rights, (resource, operation)| {
                rights.union(Self::one(resource, operation))
            })
    }

    /// Returns the set with only this permission.
    pub fn one(resource: AdminResource, operation: AdminOperation) -> Self {
        Permissions(from_fn(|at| {
            u8::from(at == resource as usize) << operation as u8
        }))
    }

    /// Parses `virtual-keys:read`, `models:*`, `*:read` or `*:*`.
    pub fn parse(text: &str) -> Result<Self, RightError> {
        let wrong = || RightError(text.chars().take(80).collect());
        let (resource, operation) = text.split_once(':').ok_or_else(wrong)?;
        let is = |pattern: &str, word: &str| pattern == "*" || pattern == word;
        let mut rights = Self::NONE;
        for (one, two) in pairs() {
            if is(resource, one.as_str()) && is(operation, two.as_str()) {
                rights = rights.union(Self::one(one, two));
            }
        }
        // `*:read` excludes the content log, so that reading the configuration does not expose all
        // prompts.
        if text == "*:read" {
            rights = rights.difference(Self::one(AdminResource::Content, AdminOperation::Read));
        }
        match rights {
            Self::NONE => Err(wrong()),
            rights => Ok(rights),
        }
    }

    /// Parses several texts into one set.
    pub fn parse_all<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Self, RightError> {
        texts
            .into_iter()
            .try_fold(Self::NONE, |all, text| Ok(all.union(Self::parse(text)?)))
    }

    /// Returns true if the set allows `operation` on `resource`.
    pub fn contains(self, resource: AdminResource, operation: AdminOperation) -> bool {
        Self::one(resource, operation).is_within(self)
    }

    /// Returns true if `other` has all permissions of this set.
    pub fn is_within(self, other: Self) -> bool {
        self.difference(other) == Self::NONE
    }

    /// Returns the permissions that are in both sets.
    pub fn intersection(self, other: Self) -> Self {
        Permissions(from_fn(|at| self.0[at] & other.0[at]))
    }

    /// Returns the permissions that are in either set.
    pub fn union(self, other: Self) -> Self {
        Permissions(from_fn(|at| self.0[at] | other.0[at]))
    }

    /// Returns the permissions of this set that `other` lacks.
    pub fn difference(self, other: Self) -> Self {
        Permissions(from_fn(|at| self.0[at] & !other.0[at]))
    }

    /// Formats the set for `parse_all`, with `resource:*` for a resource that has every operation.
    pub fn to_short_strings(self) -> Vec<String> {
        if self == Self::ALL {
            return vec!["*:*".to_owned()];
        }
        let of = |resource: AdminResource| {
            let has = |operation: &AdminOperation| self.contains(resource, *operation);
            let operations: Vec<_> = AdminOperation::ALL.into_iter().filter(has).collect();
            if operations.len() == AdminOperation::ALL.len() {
                vec![format!("{}:*", resource.as_str())]
            } else {
                operations
                    .into_iter()
                    .map(|operation| format!("{}:{}", resource.as_str(), operation.as_str()))
                    .collect()
            }
        };
        AdminResource::ALL.into_iter().flat_map(of).collect()
    }

    /// Formats each permission as `resource:operation`, without wildcards.
    pub fn to_strings(self) -> Vec<String> {
        pairs()
            .filter(|(resource, operation)| self.contains(*resource, *operation))
            .map(|(resource, operation)| format!("{}:{}", resource.as_str(), operation.as_str()))
            .collect()
    }
}

/// Every resource with every operation, in the order of resources.
fn pairs() -> impl Iterator<Item = (AdminResource, AdminOperation)> {
    let resources = AdminResource::ALL.into_iter();
    resources.flat_map(|resource| AdminOperation::ALL.map(|operation| (resource, operation)))
}

impl fmt::Debug for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.to_strings()).finish()
    }
}
