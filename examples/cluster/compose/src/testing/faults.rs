//! API failures that a test injects.

use std::sync::Arc;

use futures::FutureExt;
use http::{Response, StatusCode, header};
use kube_api::Body;
use kube_api::request::{RequestInfo, Verb};
use parking_lot::Mutex;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::clients::Transport;

/// A failure for [`TestCluster::inject`](super::TestCluster::inject). The request does not reach the API server.
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// let twice = kube_cluster::testing::Fault::conflict().on("databases/status").times(2);
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Fault {
    code: StatusCode,
    reason: &'static str,
    message: &'static str,
    verbs: Vec<String>,
    resource: Option<String>,
    times: usize,
}

impl Fault {
    fn new(code: StatusCode, reason: &'static str, message: &'static str) -> Self {
        Self { code, reason, message, verbs: Vec::new(), resource: None, times: 1 }
    }

    /// 409 `Conflict` for an update or a patch.
    pub fn conflict() -> Self {
        let message =
            "the object has been modified; please apply your changes to the latest version and try again";
        Self::new(StatusCode::CONFLICT, "Conflict", message).verbs(["update", "patch"])
    }

    /// 429 `TooManyRequests` with `Retry-After: 1`, for any verb.
    pub fn too_many_requests() -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            "TooManyRequests",
            "Too many requests, please try again later.",
        )
    }

    /// 503 `ServiceUnavailable`, for any verb.
    pub fn unavailable() -> Self {
        let message = "the server is currently unable to handle the request";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
    }

    /// Only for this resource, as RBAC rules name it: `pods`, or `pods/status`. Default: any.
    pub fn on(self, resource: impl Into<String>) -> Self {
        Self { resource: Some(resource.into()), ..self }
    }

    /// Only for these verbs, as RBAC rules name them.
    pub fn verbs(self, verbs: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { verbs: verbs.into_iter().map(Into::into).collect(), ..self }
    }

    /// For so many requests. Default: one.
    pub fn times(self, times: usize) -> Self {
        Self { times, ..self }
    }

    fn hits(&self, request: &RequestInfo) -> bool {
        let is_meant = |wanted: &String| {
            wanted.split_once('/').unwrap_or((wanted, "")) == (&request.resource, &request.subresource)
        };
        self.times > 0
            && (self.verbs.is_empty() || self.verbs.iter().any(|verb| verb == request.verb.as_str()))
            && self.resource.as_ref().is_none_or(is_meant)
    }

    fn response(&self) -> Response<Body> {
        let status = json!({"apiVersion": "v1", "kind": "Status", "status": "Failure",
            "code": self.code.as_u16(), "reason": self.reason, "message": self.message});
        let mut response = Response::new(Body::from(status.to_string()));
        *response.status_mut() = self.code;
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/json"));
        if self.code == StatusCode::TOO_MANY_REQUESTS {
            response.headers_mut().insert(header::RETRY_AFTER, 1.into());
        }
        response
    }
}

#[derive(Debug, Default)]
pub(super) struct Faults {
    waiting: Mutex<Vec<Fault>>,
    /// Ends the watches that are open.
    watches: Mutex<CancellationToken>,
}

impl Faults {
    pub(super) fn add(&self, fault: Fault) {
        self.waiting.lock().push(fault);
    }

    pub(super) fn pending(&self) -> usize {
        self.waiting.lock().iter().fold(0, |sum, fault| sum.saturating_add(fault.times))
    }

    pub(super) fn drop_watches(&self) {
        std::mem::take(&mut *self.watches.lock()).cancel();
    }

    fn take(&self, request: &RequestInfo) -> Option<Response<Body>> {
        let mut waiting = self.waiting.lock();
        let fault = waiting.iter_mut().find(|fault| fault.hits(request))?;
        fault.times -= 1;
        Some(fault.response())
    }

    pub(super) fn before(self: Arc<Self>, next: Transport) -> Transport {
        Arc::new(move |user, request| {
            let Ok(info) = RequestInfo::parse(
                request.method(),
                request.uri().path(),
                request.uri().query().unwrap_or_default(),
            ) else {
                return next(user, request);
            };
            match (self.take(&info), info.verb) {
                (Some(failure), _) => std::future::ready(failure).boxed(),
                (None, Verb::Watch) => {
                    let dropped = self.watches.lock().clone();
                    next(user, request).map(|response| response.map(|body| body.until(dropped))).boxed()
                }
                (None, _) => next(user, request),
            }
        })
    }
}
