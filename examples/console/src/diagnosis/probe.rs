//! Interprets the response to a `GET` through `pods/proxy`.

use std::fmt;

use http::StatusCode;
use serde::Deserialize;

/// Errors of Go's and Rust's HTTP clients that occur only after the connection was accepted.
const AFTER_CONNECT: [&str; 15] = [
    "malformed http",
    "invalid http",
    "eof",
    "operation was canceled",
    "channel closed",
    "connection reset",
    "connection closed",
    "connection error",
    "closed idle connection",
    "readlooppeekfaillocked",
    "unexpected message",
    "corrupt message",
    "fatal alert",
    "tls: ",
    "http response to https client",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scheme {
    Http,
    Https,
}

impl Scheme {
    /// Parses `http` or `https`, in any case.
    pub(super) fn parse(name: &str) -> Option<Self> {
        [Self::Http, Self::Https].into_iter().find(|scheme| scheme.as_str().eq_ignore_ascii_case(name))
    }

    /// Returns the scheme as it is written in a URL.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    pub(super) fn other(self) -> Self {
        match self {
            Self::Http => Self::Https,
            Self::Https => Self::Http,
        }
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Http => "HTTP",
            Self::Https => "HTTPS",
        })
    }
}

/// The result of probing one port of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The pod answered with this HTTP status.
    Answered(u16),
    /// The pod accepted the connection, but speaks another protocol.
    Connected,
    Refused,
    TimedOut,
    /// The probe says nothing about the pod, for example because it is forbidden. The finding quotes the text.
    Failed(String),
}

/// The body of an error response. k8s-openapi's `Status` would also accept a pod's own JSON without a `kind`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ErrorBody {
    kind: String,
    message: String,
}

impl Outcome {
    /// Tells the API server's own errors, which are `Status` objects, from the pod's responses.
    pub(crate) fn of_response(code: u16, body: &[u8]) -> Self {
        // A body that is not JSON is the pod's own.
        let ErrorBody { kind, message } = serde_json::from_slice(body).unwrap_or_default();
        // A pod that is itself an API server refuses with a `Status` too, but names a path instead of a resource.
        let is_extension_server = message.contains("cannot get path");
        let is_error = code >= StatusCode::BAD_REQUEST.as_u16();
        if !is_error || kind != "Status" || is_extension_server {
            return Self::Answered(code);
        }
        if code == StatusCode::FORBIDDEN.as_u16() {
            return Self::Failed("you may not get pods/proxy".into());
        }
        Self::of_proxy_error(message)
    }

    /// Classifies the API server's failure to reach the pod. Its `Status` has the cause only as the text of its HTTP
    /// client's error.
    fn of_proxy_error(message: String) -> Self {
        let cause =
            message.strip_prefix("error trying to reach service: ").unwrap_or_default().to_lowercase();
        if cause.contains("dial unix") || cause.contains("proxy") {
            // The API server's tunnel to the pod network has failed.
            return Self::Failed(message);
        }

        if cause.contains("connection refused") {
            Self::Refused
        } else if cause.contains("timeout") || cause.contains("timed out") {
            Self::TimedOut
        } else if AFTER_CONNECT.iter().any(|phrase| cause.contains(phrase)) && !cause.contains("dial tcp") {
            Self::Connected
        } else {
            Self::Failed(message)
        }
    }
}
