//! What a caller asks of `TargetSelector`: which endpoints and credentials of a provider may serve a call.
//!
//! A client's request names a model, which decides about the credentials. A side call, such as an
//! upload or a guardrail's check, may have no model or several, so it lists its credentials itself.

use gateway_config::live::LiveConfig;
use gateway_net::upstream::{RequestTraits, Upstream};
use policy::{Choice, Provider, VirtualKey};

use crate::intake::auth::TYR_KEY_HEADER;
use crate::provider::translate::OutgoingRequest;
use crate::routing::affinity::Conversation;

const BYTES_PER_TOKEN: u64 = 4;

/// The targets that may serve a call.
#[derive(Clone, Copy)]
pub(crate) struct TargetQuery<'a> {
    pub upstream: &'a Upstream,
    pub provider: &'a Provider,
    /// The provider's name of the model, under which its health is kept.
    pub model: Option<&'a str>,
    /// Decides whether the call may probe during a cooldown.
    pub request: RequestTraits,
    pub credentials: AllowedCredentials<'a>,
    /// The id of the only endpoint that may be used, for example because it has a stored object.
    /// It is ignored if the provider no longer has that endpoint.
    pub pinned_endpoint: Option<u64>,
    /// The call carries the client's credential, not one of ours.
    pub has_client_credential: bool,
    /// `None` if the call belongs to no conversation.
    pub conversation: Option<Conversation>,
    /// Calls with the same hash prefer the same target. It takes the place of a conversation.
    pub affinity_hash: Option<u64>,
    /// The call counts against the `capacity` of its endpoint.
    pub needs_slot: bool,
}

/// The credentials that a call may use.
#[derive(Clone, Copy)]
pub(crate) enum AllowedCredentials<'a> {
    /// Those that allow the model with this configured name, by weight, or only the pinned one.
    ForModel {
        name: &'a str,
        pinned: Option<&'a str>,
    },
    /// Places among the provider's credentials, in the order of preference.
    Ranked(&'a [usize]),
}

impl<'a> TargetQuery<'a> {
    /// Returns the query for a client's request at one upstream choice.
    pub(crate) fn for_choice(
        live: &'a LiveConfig,
        outgoing: &'a OutgoingRequest<'a>,
        choice: &'a Choice,
        upstream: &'a Upstream,
        key: &VirtualKey,
    ) -> Self {
        // Some providers count the requested output against a rate limit.
        let output_bytes = outgoing
            .facts
            .reserved_bound()
            .unwrap_or(0)
            .saturating_mul(BYTES_PER_TOKEN);
        let model = live.policy.model(choice.model);
        TargetQuery {
            upstream,
            provider: live.policy.provider(model.provider),
            model: Some(&model.upstream_name),
            request: RequestTraits {
                size: Some(output_bytes.saturating_add(outgoing.body.len() as u64)),
                caller: key
                    .hash
                    .0
                    .first_chunk()
                    .map(|bytes| u32::from_le_bytes(*bytes).into()),
            },
            credentials: AllowedCredentials::ForModel {
                name: &model.name,
                pinned: choice.credential.as_deref(),
            },
            pinned_endpoint: outgoing.held_at,
            has_client_credential: upstream.config.pass_client_credential
                && outgoing.client_headers.contains_key(TYR_KEY_HEADER),
            conversation: outgoing
                .conversation
                .filter(|_| upstream.config.session_header.is_some()),
            affinity_hash: None,
            needs_slot: true,
        }
    }

    /// Returns an allowed credential with the lowest `rank`. `health` is as for `policy::credential`: a
    /// credential with 0 is left out.
    pub(crate) fn credential(
        &self,
        rank: impl Fn(usize) -> u8,
        health: &[u16],
        seed: u64,
    ) -> Option<usize> {
        match self.credentials {
            AllowedCredentials::ForModel { name, pinned } => {
                policy::credential(self.provider, name, pinned, rank, health, seed)
            }
            AllowedCredentials::Ranked(places) => places
                .iter()
                .copied()
                .filter(|place| health.get(*place) != Some(&0))
                .min_by_key(|place| rank(*place)),
        }
    }
}
