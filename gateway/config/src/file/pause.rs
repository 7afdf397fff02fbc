//! Pauses of providers. Only the admin API has them, so no apply can end one.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{MODEL_NAME, TimestampText};

/// Keeps new requests from a provider, or from one of its models, for a time.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProviderPause {
    /// The provider, or `provider/model`.
    #[schemars(regex(pattern = MODEL_NAME))]
    pub name: String,
    /// When it ends, RFC 3339.
    pub until: TimestampText,
    /// Why, for other operators. Clients do not see it.
    #[schemars(length(min = 1, max = 500))]
    pub reason: String,
}

impl ProviderPause {
    /// Returns `None` if its end is no valid time.
    pub fn resolve(&self) -> Option<policy::Pause> {
        let mut names = self.name.splitn(2, '/').map(Into::into);
        Some(policy::Pause {
            provider: names.next()?,
            model: names.next(),
            until: self.until.at()?,
        })
    }
}
