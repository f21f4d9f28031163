//! Matches requests against Gateway route rules.

use std::cmp::Reverse;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, Method};
use k8s_openapi::jiff::Timestamp;

use super::action::RuleAction;
use super::error::RuleError;
use super::filter::parse_header_name;
use super::grpc::GRPC_METHOD_MATCH;
use super::pattern::{CompileRegexFn, REGULAR_EXPRESSION, Regex};
use crate::annotations::acme;
use crate::protocol::path::form_decoded;
use crate::resources::gateway_api::{HttpMatch, NameValueMatch};

/// One match of a route rule, with the rule's action.
#[derive(Debug, Clone)]
pub(crate) struct RouteRule {
    /// The namespace of the route. It is empty if the rule stands in for a listener.
    pub(crate) namespace: String,
    path: PathMatch,
    method: Option<Method>,
    headers: Vec<(HeaderName, ValueMatch)>,
    query: Vec<(String, ValueMatch)>,
    pub(super) action: Arc<RuleAction>,
}

/// An exact or regex match on a header or query parameter value.
#[derive(Debug, Clone)]
enum ValueMatch {
    Exact(String),
    Regex(Regex),
}

#[derive(Debug, Clone)]
enum PathMatch {
    Exact(String),
    /// Matches a prefix by whole path segments. Stored without a trailing slash.
    Prefix(String),
    /// Matches a method name in any gRPC service.
    Method(String),
    Regex(Regex),
}

/// The parts of a request that route rules match on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestAttributes<'a> {
    /// The requested host, in lower case and without a port.
    pub(crate) host: &'a str,
    /// The TLS server name (SNI) of the connection, in the same form.
    pub(crate) server_name: Option<&'a str>,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
    pub(crate) method: &'a Method,
    pub(crate) headers: &'a HeaderMap,
}

/// The sort key for the rules of one host. The rule with the highest precedence sorts first.
///
/// The fields are compared in order: the most specific match wins, then the oldest route, then the first by name.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RulePrecedence {
    specificity: Reverse<Specificity>,
    created: Option<Timestamp>,
    route: String,
}

/// How specific a match is. The fields are compared in order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Specificity {
    path_rank: PathRank,
    path_length: usize,
    has_method: bool,
    header_count: usize,
    query_count: usize,
}

/// The types of path matches, from the lowest precedence to the highest.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PathRank {
    Prefix,
    Method,
    Regex,
    Exact,
    /// The rank of [`RulePrecedence::HIGHEST`], which no match has.
    Highest,
}

impl RulePrecedence {
    /// A precedence above that of every match.
    pub(super) const HIGHEST: Self = Self {
        specificity: Reverse(Specificity {
            path_rank: PathRank::Highest,
            path_length: 0,
            has_method: false,
            header_count: 0,
            query_count: 0,
        }),
        created: None,
        route: String::new(),
    };
}

impl RouteRule {
    /// Compiles one match of a rule, for a route in `namespace`.
    pub(super) fn new(
        namespace: &str,
        spec: &HttpMatch,
        action: &Arc<RuleAction>,
        compile: CompileRegexFn<'_>,
    ) -> Result<Self, RuleError> {
        let mut headers: Vec<(HeaderName, ValueMatch)> = Vec::new();
        for header in &spec.headers {
            let name = parse_header_name(&header.name)?;
            let value = ValueMatch::new(header, compile)?;

            // If several header matches have the same name, only the first applies.
            if !headers.iter().any(|(earlier, _)| *earlier == name) {
                headers.push((name, value));
            }
        }

        let path = PathMatch::new(spec.path.as_ref(), compile)?;
        let method =
            spec.method.as_deref().map(str::parse::<Method>).transpose().map_err(RuleError::InvalidMethod)?;

        let mut query = Vec::new();
        for parameter in &spec.query_params {
            query.push((parameter.name.clone(), ValueMatch::new(parameter, compile)?));
        }

        Ok(Self { namespace: namespace.to_owned(), path, method, headers, query, action: action.clone() })
    }

    /// Creates a rule that matches every request and fails it.
    pub(super) fn fail_closed() -> Self {
        Self::catch_all(RuleAction::fail_closed())
    }

    /// Creates a rule that tells the client to retry on another connection.
    pub(super) fn misdirected() -> Self {
        Self::catch_all(RuleAction::misdirected())
    }

    pub(super) fn catch_all(action: RuleAction) -> Self {
        Self {
            namespace: String::new(),
            path: PathMatch::Prefix(String::new()),
            method: None,
            headers: Vec::new(),
            query: Vec::new(),
            action: Arc::new(action),
        }
    }

