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
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let origin = text(header::ORIGIN).and_then(|origin| origin.split_once("://"));
        if origin.is_none_or(|(_, authority)| host != authority) {
            return Err(ConsoleError::Forbidden("this Origin is not allowed"));
        }
        let Some(token) = &self.token else { return Ok(()) };
        let presented = text(header::AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
        match presented.is_some_and(|presented| {
            !presented.is_empty() && presented.as_bytes().ct_eq(token.as_bytes()).into()
        }) {
            true => Ok(()),
            false => Err(ConsoleError::Token),
        }
    }
}
