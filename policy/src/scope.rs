//! What a limit belongs to, and what it counts.

use crate::AllowList;
use std::fmt;
use std::sync::Arc;

use crate::limit::Limit;
use crate::tools::ToolList;

/// The kind of entity that a limit belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ScopeKind {
    Provider,
    /// A model: of one provider (`provider/name`), or by its bare name across
    /// providers.
    Model,
    VirtualKey,
    /// One provider as used by one virtual key.
    VirtualKeyProvider,
    Team,
    Customer,
    User,
    /// The whole gateway.
    Global,
    McpServer,
    /// A person with all their keys from `tyr login`, either overall or at one provider (`person/provider`).
    Person,
}

/// What a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Unit {
    /// Requests per window.
    Requests,
    /// Tokens per window.
    Tokens,
    /// Requests in flight.
    Concurrent,
    /// Nano-dollars per window.
    Usd,
}

/// An entity and its limits.
#[derive(Debug)]
pub struct Scope {
    /// The kind of entity that owns the limits.
    pub kind: ScopeKind,
    /// The name of the entity that owns the limits.
    pub entity: Arc<str>,
    /// The entity's limits, in the order they are checked.
    pub limits: Vec<Limit>,
}

/// A group of keys with limits of its own.
#[derive(Clone, Debug)]
pub struct Team {
    /// The name in the configuration.
    pub name: Arc<str>,
    /// The customer whose limits also apply to the team's keys.
    pub customer: Option<Arc<str>>,
    /// The team's share of fair limits, relative to other teams. At least 1.
    pub weight: u32,
    /// The limits, or `None` if there are none.
    pub scope: Option<Arc<Scope>>,
    /// If set, the team's keys may use only the tools in this list.
    pub tools: Option<ToolList>,
    /// The team's keys may use only these models, whatever their own grants allow.
    pub models: ModelRestriction,
}

/// A customer, to whom teams and keys belong.
#[derive(Clone, Debug)]
pub struct Customer {
    /// The name in the configuration.
    pub name: Arc<str>,
    /// The limits, or `None` if there are none.
    pub scope: Option<Arc<Scope>>,
    /// If set, the customer's keys may use only the tools in this list.
    pub tools: Option<ToolList>,
    /// The customer's keys may use only these models, whatever their own grants allow.
    pub models: ModelRestriction,
}

impl ScopeKind {
    const ALL: [Self; 10] = [
        Self::Provider,
        Self::Model,
        Self::VirtualKey,
        Self::VirtualKeyProvider,
        Self::Team,
        Self::Customer,
        Self::User,
        Self::Global,
        Self::McpServer,
        Self::Person,
    ];

    /// The word used in counter names, headers and the admin API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Provider => "provider",
            Self::Model => "model",
            Self::VirtualKey => "virtual_key",
            Self::VirtualKeyProvider => "virtual_key_provider",
            Self::Team => "team",
            Self::Customer => "customer",
            Self::User => "user",
            Self::Global => "global",
            Self::McpServer => "mcp_server",
            Self::Person => "person",
        }
    }

    /// Parses the word that `as_str` returns.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == text)
    }

    /// The words used in messages to people.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Self::VirtualKey => "virtual key",
            Self::VirtualKeyProvider => "virtual key and provider",
            Self::McpServer => "MCP server",
            other => other.as_str(),
        }
    }
}

impl fmt::Display for ScopeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Scope {
    /// Returns a copy of these limits for another entity of the same kind.
    pub(crate) fn moved_to(&self, entity: Arc<str>) -> Arc<Self> {
        let limits = self.limits.iter().map(|limit| limit.moved_to(&entity));
        Arc::new(Self {
            kind: self.kind,
            limits: limits.collect(),
            entity,
        })
    }
}

impl Unit {
    const ALL: [Self; 4] = [Self::Requests, Self::Tokens, Self::Concurrent, Self::Usd];

    /// The word used in counter names, headers and the admin API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Tokens => "tokens",
            Self::Concurrent => "concurrent",
            Self::Usd => "usd",
        }
    }

    /// Returns true for tokens and money, whose amounts are known only when a request has ended.
    pub(crate) fn is_estimated(self) -> bool {
        matches!(self, Self::Tokens | Self::Usd)
    }

    /// Parses the word that `as_str` returns.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|unit| unit.as_str() == text)
    }
}

impl fmt::Display for Unit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The allowed models by provider. The default allows all.
#[derive(Clone, Debug, Default)]
pub struct ModelRestriction(pub Option<Vec<(Arc<str>, AllowList)>>);

impl ModelRestriction {
    /// Returns true if the provider is allowed, and its list of models passes `test`.
    pub fn allows(&self, provider: &str, test: impl Fn(&AllowList) -> bool) -> bool {
        self.0.as_ref().is_none_or(|all| {
            all.iter()
                .any(|(name, models)| **name == *provider && test(models))
        })
    }
}
