//! Lets a request wait for the leases of its strict limits.

use cluster::{LeaseClient, LeaseTicket};
use policy::{LeaseDenial, LeaseDenials, LeaseNeed, Rejection};
use tokio::time::Instant;

use crate::state::services::Services;

/// The waiting of one admission. Drop it right after the reservation, because it keeps leases from
/// other nodes.
pub(crate) struct LeaseWait<'a> {
    client: Option<&'a LeaseClient>,
    denials: LeaseDenials,
    /// What earlier rejections have lacked. The next attempt needs that too.
    needs: Vec<LeaseNeed>,
    ticket: Option<LeaseTicket<'a>>,
    until: Option<Instant>,
}

impl<'a> LeaseWait<'a> {
    pub(crate) fn new(services: &'a Services) -> Self {
        Self {
            client: services.leases.as_ref(),
            denials: LeaseDenials::default(),
            needs: Vec::new(),
            ticket: None,
            until: None,
        }
    }

    pub(crate) fn denials(&self) -> &LeaseDenials {
        &self.denials
    }

    pub(crate) fn reset(&mut self) {
        (self.denials, self.needs, self.ticket, self.until) = Default::default();
    }

    /// Waits for the leases that a rejection lacks, and returns true if the request should try again.
    /// Otherwise the rejection is final, and a later attempt begins afresh.
    pub(crate) async fn wait(&mut self, rejection: &mut Rejection) -> bool {
        self.ticket = None;
        self.denials.apply(rejection);
        let Some((client, mut shortfall)) = self.client.zip(rejection.shortfall.take()) else {
            self.reset();
            return false;
        };
        self.needs.drain(..).for_each(|need| shortfall.add(need));
        let needs: Vec<LeaseNeed> = shortfall.needs().cloned().collect();
        let now = Instant::now();
        let left = *self.until.get_or_insert(now + client.timeout()) - now;
        let granted = match left.is_zero() {
            true => Err(LeaseDenial::UNAVAILABLE),
            // Boxed, so that requests without strict limits do not carry its state.
            false => Box::pin(client.wait(needs.clone(), left)).await,
        };
        match granted {
            Ok(ticket) => (self.ticket, self.needs) = (Some(ticket), needs),
            Err(denial) => self.denials.add(shortfall.missing.counter, denial),
        }
        true
    }
}

/// Calls `reserve` until it succeeds or its rejection is final.
pub(crate) async fn with_leases<T>(
    services: &Services,
    mut reserve: impl FnMut() -> Result<T, Box<Rejection>>,
) -> Result<T, Box<Rejection>> {
    let mut leases = LeaseWait::new(services);
    loop {
        let mut rejection = match reserve() {
            Ok(reserved) => return Ok(reserved),
            Err(rejection) => rejection,
        };
        if !leases.wait(&mut rejection).await {
            return Err(rejection);
        }
    }
}
