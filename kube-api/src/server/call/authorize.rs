//! The authorization filter.

use kube_api_schema::error::Result;

use super::context::take;
use super::{ApiServerState, IncomingRequest};
use crate::policy::auth::{Attributes, AuthorizationRequest, AuthorizationResult};

pub(super) async fn step(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Result<()> {
    let attributes = Attributes { user: take(&mut incoming.user)?, info: take(&mut incoming.info)? };
    let request = AuthorizationRequest {
        fields: std::mem::take(&mut incoming.fields),
        ..AuthorizationRequest::new(attributes)
    };

    let verdict = server.authorizer.judge(&request).await;
    incoming.record.trail.record_authorization(&verdict);
    ensure_allowed(&request, &verdict)?;

    incoming.user = Ok(request.attributes.user);
    incoming.info = Ok(request.attributes.info);
    Ok(())
}

impl ApiServerState {
    /// Runs an additional authorization check for a request in progress.
    pub(in crate::server) async fn authorize(&self, request: &AuthorizationRequest) -> Result<()> {
        ensure_allowed(request, &self.authorizer.judge(request).await)
    }
}

fn ensure_allowed(request: &AuthorizationRequest, verdict: &AuthorizationResult) -> Result<()> {
    if verdict.is_allowed() { Ok(()) } else { Err(request.attributes.forbidden_error(verdict.reason())) }
}
