//! Fault injection for API requests in tests.

use std::sync::Arc;

use futures::FutureExt;
use http::{Response, StatusCode, header};
use kube_api::Body;
use kube_api::request::{RequestInfo, Verb};
use parking_lot::Mutex;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::clients::InProcessTransport;

/// An API failure for [`TestCluster::inject`](super::TestCluster::inject). A failed request does not reach
/// the API server.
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

    /// Fails an update or patch with 409 `Conflict`.
    pub fn conflict() -> Self {
        let message =
            "the object has been modified; please apply your changes to the latest version and try again";
        Self::new(StatusCode::CONFLICT, "Conflict", message).verbs(["update", "patch"])
    }

    /// Fails a request of any verb with 429 `TooManyRequests` and `Retry-After: 1`.
    pub fn too_many_requests() -> Self {
        Self::new(
            StatusCode::TOO_MANY_REQUESTS,
            "TooManyRequests",
            "Too many requests, please try again later.",
        )
    }

    /// Fails a request of any verb with 503 `ServiceUnavailable`.
    pub fn unavailable() -> Self {
        let message = "the server is currently unable to handle the request";
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
    }

    /// Restricts the fault to one resource, spelled as in RBAC rules: `pods` or `pods/status`. Default: any
    /// resource.
    pub fn on(self, resource: impl Into<String>) -> Self {
        Self { resource: Some(resource.into()), ..self }
    }

    /// Restricts the fault to the given verbs, spelled as in RBAC rules.
    pub fn verbs(self, verbs: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { verbs: verbs.into_iter().map(Into::into).collect(), ..self }
    }

    /// Sets the number of requests to fail. Default: one.
    pub fn times(self, times: usize) -> Self {
        Self { times, ..self }
    }

    fn matches(&self, request: &RequestInfo) -> bool {
        let is_same_resource = |resource: &String| {
            resource.split_once('/').unwrap_or((resource, "")) == (&request.resource, &request.subresource)
        };
        self.times > 0
            && (self.verbs.is_empty() || self.verbs.iter().any(|verb| verb == request.verb.as_str()))
            && self.resource.as_ref().is_none_or(is_same_resource)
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
pub(super) struct FaultInjector {
    queue: Mutex<Vec<Fault>>,
    /// Cancelling this token closes the open watches.
    watches: Mutex<CancellationToken>,
}

impl FaultInjector {
    pub(super) fn add(&self, fault: Fault) {
        self.queue.lock().push(fault);
    }

    pub(super) fn pending(&self) -> usize {
        self.queue.lock().iter().fold(0, |sum, fault| sum.saturating_add(fault.times))
    }

    pub(super) fn drop_watches(&self) {
        std::mem::take(&mut *self.watches.lock()).cancel();
    }

    fn take_failure(&self, request: &RequestInfo) -> Option<Response<Body>> {
        let mut queue = self.queue.lock();
        let fault = queue.iter_mut().find(|fault| fault.matches(request))?;
        fault.times -= 1;
        Some(fault.response())
    }

    pub(super) fn wrap_transport(self: Arc<Self>, next: InProcessTransport) -> InProcessTransport {
        Arc::new(move |user, request| {
            let Ok(info) = RequestInfo::parse(
                request.method(),
                request.uri().path(),
                request.uri().query().unwrap_or_default(),
            ) else {
                return next(user, request);
            };
            match (self.take_failure(&info), info.verb) {
                (Some(failure), _) => std::future::ready(failure).boxed(),
                (None, Verb::Watch) => {
                    let dropped = self.watches.lock().clone();
                    next(user, request)
                        .map(|response| response.map(|body| body.until_cancelled(dropped)))
                        .boxed()
                }
                (None, _) => next(user, request),
            }
        })
    }
}
