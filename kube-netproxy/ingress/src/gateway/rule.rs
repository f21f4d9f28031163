//! Which requests a rule takes.

use std::cmp::Reverse;
use std::sync::Arc;

use http::{HeaderMap, HeaderName, Method};
use k8s_openapi::jiff::Timestamp;

use super::action::Action;
use super::filter::Unsupported;
use super::objects::{HttpMatch, Typed};
use super::pattern::Regex;
use super::pattern::{Compile, REGULAR};
use super::route::METHOD;

/// One match of a rule, with what the rule does.
#[derive(Debug, Clone)]
pub(crate) struct Rule {
    path: PathRule,
    method: Option<Method>,
    headers: Vec<(HeaderName, Wanted)>,
    query: Vec<(String, Wanted)>,
    pub(super) action: Arc<Action>,
}

/// What a value has to be.
#[derive(Debug, Clone)]
enum Wanted {
    Equal(String),
    Like(Regex),
}

#[derive(Debug, Clone)]
enum PathRule {
    Exact(String),
    /// By whole elements, without a slash at the end.
    Prefix(String),
    /// A method of any gRPC service.
    Method(String),
    Like(Regex),
}

/// A request, as far as rules look at it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Asked<'a> {
    /// In lower case, without a port.
    pub(crate) host: &'a str,
    pub(crate) path: &'a str,
    pub(crate) query: &'a str,
    pub(crate) method: &'a Method,
    pub(crate) headers: &'a HeaderMap,
}

/// What makes a rule count more, the greatest first, but for the hosts.
pub(super) type Rank = (Reverse<(u8, usize, bool, usize, usize)>, Option<Timestamp>, String);

impl Rule {
    /// The backend of the next request.
    #[cfg(test)]
    pub(crate) fn backend(&self) -> Option<&Arc<crate::Backend>> {
        self.action.target()?.backend.as_ref()
    }

    pub(super) fn new(
        wanted: &HttpMatch,
        action: &Arc<Action>,
        compile: Compile<'_>,
    ) -> Result<Self, Unsupported> {
        let value = |typed: &Typed| Wanted::new(typed, compile);
        let method = wanted.method.as_deref().map(str::parse::<Method>).transpose();
        let name = |header: &Typed| {
            header.name.parse::<HeaderName>().map_err(|_| format!("invalid header name {:?}", header.name))
        };
        let headers =
            wanted.headers.iter().map(|header| Ok::<_, Unsupported>((name(header)?, value(header)?)));
        let query =
            wanted.query_params.iter().map(|param| Ok::<_, Unsupported>((param.name.clone(), value(param)?)));
        let mut headers = headers.collect::<Result<Vec<_>, Unsupported>>()?;
        // Of entries with the same name the first counts.
        let mut seen = Vec::new();
        headers.retain(|(name, _)| {
            let new = !seen.contains(name);
            seen.push(name.clone());
            new
        });
        Ok(Self {
            path: PathRule::new(wanted.path.as_ref(), compile)?,
            method: method.map_err(|_| "invalid HTTP method".to_owned())?,
            headers,
            query: query.collect::<Result<_, Unsupported>>()?,
            action: action.clone(),
        })
    }

    /// One that takes every request, and fails it.
    pub(super) fn closed() -> Self {
        let action = Arc::new(Action::closed(false));
        Self {
            path: PathRule::Prefix(String::new()),
            method: None,
            headers: Vec::new(),
            query: Vec::new(),
            action,
        }
    }

    pub(super) fn takes(&self, asked: &Asked<'_>) -> bool {
        let header = |(name, wanted): &(HeaderName, Wanted)| {
            // Several lines of one header are one value with commas.
            let lines = asked.headers.get_all(name).iter().filter_map(|line| line.to_str().ok());
            asked.headers.contains_key(name) && wanted.takes(&lines.collect::<Vec<_>>().join(","))
        };
        self.path.takes(asked.path)
            && self.method.as_ref().is_none_or(|method| method == asked.method)
            && self.headers.iter().all(header)
            && self
                .query
                .iter()
                .all(|(name, wanted)| parameter(asked.query, name).is_some_and(|value| wanted.takes(&value)))
    }

    /// The prefix by which it takes a path.
    pub(super) fn prefix(&self) -> &str {
        match &self.path {
            PathRule::Prefix(prefix) => prefix,
            PathRule::Exact(_) | PathRule::Method(_) | PathRule::Like(_) => "",
        }
    }

    /// Exact paths before expressions and these before prefixes, long ones first, then those that ask for a method, for more headers and for more parameters; at
    /// last the older route.
    pub(super) fn rank(&self, created: Option<Timestamp>, route: String) -> Rank {
        let (kind, length) = match &self.path {
            PathRule::Exact(path) => (3, path.len()),
            PathRule::Like(pattern) => (2, pattern.as_str().len()),
            PathRule::Method(method) => (1, method.len()),
            PathRule::Prefix(prefix) => (0, prefix.len()),
        };
        let rest = (self.method.is_some(), self.headers.len(), self.query.len());
        (Reverse((kind, length, rest.0, rest.1, rest.2)), created, route)
    }
}

impl PathRule {
    fn new(path: Option<&Typed>, compile: Compile<'_>) -> Result<Self, Unsupported> {
        let value = path.and_then(|path| path.value.clone()).unwrap_or_else(|| "/".to_owned());
        match path.and_then(|path| path.kind.as_deref()).unwrap_or("PathPrefix") {
            "Exact" => Ok(Self::Exact(value)),
            "PathPrefix" => Ok(Self::Prefix(value.trim_end_matches('/').to_owned())),
            METHOD => Ok(Self::Method(value)),
            REGULAR => compile(&value).map(Self::Like),
            other => Err(format!("unsupported path match type {other}")),
        }
    }

    fn takes(&self, path: &str) -> bool {
        match self {
            Self::Exact(exact) => path == exact,
            Self::Prefix(prefix) => path
                .strip_prefix(prefix.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            Self::Method(method) => path.rsplit_once('/').is_some_and(|(_, last)| last == method),
            Self::Like(pattern) => pattern.is_match(path),
        }
    }
}

impl Wanted {
    fn new(typed: &Typed, compile: Compile<'_>) -> Result<Self, Unsupported> {
        let value = typed.value.as_deref().unwrap_or_default();
        match typed.kind.as_deref() {
            None | Some("Exact") => Ok(Self::Equal(value.to_owned())),
            Some(REGULAR) => compile(value).map(Self::Like),
            Some(other) => Err(format!("{:?} has unsupported match type {other}", typed.name)),
        }
    }

    fn takes(&self, value: &str) -> bool {
        match self {
            Self::Equal(wanted) => wanted == value,
            Self::Like(pattern) => pattern.is_match(value),
        }
    }
}

/// The first value of a parameter.
fn parameter(query: &str, wanted: &str) -> Option<String> {
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), value)).find(|(name, _)| name == wanted).map(|(_, v)| decode(v))
}

/// As forms encode text.
pub(crate) fn decode(text: &str) -> String {
    let (mut bytes, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    while let [first, after @ ..] = rest {
        let digit = |at: usize| after.get(at).and_then(|digit| char::from(*digit).to_digit(16));
        rest = after;
        match (first, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => {
                bytes.push(u8::try_from(high * 16 + low).unwrap_or_default());
                rest = after.get(2..).unwrap_or_default();
            }
            (b'+', ..) => bytes.push(b' '),
            _ => bytes.push(*first),
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
