//! Route filters: header modifiers, path rewrites and redirects.

use http::header::{HeaderName, HeaderValue};
use http::{StatusCode, Uri};

use super::error::RuleError;
use crate::protocol::header_edits::HeaderEdits;
use crate::resources::gateway_api::{HeaderModifier, NameValueMatch, PathModifier, RequestRedirect};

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
        match &modifier.replace_full_path {
            Some(path) => Some(Self::Full(path.clone())),
            None => modifier.replace_prefix_match.clone().map(Self::Prefix),
        }
    }

    /// Returns the rewritten path. Prefixes match whole segments, so a trailing slash on the prefix or its
    /// replacement is ignored.
    pub(super) fn apply(&self, path: &str, prefix: &str) -> String {
        let edited = match self {
            Self::Full(full) => full.clone(),
            Self::Prefix(replacement) => {
                let rest = path.trim_prefix(prefix.trim_end_matches('/'));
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
        let code = spec.status_code.unwrap_or(StatusCode::FOUND.as_u16());
        let status = match StatusCode::from_u16(code) {
            Ok(status) if status.is_redirection() => status,
            _ => return Err(RuleError::InvalidRedirectStatus(code)),
        };

        Ok(Self {
            scheme: spec.scheme.clone(),
            hostname: spec.hostname.clone(),
            path: spec.path.as_ref().and_then(PathRewrite::from_modifier),
            port: spec.port,
            status,
        })
    }

    /// Builds the `Location` URL for a request, whose rule matched the path prefix `prefix`.
    pub(super) fn location(&self, origin: RequestOrigin<'_>, uri: &Uri, prefix: &str) -> String {
        let scheme = self.scheme.as_deref().unwrap_or(origin.scheme);

        // Without an explicit port, a scheme set by the filter implies its default port.
        let port = match self.port {
            Some(port) => port,
            None if self.scheme.is_some() => default_port(scheme),
            None => origin.port,
        };
        let port_suffix = if port == default_port(scheme) { String::new() } else { format!(":{port}") };

        // The requested host is normalized, so an IPv6 address has lost its brackets.
        let host = self.hostname.as_deref().unwrap_or(origin.host);
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };

        let path = match &self.path {
            Some(rewrite) => rewrite.apply(uri.path(), prefix),
            None => uri.path().to_owned(),
        };
        let query = uri.query().map_or_default(|query| format!("?{query}"));

        format!("{scheme}://{host}{port_suffix}{path}{query}")
    }
}

pub(super) fn parse_header_modifier(modifier: &HeaderModifier) -> Result<HeaderEdits, RuleError> {
    Ok(HeaderEdits {
        set: modifier.set.iter().map(parse_header).collect::<Result<_, _>>()?,
        add: modifier.add.iter().map(parse_header).collect::<Result<_, _>>()?,
        remove: modifier.remove.iter().map(|name| parse_header_name(name)).collect::<Result<_, _>>()?,
    })
}

fn parse_header(header: &NameValueMatch) -> Result<(HeaderName, HeaderValue), RuleError> {
    let name = parse_header_name(&header.name)?;
    let value = HeaderValue::from_str(header.value.as_deref().unwrap_or_default())
        .map_err(|source| RuleError::InvalidHeaderValue { name: header.name.clone(), source })?;
    Ok((name, value))
}

pub(super) fn parse_header_name(name: &str) -> Result<HeaderName, RuleError> {
    name.parse::<HeaderName>()
        .map_err(|source| RuleError::InvalidHeaderName { name: name.to_owned(), source })
}

pub(super) fn default_port(scheme: &str) -> u16 {
    if scheme == "https" { 443 } else { 80 }
}

/// Returns `uri` with its path replaced, keeping the query. Returns `None` if the result is not a valid URI.
pub(super) fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let text = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };

    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(text.parse().ok()?);
    Uri::from_parts(parts).ok()
}
