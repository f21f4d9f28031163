//! Who may use a console.

use http::{HeaderMap, Uri, header, uri::Authority};
use subtle::ConstantTimeEq;

use crate::error::{Error, Result};

/// What a request must show. The `Host` check defeats DNS rebinding, the `Origin` check other sites' scripts, and the token the other
/// users of the machine.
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
    /// For those who open the page as `#token=TOKEN`, on `localhost` or a loopback address. An empty token admits nobody.
    pub fn token(token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), hosts: ["localhost", "127.0.0.1", "[::1]"].map(Into::into).into() }
    }

    /// For a platform that has authenticated the user already and serves the console under this host name.
    pub fn authenticated(host: impl Into<String>) -> Self {
        Self { token: None, hosts: vec![host.into()] }
    }

    /// Allows another host name, on any port.
    #[must_use]
    pub fn with_host(mut self, host: impl Into<String>) -> Self {
        self.hosts.push(host.into());
        self
    }

    /// The request's host and port, if they are allowed.
    pub(crate) fn check_host(&self, uri: &Uri, headers: &HeaderMap) -> Result<Authority> {
        let named = || Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok();
        let is_allowed = |it: &Authority| self.hosts.iter().any(|host| host.eq_ignore_ascii_case(it.host()));
        let authority = uri.authority().cloned().or_else(named).filter(is_allowed);
        authority.ok_or(Error::Forbidden("this Host is not allowed"))
    }

    pub(crate) fn check_call(&self, host: &Authority, headers: &HeaderMap) -> Result<()> {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let origin = text(header::ORIGIN).and_then(|origin| origin.split_once("://"));
        if origin.is_none_or(|(_, authority)| host != authority) {
            return Err(Error::Forbidden("this Origin is not allowed"));
        }
        let Some(token) = &self.token else { return Ok(()) };
        let shown = text(header::AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer "));
        match shown.is_some_and(|shown| !shown.is_empty() && shown.as_bytes().ct_eq(token.as_bytes()).into())
        {
            true => Ok(()),
            false => Err(Error::Token),
        }
    }
}
