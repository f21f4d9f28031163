//! Errors from the metrics APIs, worded like those of client-go.

use kube::Error;

/// The reason that kube-rs sets when an error response is not a `Status`, as from a server or proxy
/// that does not know the path.
const UNPARSED_REASON: &str = "Failed to parse error data";
const NOT_FOUND: &str = "the server could not find the requested resource";

/// An error from fetching metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum MetricsFetchError {
    /// The API group version is not served.
    NotServed,
    /// The aggregated API server for the group is unavailable.
    Unavailable,
    /// Any other error, with its message.
    Other(String),
}

impl MetricsFetchError {
    pub(super) fn from_kube_error(error: Error) -> Self {
        let status = match error {
            Error::Api(status) => status,
            other => return Self::Other(kube_shared_base::error_chain(&other)),
        };
        let lacks_status = status.reason == UNPARSED_REASON || status.message.is_empty();
        match status.code {
            404 if lacks_status || status.message == NOT_FOUND => Self::NotServed,
            503 if lacks_status => Self::Unavailable,
            _ => Self::Other(status.message),
        }
    }

    pub(super) fn into_message(self, resource: &str) -> String {
        match self {
            Self::NotServed => format!("{NOT_FOUND} (get {resource})"),
            Self::Unavailable => {
                format!("the server is currently unable to handle the request (get {resource})")
            }
            Self::Other(describe) => describe,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::core::Status;

    #[test]
    fn metrics_api_errors_match_upstream_messages() {
        let describe = |code, message: &str, reason: &str| {
            let status = Status::failure(message, reason).with_code(code);
            MetricsFetchError::from_kube_error(Error::Api(status.boxed())).into_message("pods.metrics.k8s.io")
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