    pub(super) fn matches(&self, request: &RequestAttributes<'_>) -> bool {
        self.path.matches(request.path)
            && self.method.as_ref().is_none_or(|method| method == request.method)
            && self.headers.iter().all(|(name, expected)| header_matches(request.headers, name, expected))
            && self.query.iter().all(|(name, expected)| query_matches(request.query, name, expected))
    }

    /// Returns the path prefix that the rule matches, or an empty string for other match types.
    pub(super) fn prefix(&self) -> &str {
        match &self.path {
            PathMatch::Prefix(prefix) => prefix,
            PathMatch::Exact(_) | PathMatch::Method(_) | PathMatch::Regex(_) => "",
        }
    }

    /// Whether the rule passes ACME challenges to its backend unchanged.
    pub(crate) fn is_challenge_rule(&self) -> bool {
        let (PathMatch::Exact(path) | PathMatch::Prefix(path)) = &self.path else { return false };
        acme::is_challenge_rule(path) && self.action.path.is_none()
    }

    /// Returns the rule's precedence, given the creation time and the `namespace/name` of its route.
    pub(super) fn precedence(&self, created: Option<Timestamp>, route: String) -> RulePrecedence {
        let (path_rank, path_length) = match &self.path {
            PathMatch::Exact(path) => (PathRank::Exact, path.len()),
            PathMatch::Regex(pattern) => (PathRank::Regex, pattern.as_str().len()),
            PathMatch::Method(method) => (PathRank::Method, method.len()),
            PathMatch::Prefix(prefix) => (PathRank::Prefix, prefix.len()),
        };

        let specificity = Specificity {
            path_rank,
            path_length,
            has_method: self.method.is_some(),
            header_count: self.headers.len(),
            query_count: self.query.len(),
        };
        RulePrecedence { specificity: Reverse(specificity), created, route }
    }

    /// Picks the backend for the next request.
    #[cfg(test)]
    pub(crate) fn backend(&self) -> Option<&Arc<crate::Backend>> {
        self.action.pick_backend()?.backend.as_ref()
    }
}

impl PathMatch {
    /// Compiles a path match. The default is the prefix `/`.
    fn new(path: Option<&NameValueMatch>, compile: CompileRegexFn<'_>) -> Result<Self, RuleError> {
        let kind = path.and_then(|path| path.kind.as_deref()).unwrap_or("PathPrefix");
        let value = path.and_then(|path| path.value.as_deref()).unwrap_or("/");

        match kind {
            "Exact" => Ok(Self::Exact(value.to_owned())),
            "PathPrefix" => Ok(Self::Prefix(value.trim_end_matches('/').to_owned())),
            GRPC_METHOD_MATCH => Ok(Self::Method(value.to_owned())),
            REGULAR_EXPRESSION => compile(value).map(Self::Regex),
            other => Err(RuleError::UnsupportedPathMatch(other.to_owned())),
        }
    }

    fn matches(&self, path: &str) -> bool {
        match self {
            Self::Exact(exact) => path == exact,
            Self::Prefix(prefix) => path
                .strip_prefix(prefix.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            Self::Method(method) => path.rsplit_once('/').is_some_and(|(_, last)| last == method),
            Self::Regex(pattern) => pattern.is_match(path),
        }
    }
}

impl ValueMatch {
    fn new(spec: &NameValueMatch, compile: CompileRegexFn<'_>) -> Result<Self, RuleError> {
        let value = spec.value.as_deref().unwrap_or_default();
        match spec.kind.as_deref() {
            None | Some("Exact") => Ok(Self::Exact(value.to_owned())),
            Some(REGULAR_EXPRESSION) => compile(value).map(Self::Regex),
            Some(other) => {
                Err(RuleError::UnsupportedValueMatch { name: spec.name.clone(), kind: other.to_owned() })
            }
        }
    }

    fn matches(&self, value: &str) -> bool {
        match self {
            Self::Exact(expected) => expected == value,
            Self::Regex(pattern) => pattern.is_match(value),
        }
    }
}

fn header_matches(headers: &HeaderMap, name: &HeaderName, expected: &ValueMatch) -> bool {
    if !headers.contains_key(name) {
        return false;
    }

    // Repeated header lines are matched as one comma-separated value.
    let lines: Vec<_> = headers.get_all(name).iter().filter_map(|line| line.to_str().ok()).collect();
    expected.matches(&lines.join(","))
}

/// Whether the first value of a query parameter matches, after decoding.
fn query_matches(query: &str, name: &str, expected: &ValueMatch) -> bool {
    for pair in query.split('&') {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        if form_decoded(key) == name {
            return expected.matches(&form_decoded(value));
        }
    }
    false
}
