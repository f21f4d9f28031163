//! Access control for the console.

use http::{HeaderMap, Uri, header, uri::Authority};
use subtle::ConstantTimeEq;

use crate::error::{ConsoleError, Result};

const LOOPBACK_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];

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
        Self { token: Some(token.into()), hosts: LOOPBACK_HOSTS.map(String::from).into() }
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
        match request_authority(uri, headers) {
            Some(authority) if self.allows_host(authority.host()) => Ok(authority),
            _ => Err(ConsoleError::Forbidden("this Host is not allowed")),
        }
    }

    pub(crate) fn check_api_request(&self, host: &Authority, headers: &HeaderMap) -> Result<()> {
        check_origin(host, headers)?;
        let Some(token) = &self.token else { return Ok(()) };

        let presented = header_text(headers, header::AUTHORIZATION).strip_prefix("Bearer ");
        check_token(presented, token)
    }

    /// Checks a WebSocket handshake. A browser cannot add headers to it, and URLs get logged, so the token comes
    /// as the subprotocol `token.HEX`.
    pub(crate) fn check_handshake(&self, host: &Authority, headers: &HeaderMap) -> Result<()> {
        check_origin(host, headers)?;
        let Some(token) = &self.token else { return Ok(()) };

        let mut subprotocols = header_text(headers, header::SEC_WEBSOCKET_PROTOCOL).split(',');
        let presented = subprotocols.find_map(|subprotocol| subprotocol.trim().strip_prefix("token."));
        check_token(presented, &hex::encode(token))
    }

    fn allows_host(&self, host: &str) -> bool {
        self.hosts.iter().any(|allowed| allowed.eq_ignore_ascii_case(host))
    }
}

/// Returns `None` if the request has no valid host.
fn request_authority(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    // HTTP/2 puts the host into the URI, and HTTP/1.1 usually into a header.
    if let Some(authority) = uri.authority() {
        return Some(authority.clone());
    }
    Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok()
}

fn check_origin(host: &Authority, headers: &HeaderMap) -> Result<()> {
    match header_text(headers, header::ORIGIN).split_once("://") {
        Some((_, authority)) if host == authority => Ok(()),
        _ => Err(ConsoleError::Forbidden("this Origin is not allowed")),
    }
}

fn check_token(presented: Option<&str>, expected: &str) -> Result<()> {
    // The comparison takes constant time, so that its duration does not reveal a prefix of the token.
    let presented = presented.unwrap_or_default();
    let is_valid = !presented.is_empty() && bool::from(presented.as_bytes().ct_eq(expected.as_bytes()));
    if is_valid { Ok(()) } else { Err(ConsoleError::Token) }
}

/// Returns an empty string for a header that is absent or not ASCII.
fn header_text(headers: &HeaderMap, name: header::HeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
