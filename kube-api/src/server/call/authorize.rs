//! The authorization filter.

use kube_api_schema::error::Result;

use super::context::take;
use super::{ApiServerState, IncomingRequest};
use crate::policy::auth::{Decision, Request};

pub(super) async fn step(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Result<()> {
    // The authorizer's request owns its parts. They are moved there and back, which saves copying them.
    let request = Request {
        user: take(&mut incoming.user)?,
        info: take(&mut incoming.info)?,
        fields: std::mem::take(&mut incoming.fields),
    };

    let decision = server.authorizer.authorize(&request).await;
    incoming.record.trail.record_authorization(&decision);
    ensure_allowed(&request, &decision)?;

    incoming.user = Ok(request.user);
    incoming.info = Ok(request.info);
    Ok(())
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
