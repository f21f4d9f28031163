//! Errors from the metrics APIs, worded like those of client-go.

use kube::Error;
use kube::core::Status;
use kube_shared_base::error_chain;

/// The reason that kube-rs sets when an error response is not a `Status`, as from a server or proxy
/// that does not know the path.
const UNPARSED_REASON: &str = "Failed to parse error data";
/// The API server's message for a path that it does not serve.
const NOT_FOUND: &str = "the server could not find the requested resource";

/// An error from a request to a metrics API.
#[derive(Debug, thiserror::Error)]
pub(super) enum MetricsFetchError {
    /// The API group version is not served.
    #[error("{} (get {})", NOT_FOUND, .resource)]
    NotServed { resource: String },
    /// The aggregated API server for the group is unavailable.
    #[error("the server is currently unable to handle the request (get {resource})")]
    Unavailable { resource: String },
    /// The server answered with an error of its own.
    #[error("{}", .0.message)]
    Rejected(#[source] Box<Status>),
    /// There was no response, or it could not be decoded.
    #[error("{}", error_chain(.0))]
    Client(#[source] Box<Error>),
    /// The list request could not be built.
    #[error(transparent)]
    InvalidList(#[from] kube::core::request::Error),
    /// The path or the query is not a valid URI.
    #[error(transparent)]
    InvalidUri(#[from] http::Error),
}

impl MetricsFetchError {
    /// Classifies the error of a request for `resource`, such as `pods.metrics.k8s.io`.
    pub(super) fn from_kube_error(error: Error, resource: &str) -> Self {
        let status = match error {
            Error::Api(status) => status,
            other => return Self::Client(Box::new(other)),
        };

        // An adapter also answers 404 for a metric that it does not have, but with a message of its own.
        let lacks_status = status.reason == UNPARSED_REASON || status.message.is_empty();
        match status.code {
            404 if lacks_status || status.message == NOT_FOUND => {
                Self::NotServed { resource: resource.to_owned() }
            }
            503 if lacks_status => Self::Unavailable { resource: resource.to_owned() },
            _ => Self::Rejected(status),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_api_errors_match_upstream_messages() {
        let describe = |code, message: &str, reason: &str| {
            let status = Status::failure(message, reason).with_code(code);
            MetricsFetchError::from_kube_error(Error::Api(status.boxed()), "pods.metrics.k8s.io").to_string()
        };
        let missing = "the server could not find the requested resource (get pods.metrics.k8s.io)";
        assert_eq!(describe(404, "404 page not found", UNPARSED_REASON), missing);
        assert_eq!(describe(404, NOT_FOUND, "NotFound"), missing);
        let unavailable = "the server is currently unable to handle the request (get pods.metrics.k8s.io)";
        assert_eq!(describe(503, "service unavailable", UNPARSED_REASON), unavailable);
        let adapter_message = "the server could not find the metric hits for pods";
        assert_eq!(describe(404, adapter_message, "NotFound"), adapter_message);
        assert_eq!(describe(403, "pods is forbidden", "Forbidden"), "pods is forbidden");
    }
}
