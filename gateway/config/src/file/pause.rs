//! Pauses of providers. They exist only in the admin API, so `tyr apply` cannot end one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{MODEL_NAME, TimestampText};

/// Temporarily stops new requests to a provider, or to one of its models.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProviderPause {
    /// The provider, or `provider/model`.
    #[schemars(regex(pattern = MODEL_NAME))]
    pub name: String,
    /// When the pause ends, RFC 3339.
    pub until: TimestampText,
    /// A note for other operators. Clients do not see it.
    #[schemars(length(min = 1, max = 500))]
    pub reason: String,
}

impl ProviderPause {
    /// Converts the pause for the request path. Returns `None` if `until` is not a valid time.
    pub fn resolve(&self) -> Option<policy::Pause> {
        let mut names = self.name.splitn(2, '/').map(Into::into);
        Some(policy::Pause {
            provider: names.next()?,
            model: names.next(),
            until: self.until.at()?,
        })
    }
}
