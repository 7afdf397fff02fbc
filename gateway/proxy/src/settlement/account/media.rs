//! Usage of requests for images, audio and rankings.

use cluster_store::{Basis, EndReason};
use gateway_protocol::meter::Meter;
use policy::{BillingUnit, Usage};

use super::RequestAccount;

impl RequestAccount {
    /// Returns true if the endpoint is billed by other units than tokens of text.
    pub(super) fn is_media(&self) -> bool {
        self.request.profile.endpoint.unit() != BillingUnit::Token
    }

    /// Returns the usage of a media request, and whether it is reported or estimated. Providers do all the
    /// work at once, so a request that the client cancels costs as much as a complete one.
    pub(super) fn media_usage(&self, end: EndReason) -> (Usage, Basis) {
        let meter = self.meter.as_ref();
        let has_output = meter.is_some_and(Meter::output_seen);
        let reported = meter.and_then(Meter::reported);
        // Unlike a prompt, an image or a recording that did not arrive is not billed.
        let is_delivered = has_output || reported.is_some() || end != EndReason::UpstreamError;
        match &self.served {
            Some(served) if self.is_billed() && is_delivered => {
                let profile = &self.request.profile;
                let complete = meter.filter(|_| end == EndReason::Success);
                let bytes = complete.map_or(0, Meter::response_bytes);
                let (usage, basis) = profile.billed_usage(served.model(), reported, bytes);
                // The cost of a cancelled request is an estimate, unless the provider has reported it.
                let is_known = end == EndReason::Success || reported.is_some();
                (
                    usage,
                    if is_known {
                        basis
                    } else {
                        Basis::PartialEstimate
                    },
                )
            }
            _ => (Usage::default(), Basis::None),
        }
    }
}
