//! The impersonation filter.

use kube_api_schema::error::Result;
use kube_api_schema::gates::BehaviorGate::ConstrainedImpersonation;

use super::context::take;
use super::{ApiServerState, IncomingRequest};
use crate::policy::audit::Layer;
use crate::policy::auth::{Request, impersonate};

pub(super) async fn step(server: &ApiServerState, incoming: &mut IncomingRequest<'_>) -> Result<()> {
    let headers = &mut incoming.parts.headers;
    if !headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return Ok(());
    }
    let _timer = incoming.record.latency.start_timer(Layer::Impersonation);
    let caller = take(&mut incoming.user)?;

    // Constrained impersonation allows only particular requests, so it needs to know this one.
    let request = match &incoming.info {
        Ok(info) if server.registry.has_gate(ConstrainedImpersonation) => {
            Some(Request { user: caller.clone(), info: info.clone(), fields: incoming.fields.clone() })
        }
        _ => None,
    };

    let (user, constraint) = Box::pin(impersonate(headers, caller, request, &*server.authorizer)).await?;
    incoming.record.trail.record_impersonation(&user, constraint);
    incoming.user = Ok(user);
    Ok(())
}
