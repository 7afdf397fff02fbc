//! The fields that the usage records of all kinds of requests share.

use cluster::{Basis, EndReason, UsageRecord};
use gateway_config::live::LiveConfig;
use gateway_protocol::Endpoint;
use policy::{NanoUsd, Timestamp, Usage};

use crate::auth::CallerIdentity;
use crate::origin::Origin;

/// Returns the record of a successful request without a model, a provider or usage.
pub(crate) fn empty_record(
    live: &LiveConfig,
    origin: &Origin,
    caller: &CallerIdentity,
    endpoint: Endpoint,
    started_at: Timestamp,
) -> UsageRecord {
    let key = &caller.key;
    let customer = live.policy.customer_of(key);
    UsageRecord {
        request_id: origin.record_id.clone(),
        key: key.name.to_string(),
        team: key.team.as_deref().map(str::to_owned),
        customer: customer.map(|customer| customer.to_string()),
        user: caller.user.as_deref().map(str::to_owned),
        rule: None,
        model_requested: String::new(),
        model_served: None,
        provider: None,
        credential: None,
        endpoint: endpoint.as_str().to_owned(),
        stream: false,
        usage: Usage::default(),
        cost: NanoUsd::ZERO,
        basis: Basis::None,
        status: 200,
        started_at,
        first_byte_ms: None,
        duration_ms: 0,
        attempts: 1,
        end: EndReason::Success,
        upstream_request_id: None,
        tags: caller.tags.clone(),
        details: None,
        objects: Vec::new(),
        charges: Vec::new(),
    }
}
