//! Access control for the console.

use http::{HeaderMap, Uri, header, uri::Authority};
use subtle::ConstantTimeEq;

use crate::error::{ConsoleError, Result};

/// The checks that console requests must pass. The `Host` check prevents DNS rebinding, the
/// `Origin` check blocks cross-site scripts, and the token blocks other local users.
#[derive(Clone)]
pub struct Access {
    token: Option<String>,
    hosts: Vec<String>,
}

impl std::fmt::Debug for Access {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Access").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

impl Access {
    /// Requires the page to be opened with `#token=TOKEN`, on `localhost` or a loopback address. An empty
    /// token rejects all API requests.
    pub fn token(token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), hosts: ["localhost", "127.0.0.1", "[::1]"].map(Into::into).into() }
    }

    /// Requires no token, for a platform that has already authenticated the user and serves the console under
    /// `host`.
    pub fn authenticated(host: impl Into<String>) -> Self {
        Self { token: None, hosts: vec![host.into()] }
    }

    /// Allows an additional hostname, on any port.
    #[must_use]
    pub fn with_host(mut self, host: impl Into<String>) -> Self {
        self.hosts.push(host.into());
        self
    }

    /// Returns the request's host and port, or an error if the host is not allowed.
    pub(crate) fn check_host(&self, uri: &Uri, headers: &HeaderMap) -> Result<Authority> {
        let from_header = || Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok();
        let is_allowed = |it: &Authority| self.hosts.iter().any(|host| host.eq_ignore_ascii_case(it.host()));
        let authority = uri.authority().cloned().or_else(from_header).filter(is_allowed);
        authority.ok_or(ConsoleError::Forbidden("this Host is not allowed"))
    }

    pub(crate) fn check_api_request(&self, host: &Authority, headers: &HeaderMap) -> Result<()> {
        check_origin(host, headers)?;
        let presented = text(headers, header::AUTHORIZATION).strip_prefix("Bearer ");
        self.token.as_deref().map_or(Ok(()), |token| check_token(presented, token))
    }

    /// Checks a WebSocket handshake. A browser cannot add headers to it, and URLs get logged, so the token comes
    /// as the subprotocol `token.HEX`.
    pub(crate) fn check_handshake(&self, host: &Authority, headers: &HeaderMap) -> Result<()> {
        check_origin(host, headers)?;
        let mut offered = text(headers, header::SEC_WEBSOCKET_PROTOCOL).split(',');
        let presented = offered.find_map(|it| it.trim().strip_prefix("token."));
        self.token.as_deref().map_or(Ok(()), |token| check_token(presented, &hex::encode(token)))
    }
}

fn check_origin(host: &Authority, headers: &HeaderMap) -> Result<()> {
    match text(headers, header::ORIGIN).split_once("://") {
        Some((_, authority)) if host == authority => Ok(()),
        _ => Err(ConsoleError::Forbidden("this Origin is not allowed")),
    }
}

fn check_token(presented: Option<&str>, expected: &str) -> Result<()> {
    let is_valid = |it: &str| !it.is_empty() && bool::from(it.as_bytes().ct_eq(expected.as_bytes()));
    if presented.is_some_and(is_valid) { Ok(()) } else { Err(ConsoleError::Token) }
}

fn text(headers: &HeaderMap, name: header::HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
