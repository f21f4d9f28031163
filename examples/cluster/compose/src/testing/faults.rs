//! The faults that a test can inject into API requests.

use std::time::Duration;

use http::StatusCode;
use kube_api::kinds::{Kind, Kinds};

use super::LoggedRequest;

const VERBS: [&str; 8] = ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection"];

/// An API failure for [`TestCluster::inject`](super::TestCluster::inject). A failed request does not reach
/// the API server, unless the fault applies [after the commit](Self::after_commit).
///
/// ```
/// # use kube_cluster_compose as kube_cluster;
/// use kube_cluster::testing::Fault;
///
/// let twice = Fault::conflict().on("databases/status").times(2);
/// let lost_response = Fault::timeout().on("secrets").named("password").after_commit();
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Fault {
    pub(super) effect: FaultEffect,
    pub(super) is_after_commit: bool,
    pub(super) resource: Option<String>,
    pub(super) times: usize,
    verbs: Vec<String>,
    name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultEffect {
    Status { code: StatusCode, reason: &'static str, message: &'static str },
    Gone,
    Delay(Duration),
}

/// Whether the resource of a valid fault exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResourceStatus {
    /// The cluster serves the resource, or the fault applies to any resource.
    Known,
    /// The cluster does not serve the resource, but a CRD may still add it.
    Unknown,
}

/// The reason why a fault can never match a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidFault {
    #[error("unknown verb {0:?}: use one of {verbs}", verbs = VERBS.join(", "))]
    UnknownVerb(String),
    #[error("after_commit applies only to writes")]
    ReadAfterCommit,
    #[error("unknown subresource {0:?}")]
    UnknownSubresource(String),
    #[error("unknown resource {alias:?}: use {plural:?}")]
    ResourceAlias { alias: String, plural: String },
    #[error("unknown resource {0:?}: use the lower-case plural, without its group")]
    MalformedResource(String),
}

impl Fault {
    fn new(effect: FaultEffect) -> Self {
        Self { effect, is_after_commit: false, resource: None, times: 1, verbs: Vec::new(), name: None }
    }

    fn status(code: StatusCode, reason: &'static str, message: &'static str) -> Self {
        Self::new(FaultEffect::Status { code, reason, message })
    }

    /// Fails an update or patch with 409 `Conflict`.
    pub fn conflict() -> Self {
        let message =
            "the object has been modified; please apply your changes to the latest version and try again";
        Self::status(StatusCode::CONFLICT, "Conflict", message).verbs(["update", "patch"])
    }

