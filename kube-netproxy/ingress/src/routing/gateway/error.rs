//! The reasons why a route's rule cannot be compiled.

use http::header::{InvalidHeaderName, InvalidHeaderValue};
use http::method::InvalidMethod;
use kube_api_values::duration::DurationError;
use kube_api_values::regexp;

/// An unsupported or invalid rule. The route's status shows the message, without its source.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RuleError {
    #[error("{0} is not supported")]
    UnsupportedField(&'static str),

    #[error("annotation {0} is not supported")]
    UnsupportedAnnotation(String),

    #[error("filter {0} is not supported here")]
    UnsupportedFilter(String),

    #[error("unsupported path match type {0}")]
    UnsupportedPathMatch(String),

    /// The match type of a header or query parameter is unknown.
    #[error("{name:?} has unsupported match type {kind}")]
    UnsupportedValueMatch { name: String, kind: String },

    #[error("invalid HTTP method")]
    InvalidMethod(#[source] InvalidMethod),

    #[error("invalid header name {name:?}")]
    InvalidHeaderName { name: String, source: InvalidHeaderName },

    #[error("invalid value for header {name:?}")]
    InvalidHeaderValue { name: String, source: InvalidHeaderValue },

    #[error("invalid CORS list {items:?}")]
    InvalidCorsList { items: Vec<String>, source: InvalidHeaderValue },

    #[error("{0} is not a redirect status code")]
    InvalidRedirectStatus(u16),

    #[error("invalid duration {text:?}")]
    InvalidDuration { text: String, source: DurationError },

    #[error("invalid or unsupported regular expression: {0}")]
    InvalidRegex(regexp::Error),

    #[error("invalid or unsupported regular expression: it is too large")]
    RegexTooLarge,
}
