//! Store leases that implement the TTL of Events.

use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_store::{LeaseRequest, LeaseResponse};
use tokio::time::Instant;

use super::Registry;

/// Events written within this window share one lease.
const LEASE_REUSE_WINDOW: Duration = Duration::from_secs(60);

impl Registry {
    /// Returns the lease for a new Event, granting a new lease when the reuse window has passed.
    pub(super) async fn event_lease(&self) -> Result<i64> {
        let now = Instant::now();
        let current = *self.event_lease.lock();
        if let Some((id, until)) = current
            && now < until
        {
            return Ok(id);
        }
        let ttl = self.config.event_ttl + LEASE_REUSE_WINDOW;
        match self.store.lease(LeaseRequest::Grant { ttl, id: 0 }).await? {
            LeaseResponse::Granted { id, .. } => {
                *self.event_lease.lock() = Some((id, now + LEASE_REUSE_WINDOW));
                Ok(id)
            }
            _ => Err(Error::internal("the store's response does not match the requested operation")),
        }
    }
}
