//! The audit filter: starts the audit event for a request, even an unauthenticated one.

use kube_api_schema::error::Result;

use super::{ApiServerState, IncomingRequest};

pub(super) async fn step(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Result<()> {
    let Some(auditor) = &server.audit else { return Ok(()) };
    let IncomingRequest { parts, info, user, record, .. } = incoming;

    // A malformed URL is audited too. The flow control filter reports its error afterwards.
    let info = info.as_ref().ok();
    record.trail = auditor.begin(&record.audit_id, parts, info, user.as_ref(), &record.latency).await?;

    // The audit event cannot record a compressed body.
    if record.trail.needs_response_body() {
        parts.headers.remove(http::header::ACCEPT_ENCODING);
    }
    Ok(())
}
