//! The log of the requests of the code under test.

use std::fmt;

use jiff::Timestamp;
use kube_api::request::RequestInfo;
use serde_json::Value;

use super::bounded_log::BoundedLog;

/// An API request of the code under test; see [`TestCluster::requests`](super::TestCluster::requests).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoggedRequest {
    /// The time on the cluster's clock at which the request arrived.
    pub time: Timestamp,
    /// The name of the user who sent the request.
    pub user: String,
    /// The verb, spelled as in RBAC rules.
    pub verb: String,
    /// The API group; empty for the core group.
    pub group: String,
    /// The resource, spelled as in RBAC rules: `pods` or `pods/status`. For other requests, the URL path.
    pub resource: String,
    /// The namespace; empty for a cluster-scoped resource or for all namespaces.
    pub namespace: String,
    /// The object's name, also in a `create`; empty for a collection or with `generateName`.
    pub name: String,
    /// The request body, or `null` if it is not JSON.
    pub body: Value,
    /// The HTTP status code that the client received, or 0 if it stopped waiting. The request may still have
    /// taken effect.
    pub code: u16,
    /// Whether a [`Fault`](super::Fault) affected the request.
    pub is_faulted: bool,
}

impl LoggedRequest {
    /// Describes a request that has no response yet.
    pub(super) fn new(time: Timestamp, user: &str, info: &RequestInfo, body: &[u8]) -> Self {
        let body = serde_json::from_slice::<Value>(body).unwrap_or_default();

        // A `create` names its object only in the body.
        let name = match info.name.as_str() {
            "" => body["metadata"]["name"].as_str().unwrap_or_default(),
            name => name,
        };

        let resource = if !info.is_resource {
            info.path.clone()
        } else if info.subresource.is_empty() {
            info.resource.clone()
        } else {
            format!("{}/{}", info.resource, info.subresource)
        };

        Self {
            time,
            user: user.to_owned(),
            verb: info.verb.as_str().to_owned(),
            group: info.group.clone(),
            resource,
            namespace: info.object_namespace().to_owned(),
            name: name.to_owned(),
            body,
            code: 0,
            is_faulted: false,
        }
    }

    /// Returns whether the verb is `create`, `update`, `patch`, `delete` or `deletecollection`.
    pub fn is_write(&self) -> bool {
        matches!(self.verb.as_str(), "create" | "update" | "patch" | "delete" | "deletecollection")
    }
}

impl fmt::Display for LoggedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, verb, resource, namespace, name, code, .. } = self;
        let slash = if namespace.is_empty() || name.is_empty() { "" } else { "/" };
        let target = format!("{resource} {namespace}{slash}{name}");
        write!(f, "{time:.3} {verb} {}: {code}", target.trim_end())?;
        f.write_str(if self.is_faulted { " (fault)" } else { "" })
    }
}

/// Logs a request when dropped, so that a request is also logged if its client stops waiting.
pub(super) struct PendingRequest<'a> {
    pub(super) request: LoggedRequest,
    pub(super) log: &'a BoundedLog<LoggedRequest>,
}

impl Drop for PendingRequest<'_> {
    fn drop(&mut self) {
        self.log.push(self.request.clone());
    }
}