    /// Fails a request of any verb with 429 `TooManyRequests` and `Retry-After: 1`.
    pub fn too_many_requests() -> Self {
        let message = "Too many requests, please try again later.";
        Self::status(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests", message)
    }

    /// Fails a request of any verb with 503 `ServiceUnavailable`.
    pub fn unavailable() -> Self {
        let message = "the server is currently unable to handle the request";
        Self::status(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
    }

    /// Fails a request of any verb with 504 `Timeout`.
    pub fn timeout() -> Self {
        let message = "Timeout: request did not complete within the allotted timeout";
        Self::status(StatusCode::GATEWAY_TIMEOUT, "Timeout", message)
    }

    /// Fails a watch with 410 `Expired`, so that its client has to list again. Injecting this fault
    /// [closes the open watches](super::TestCluster::drop_watches), so that it applies to them.
    pub fn gone() -> Self {
        Self::new(FaultEffect::Gone).verbs(["watch"])
    }

    /// Delays a request of any verb, which then proceeds normally.
    pub fn delay(duration: Duration) -> Self {
        Self::new(FaultEffect::Delay(duration))
    }

    /// Applies the fault to the response of a successful write: the write takes effect, but the client gets
    /// the error or waits for the delay. Reads and rejected writes do not trigger the fault.
    pub fn after_commit(self) -> Self {
        Self { is_after_commit: true, ..self }
    }

    /// Restricts the fault to one resource, spelled as in RBAC rules: `pods` or `pods/status`. Default: any
    /// resource.
    pub fn on(self, resource: impl Into<String>) -> Self {
        Self { resource: Some(resource.into()), ..self }
    }

    /// Restricts the fault to one object: `NAME` in any namespace, or `NAMESPACE/NAME`. Default: any object.
    pub fn named(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// Restricts the fault to the given verbs, spelled as in RBAC rules.
    pub fn verbs(self, verbs: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { verbs: verbs.into_iter().map(Into::into).collect(), ..self }
    }

    /// Sets the number of requests to fail. Default: one.
    pub fn times(self, times: usize) -> Self {
        Self { times, ..self }
    }

    pub(super) fn matches(&self, request: &LoggedRequest) -> bool {
        self.times > 0
            && (self.verbs.is_empty() || self.verbs.contains(&request.verb))
            && (!self.is_after_commit || request.is_write())
            && self.resource.as_ref().is_none_or(|resource| *resource == request.resource)
            && self.matches_name(request)
    }

    fn matches_name(&self, request: &LoggedRequest) -> bool {
        let Some(name) = &self.name else { return true };
        match name.split_once('/') {
            Some((namespace, name)) => namespace == request.namespace && name == request.name,
            None => *name == request.name,
        }
    }

    /// Looks up the fault's resource, or returns the reason why the fault can never match.
    pub(super) fn validate(&self, kinds: &Kinds) -> Result<ResourceStatus, InvalidFault> {
        if let Some(verb) = self.verbs.iter().find(|verb| !VERBS.contains(&verb.as_str())) {
            return Err(InvalidFault::UnknownVerb(verb.clone()));
        }

        let has_only_reads = !self.verbs.is_empty()
            && self.verbs.iter().all(|verb| matches!(verb.as_str(), "get" | "list" | "watch"));
        if self.is_after_commit && has_only_reads {
            return Err(InvalidFault::ReadAfterCommit);
        }

        match &self.resource {
            Some(resource) => validate_resource(resource, kinds),
            None => Ok(ResourceStatus::Known),
        }
    }
}

/// Looks up `resource`, and returns an error if it is misspelled.
fn validate_resource(resource: &str, kinds: &Kinds) -> Result<ResourceStatus, InvalidFault> {
    let (plural, subresource) = match resource.split_once('/') {
        Some((plural, subresource)) => (plural, Some(subresource)),
        None => (resource, None),
    };

    // A fault names no group or version, so several kinds may have this plural.
    let served: Vec<_> = kinds.iter().filter(|kind| kind.plural == plural).collect();
    if !served.is_empty() {
        if let Some(subresource) = subresource
            && served.iter().all(|kind| kind.subresource(subresource).is_none())
        {
            return Err(InvalidFault::UnknownSubresource(resource.to_owned()));
        }
        return Ok(ResourceStatus::Known);
    }

    if let Some(kind) = kinds.iter().find(|kind| is_alias(kind, plural)) {
        let alias = plural.to_owned();
        return Err(InvalidFault::ResourceAlias { alias, plural: kind.plural.to_string() });
    }
    if !is_valid_plural(plural) {
        return Err(InvalidFault::MalformedResource(plural.to_owned()));
    }
    Ok(ResourceStatus::Unknown)
}

fn is_valid_plural(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

/// Returns whether kubectl would accept `name` for the kind.
pub(super) fn is_alias(kind: &Kind, name: &str) -> bool {
    let name = name.split('.').next().unwrap_or_default();
    let mut aliases = [&kind.plural, &kind.kind].into_iter().chain(&kind.short_names);
    aliases.any(|alias| alias.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_that_cannot_match_is_invalid() {
        let on = |resource: &str| Fault::conflict().on(resource);
        for (fault, expected) in [
            (on("pods/status"), Ok(ResourceStatus::Known)),
            (on("databases"), Ok(ResourceStatus::Unknown)),
            (on("Pod"), Err("use \"pods\"")),
            (on("deployments.apps"), Err("use \"deployments\"")),
            (on("pods/state"), Err("unknown subresource")),
            (on("*"), Err("lower-case plural")),
            (on("pods").verbs(["put"]), Err("unknown verb \"put\"")),
            (Fault::gone().after_commit(), Err("only to writes")),
        ] {
            match (fault.validate(Kinds::builtin()).map_err(|error| error.to_string()), expected) {
                (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                (result, expected) => assert_eq!(result, expected.map_err(str::to_owned), "{fault:?}"),
            }
        }
    }
}
