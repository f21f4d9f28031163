//! Route filters: header modifiers, path rewrites and redirects.

use http::header::{CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, TRANSFER_ENCODING};
use http::{StatusCode, Uri};

use super::objects::{HeaderModifier, NameValueMatch, PathModifier, RequestRedirect};
use crate::headers::remove_spellings;

/// An error message that explains why a rule is unsupported or invalid.
pub(super) type RuleError = String;

/// The headers to set, add and remove, from a header modifier filter.
#[derive(Debug, Clone, Default)]
pub(crate) struct HeaderEdits {
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
    remove: Vec<HeaderName>,
}

impl HeaderEdits {
    pub(super) fn from_modifier(modifier: &HeaderModifier) -> Result<Self, RuleError> {
        let name =
            |name: &str| name.parse::<HeaderName>().map_err(|_| format!("invalid header name {name:?}"));
        let pair = |header: &NameValueMatch| {
            let value = HeaderValue::from_str(header.value.as_deref().unwrap_or_default());
            Ok::<_, RuleError>((
                name(&header.name)?,
                value.map_err(|_| format!("invalid value for header {:?}", header.name))?,
            ))
        };
        Ok(Self {
            set: modifier.set.iter().map(pair).collect::<Result<_, RuleError>>()?,
            add: modifier.add.iter().map(pair).collect::<Result<_, RuleError>>()?,
            remove: modifier.remove.iter().map(|header| name(header)).collect::<Result<_, _>>()?,
        })
    }

    pub(crate) fn setting(name: HeaderName, value: HeaderValue) -> Self {
        Self { set: vec![(name, value)], ..Self::default() }
    }

    /// Applies the edits, after removing the client's other spellings of the headers to set or remove.
    pub(crate) fn apply_to_request(&self, headers: &mut HeaderMap) {
        for name in self.set.iter().map(|(name, _)| name).chain(&self.remove) {
            remove_spellings(headers, name.as_str());
        }
        self.apply(headers);
    }

    /// Applies the edits, but writes no framing header: the peer would take part of the body for the next message.
    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        let is_editable = |(name, _): &&(HeaderName, _)| name != CONTENT_LENGTH && name != TRANSFER_ENCODING;
        for (name, value) in self.set.iter().filter(is_editable) {
            headers.insert(name.clone(), value.clone());
        }
        for (name, value) in self.add.iter().filter(is_editable) {
            headers.append(name.clone(), value.clone());
        }
        for name in &self.remove {
            headers.remove(name);
        }
    }
}

/// The path modifier of a `URLRewrite` or `RequestRedirect` filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PathRewrite {
    /// Replaces the whole path (`ReplaceFullPath`).
    Full(String),
    /// Replaces the matched prefix (`ReplacePrefixMatch`).
    Prefix(String),
}

impl PathRewrite {
    pub(super) fn from_modifier(modifier: &PathModifier) -> Option<Self> {
        let full = modifier.replace_full_path.clone().map(Self::Full);
        full.or_else(|| modifier.replace_prefix_match.clone().map(Self::Prefix))
    }

    /// Returns the rewritten path. Prefixes match whole segments, so a trailing slash on the prefix or its
    /// replacement is ignored.
    pub(super) fn apply(&self, path: &str, prefix: &str) -> String {
        let edited = match self {
            Self::Full(full) => full.clone(),
            Self::Prefix(replacement) => {
                let rest = path.strip_prefix(prefix.trim_end_matches('/')).unwrap_or(path);
                format!("{}{rest}", replacement.trim_end_matches('/'))
            }
        };
        if edited.starts_with('/') { edited } else { format!("/{edited}") }
    }
}

/// A compiled `RequestRedirect` filter.
#[derive(Debug, Clone)]
pub(super) struct RedirectFilter {
    scheme: Option<String>,
    hostname: Option<String>,
    path: Option<PathRewrite>,
    port: Option<u16>,
    pub(super) status: StatusCode,
}

/// The scheme, host and port of the original request.
#[derive(Debug, Clone, Copy)]
pub(super) struct RequestOrigin<'a> {
    pub(super) scheme: &'a str,
    /// The requested host, without a port.
    pub(super) host: &'a str,
    /// The listener's port.
    pub(super) port: u16,
}

impl RedirectFilter {
    pub(super) fn from_spec(spec: &RequestRedirect) -> Result<Self, RuleError> {
        let code = spec.status_code.unwrap_or(302);
        let status = StatusCode::from_u16(code).ok().filter(StatusCode::is_redirection);
        Ok(Self {
            scheme: spec.scheme.clone(),
            hostname: spec.hostname.clone(),
            path: spec.path.as_ref().and_then(PathRewrite::from_modifier),
            port: spec.port,
            status: status.ok_or_else(|| format!("{code} is not a redirect status code"))?,
        })
    }

    /// Builds the `Location` URL for a request. Without an explicit port, a scheme set by the filter implies
    /// its default port; otherwise the listener's port is kept.
    pub(super) fn location(&self, origin: RequestOrigin<'_>, uri: &Uri, prefix: &str) -> String {
        let scheme = self.scheme.as_deref().unwrap_or(origin.scheme);
        let default_port = if scheme == "https" { 443 } else { 80 };
        let port = self.port.unwrap_or(if self.scheme.is_some() { default_port } else { origin.port });
        let port = if port == default_port { String::new() } else { format!(":{port}") };
        let host = self.hostname.as_deref().unwrap_or(origin.host);
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let path =
            self.path.as_ref().map_or_else(|| uri.path().to_owned(), |edit| edit.apply(uri.path(), prefix));
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        format!("{scheme}://{host}{port}{path}{query}")
    }
}

/// Returns `uri` with its path replaced, keeping the query.
pub(super) fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let text = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(text.parse().ok()?);
    Uri::from_parts(parts).ok()
}
