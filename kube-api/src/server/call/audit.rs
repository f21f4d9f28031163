//! The audit filter: starts the audit event for a request, even an unauthenticated one.

use kube_api_schema::error::Result;

use super::{ApiServerState, IncomingRequest};

pub(super) async fn step(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Result<()> {
    let Some(auditing) = &server.audit else { return Ok(()) };
    let IncomingRequest { parts, info, user, record, .. } = incoming;
    record.trail =
        auditing.begin(&record.audit_id, parts, info.as_ref().ok(), user.as_ref(), &record.latency).await?;
    if record.trail.needs_response_body() {
        parts.headers.remove(http::header::ACCEPT_ENCODING);
    }
    Ok(())
}
