//! What rules change in requests and answers.

use http::header::{HeaderMap, HeaderName, HeaderValue};
use http::{StatusCode, Uri};

use super::objects::{HeaderModifier, PathModifier, RequestRedirect, Typed};

/// Why a rule cannot be served.
pub(super) type Unsupported = String;

/// Changes of headers.
#[derive(Debug, Clone, Default)]
pub(crate) struct Edits {
    set: Vec<(HeaderName, HeaderValue)>,
    add: Vec<(HeaderName, HeaderValue)>,
    remove: Vec<HeaderName>,
}

impl Edits {
    pub(super) fn of(modifier: &HeaderModifier) -> Result<Self, Unsupported> {
        let name =
            |name: &str| name.parse::<HeaderName>().map_err(|_| format!("invalid header name {name:?}"));
        let pair = |header: &Typed| {
            let value = HeaderValue::from_str(header.value.as_deref().unwrap_or_default());
            Ok::<_, Unsupported>((
                name(&header.name)?,
                value.map_err(|_| format!("invalid value for header {:?}", header.name))?,
            ))
        };
        Ok(Self {
            set: modifier.set.iter().map(pair).collect::<Result<_, Unsupported>>()?,
            add: modifier.add.iter().map(pair).collect::<Result<_, Unsupported>>()?,
            remove: modifier.remove.iter().map(|header| name(header)).collect::<Result<_, _>>()?,
        })
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.set {
            headers.insert(name.clone(), value.clone());
        }
        for (name, value) in &self.add {
            headers.append(name.clone(), value.clone());
        }
        for name in &self.remove {
            headers.remove(name);
        }
    }
}

/// Another path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PathEdit {
    /// In place of all of it.
    Full(String),
    /// In place of the prefix that matched.
    Prefix(String),
}

impl PathEdit {
    pub(super) fn of(modifier: &PathModifier) -> Option<Self> {
        let full = modifier.replace_full_path.clone().map(Self::Full);
        full.or_else(|| modifier.replace_prefix_match.clone().map(Self::Prefix))
    }

    /// The path after the change. Prefixes are whole elements, so a slash at the end of either says nothing.
    pub(super) fn apply(&self, path: &str, prefix: &str) -> String {
        let edited = match self {
            Self::Full(full) => full.clone(),
            Self::Prefix(other) => {
                let rest = path.strip_prefix(prefix.trim_end_matches('/')).unwrap_or(path);
                format!("{}{rest}", other.trim_end_matches('/'))
            }
        };
        if edited.starts_with('/') { edited } else { format!("/{edited}") }
    }
}

/// Where clients are sent instead.
#[derive(Debug, Clone)]
pub(super) struct Redirect {
    scheme: Option<String>,
    hostname: Option<String>,
    path: Option<PathEdit>,
    port: Option<u16>,
    pub(super) status: StatusCode,
}

/// How a client came.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin<'a> {
    pub(super) scheme: &'a str,
    /// Without a port.
    pub(super) host: &'a str,
    /// The listener's.
    pub(super) port: u16,
}

impl Redirect {
    pub(super) fn of(wanted: &RequestRedirect) -> Result<Self, Unsupported> {
        let code = wanted.status_code.unwrap_or(302);
        let status = StatusCode::from_u16(code).ok().filter(StatusCode::is_redirection);
        Ok(Self {
            scheme: wanted.scheme.clone(),
            hostname: wanted.hostname.clone(),
            path: wanted.path.as_ref().and_then(PathEdit::of),
            port: wanted.port,
            status: status.ok_or_else(|| format!("{code} is not a redirect status code"))?,
        })
    }

    /// The address for a request. A scheme brings its own port; without one it stays as it is.
    pub(super) fn location(&self, origin: Origin<'_>, uri: &Uri, prefix: &str) -> String {
        let scheme = self.scheme.as_deref().unwrap_or(origin.scheme);
        let usual = if scheme == "https" { 443 } else { 80 };
        let port = self.port.unwrap_or(if self.scheme.is_some() { usual } else { origin.port });
        let port = if port == usual { String::new() } else { format!(":{port}") };
        let host = self.hostname.as_deref().unwrap_or(origin.host);
        let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
        let path =
            self.path.as_ref().map_or_else(|| uri.path().to_owned(), |edit| edit.apply(uri.path(), prefix));
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        format!("{scheme}://{host}{port}{path}{query}")
    }
}

/// The same address with another path.
pub(super) fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let text = match uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(text.parse().ok()?);
    Uri::from_parts(parts).ok()
}
