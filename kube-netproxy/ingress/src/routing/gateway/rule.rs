//! Matches requests against Gateway route rules.

use std::cmp::Reverse;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, Method};
use k8s_openapi::jiff::Timestamp;

use super::action::RuleAction;
use super::filter::RuleError;
use super::pattern::{CompileRegexFn, REGULAR_EXPRESSION, Regex};
use super::route::GRPC_METHOD_MATCH;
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

/// The sort key for precedence among the rules of one host. The rule with the highest precedence sorts first.
pub(super) type RulePrecedence = (Reverse<(u8, usize, bool, usize, usize)>, Option<Timestamp>, String);

/// A precedence above that of every match.
pub(super) const HIGHEST_PRECEDENCE: RulePrecedence =
    (Reverse((u8::MAX, 0, false, 0, 0)), None, String::new());

impl RouteRule {
    /// Picks the backend for the next request.
    #[cfg(test)]
    pub(crate) fn backend(&self) -> Option<&Arc<crate::Backend>> {
        self.action.pick_backend()?.backend.as_ref()
    }

    pub(super) fn new(
        namespace: &str,
        spec: &HttpMatch,
        action: &Arc<RuleAction>,
        compile: CompileRegexFn<'_>,
    ) -> Result<Self, RuleError> {
        let value = |typed: &NameValueMatch| ValueMatch::new(typed, compile);
        let method = spec.method.as_deref().map(str::parse::<Method>).transpose();
        let name = |header: &NameValueMatch| {
            header.name.parse::<HeaderName>().map_err(|_| format!("invalid header name {:?}", header.name))
        };
        let headers = spec.headers.iter().map(|header| Ok::<_, RuleError>((name(header)?, value(header)?)));
        let query =
            spec.query_params.iter().map(|param| Ok::<_, RuleError>((param.name.clone(), value(param)?)));
        let mut headers = headers.collect::<Result<Vec<_>, RuleError>>()?;
        // If several header matches have the same name, only the first applies.
        let mut seen = Vec::new();
        headers.retain(|(name, _)| {
            let new = !seen.contains(name);
            seen.push(name.clone());
            new
        });
        Ok(Self {
            namespace: namespace.to_owned(),
            path: PathMatch::new(spec.path.as_ref(), compile)?,
            method: method.map_err(|_| "invalid HTTP method".to_owned())?,
            headers,
            query: query.collect::<Result<_, RuleError>>()?,
            action: action.clone(),
        })
    }

    /// Creates a rule that matches every request and fails it.
    pub(super) fn fail_closed() -> Self {
        Self::catch_all(RuleAction::fail_closed(false))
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
        let header = |(name, expected): &(HeaderName, ValueMatch)| {
            // Repeated header lines are matched as one comma-separated value.
            let lines = request.headers.get_all(name).iter().filter_map(|line| line.to_str().ok());
            request.headers.contains_key(name) && expected.matches(&lines.collect::<Vec<_>>().join(","))
        };
        self.path.matches(request.path)
            && self.method.as_ref().is_none_or(|method| method == request.method)
            && self.headers.iter().all(header)
            && self.query.iter().all(|(name, expected)| {
                query_parameter(request.query, name).is_some_and(|value| expected.matches(&value))
            })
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

    /// Returns the rule's precedence: exact paths, then regexes, then prefixes, longest first; then a method
    /// match, more header matches and more query matches; finally the older route.
    pub(super) fn precedence(&self, created: Option<Timestamp>, route: String) -> RulePrecedence {
        let (kind, length) = match &self.path {
            PathMatch::Exact(path) => (3, path.len()),
            PathMatch::Regex(pattern) => (2, pattern.as_str().len()),
            PathMatch::Method(method) => (1, method.len()),
            PathMatch::Prefix(prefix) => (0, prefix.len()),
        };
        let rest = (self.method.is_some(), self.headers.len(), self.query.len());
        (Reverse((kind, length, rest.0, rest.1, rest.2)), created, route)
    }
}

impl PathMatch {
    fn new(path: Option<&NameValueMatch>, compile: CompileRegexFn<'_>) -> Result<Self, RuleError> {
        let value = path.and_then(|path| path.value.clone()).unwrap_or_else(|| "/".to_owned());
        match path.and_then(|path| path.kind.as_deref()).unwrap_or("PathPrefix") {
            "Exact" => Ok(Self::Exact(value)),
            "PathPrefix" => Ok(Self::Prefix(value.trim_end_matches('/').to_owned())),
            GRPC_METHOD_MATCH => Ok(Self::Method(value)),
            REGULAR_EXPRESSION => compile(&value).map(Self::Regex),
            other => Err(format!("unsupported path match type {other}")),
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
    fn new(typed: &NameValueMatch, compile: CompileRegexFn<'_>) -> Result<Self, RuleError> {
        let value = typed.value.as_deref().unwrap_or_default();
        match typed.kind.as_deref() {
            None | Some("Exact") => Ok(Self::Exact(value.to_owned())),
            Some(REGULAR_EXPRESSION) => compile(value).map(Self::Regex),
            Some(other) => Err(format!("{:?} has unsupported match type {other}", typed.name)),
        }
    }

    fn matches(&self, value: &str) -> bool {
        match self {
            Self::Exact(expected) => expected == value,
            Self::Regex(pattern) => pattern.is_match(value),
        }
    }
}

/// Returns the first value of a query parameter, decoded.
fn query_parameter(query: &str, key: &str) -> Option<String> {
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs
        .map(|(name, value)| (form_decoded(name), value))
        .find(|(name, _)| name == key)
        .map(|(_, v)| form_decoded(v))
}
