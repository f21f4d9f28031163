//! The audit filter: starts the audit event for a request, even an unauthenticated one.

use http::request::Parts;
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Result};

use super::{ApiServerState, RequestRecord, RequestTarget};

/// Starts the request's audit event. `target` is `None` for a malformed URL, which is audited too.
pub(super) async fn step(
    server: &ApiServerState,
    parts: &mut Parts,
    target: Option<&RequestTarget>,
    caller: Result<&User, &Error>,
    record: &mut RequestRecord,
) -> Result<()> {
    let Some(auditor) = &server.audit else { return Ok(()) };

    let info = target.map(|target| &target.info);
    record.trail = auditor.begin(&record.audit_id, parts, info, caller, &record.latency).await?;

    // The audit event cannot record a compressed body.
    if record.trail.needs_response_body() {
        parts.headers.remove(http::header::ACCEPT_ENCODING);
    }
    Ok(())
}
