//! The audit log learns of a request, also of one whose sender is unknown.

use kube_api_schema::error::Result;

use super::{Arrival, Inner};

pub(super) async fn step(server: &Inner, arrival: &mut Arrival<'_>) -> Result<()> {
    let Some(auditing) = &server.audit else { return Ok(()) };
    let Arrival { parts, info, user, record, .. } = arrival;
    record.trail = auditing.begin(&record.audit_id, parts, info.as_ref().ok(), user.as_ref()).await?;
    if record.trail.wants_answer() {
        parts.headers.remove(http::header::ACCEPT_ENCODING);
    }
    Ok(())
}
