//! Who may use the routes of one Ingress.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use ipnet::IpNet;

use super::external::External;
use super::users::Users;
use crate::gateway::names;

/// What the access annotations of an Ingress demand.
#[derive(Debug, Default)]
pub(crate) struct Guard {
    /// One of them cannot be honoured, so nobody gets in.
    pub(crate) is_closed: bool,
    /// Hosts for which plain HTTP is redirected, as tables write them.
    pub(super) https_only: Vec<String>,
    pub(super) allow: Option<Vec<IpNet>>,
    pub(super) deny: Vec<IpNet>,
    pub(super) basic: Option<Basic>,
    pub(crate) external: Option<External>,
    /// An allowed address or a password is enough.
    pub(super) is_either: bool,
}

/// Basic authentication.
#[derive(Debug)]
pub(super) struct Basic {
    /// The header `WWW-Authenticate`.
    pub(super) challenge: HeaderValue,
    pub(super) users: Arc<Users>,
}

/// A request, as far as a guard looks at it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Request<'r> {
    /// The peer of the connection; what a header says about the client does not count.
    pub(crate) client: IpAddr,
    pub(crate) host: &'r str,
    pub(crate) is_encrypted: bool,
    pub(crate) authorization: Option<&'r HeaderValue>,
}

/// Why a request is not forwarded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    Closed,
    PlainHttp,
    Forbidden,
    /// With the challenge.
    Unauthorized(HeaderValue),
}

impl Guard {
    pub(crate) fn is_open(&self) -> bool {
        !self.restricts() && self.https_only.is_empty()
    }

    /// Whether it keeps somebody out, over HTTPS too.
    pub(crate) fn restricts(&self) -> bool {
        self.is_closed || self.allow.is_some() || !self.deny.is_empty() || self.authenticates()
    }

    fn authenticates(&self) -> bool {
        self.basic.is_some() || self.external.is_some()
    }

    /// Whether a client that was [admitted](Self::admit) needs no external authentication.
    pub(crate) fn trusts(&self, client: IpAddr) -> bool {
        self.is_either && self.allow.iter().flatten().any(|range| range.contains(&client.to_canonical()))
    }

    /// Whether the header `Authorization` is for the proxy, and not for the backend.
    pub(crate) fn takes_password(&self) -> bool {
        self.basic.is_some()
    }

    /// The redirect comes first, so that nobody is asked for a password in plain text. External authentication is left to the caller.
    pub(crate) async fn admit(&self, request: Request<'_>) -> Result<(), Refusal> {
        let client = request.client.to_canonical();
        let is_in = |ranges: &[IpNet]| ranges.iter().any(|range| range.contains(&client));
        let is_https_only =
            || names(request.host).any(|name| self.https_only.iter().any(|host| host == name));
        match (self.allow.as_deref().map(is_in), &self.basic) {
            _ if self.is_closed => Err(Refusal::Closed),
            _ if !request.is_encrypted && is_https_only() => Err(Refusal::PlainHttp),
            _ if is_in(&self.deny) => Err(Refusal::Forbidden),
            (Some(true), _) if self.is_either => Ok(()),
            (Some(false), _) if !self.authenticates() || !self.is_either => Err(Refusal::Forbidden),
            (_, Some(basic)) if !basic.users.admit(request.authorization).await => {
                Err(Refusal::Unauthorized(basic.challenge.clone()))
            }
            _ => Ok(()),
        }
    }
}
