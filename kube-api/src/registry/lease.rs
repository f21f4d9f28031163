//! Store leases that implement the TTL of Events.

use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_store::{LeaseRequest, LeaseResponse};
use tokio::time::Instant;

use super::Registry;

/// Events written within this window share one lease.
const LEASE_REUSE_WINDOW: Duration = Duration::from_secs(60);

/// The store lease that new Events are currently attached to.
#[derive(Debug, Clone, Copy)]
pub(super) struct EventLease {
    id: i64,
    reusable_until: Instant,
}

impl Registry {
    /// Returns the lease ID for a new Event, granting a new lease when the reuse window has passed.
    pub(super) async fn event_lease(&self) -> Result<i64> {
        let now = Instant::now();
        let current = *self.event_lease.lock();
        if let Some(lease) = current
            && now < lease.reusable_until
        {
            return Ok(lease.id);
        }

        // The last Event of the window must still get its full TTL.
        let ttl = self.config.event_ttl + LEASE_REUSE_WINDOW;
        let response = self.store.lease(LeaseRequest::Grant { ttl, id: 0 }).await?;
        let LeaseResponse::Granted { id, .. } = response else {
            return Err(Error::internal("the store's response does not match the requested operation"));
        };

        *self.event_lease.lock() = Some(EventLease { id, reusable_until: now + LEASE_REUSE_WINDOW });
        Ok(id)
    }
}
