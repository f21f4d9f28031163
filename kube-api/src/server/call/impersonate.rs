//! The impersonation filter.

use http::HeaderMap;
use kube_api_http::user::User;
use kube_api_schema::error::Result;
use kube_api_schema::gates::BehaviorGate::ConstrainedImpersonation;

use super::{ApiServerState, RequestRecord, RequestTarget};
use crate::policy::audit::Layer;
use crate::policy::auth::{Request, impersonate};

/// Returns the user that the request acts as: the one that `caller` impersonates, or else `caller`.
pub(super) async fn step(
    server: &ApiServerState,
    headers: &mut HeaderMap,
    target: Option<&RequestTarget>,
    caller: User,
    record: &mut RequestRecord,
) -> Result<User> {
    if !headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return Ok(caller);
    }
    let _timer = record.latency.start_timer(Layer::Impersonation);

    // Constrained impersonation allows only particular requests, so it needs to know this one.
    let request = match target {
        Some(target) if server.registry.has_gate(ConstrainedImpersonation) => {
            Some(Request { user: caller.clone(), info: target.info.clone(), fields: target.fields.clone() })
        }
        _ => None,
    };

    let (user, constraint) = Box::pin(impersonate(headers, caller, request, &*server.authorizer)).await?;
    record.trail.record_impersonation(&user, constraint);
    Ok(user)
}
