//! The authorization filter.

use kube_api_schema::error::Result;

use super::{ApiServerState, RequestRecord};
use crate::policy::auth::{Decision, Request};

/// Authorizes the request, and records the decision in its audit event.
pub(super) async fn step(
    server: &ApiServerState,
    request: &Request,
    record: &mut RequestRecord,
) -> Result<()> {
    let decision = server.authorizer.authorize(request).await;
    record.trail.record_authorization(&decision);
    ensure_allowed(request, &decision)
}

impl ApiServerState {
    /// Runs an additional authorization check for a request in progress.
    pub(in crate::server) async fn authorize(&self, request: &Request) -> Result<()> {
        ensure_allowed(request, &self.authorizer.authorize(request).await)
    }
}

fn ensure_allowed(request: &Request, decision: &Decision) -> Result<()> {
    if decision.is_allowed() { Ok(()) } else { Err(request.forbidden_error(decision.reason())) }
}
