//! Access control for the routes of one Ingress.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use ipnet::IpNet;

use super::external::ExternalAuth;
use super::users::BasicAuthUsers;
use crate::annotations::client_auth::ClientAuth;
use crate::forwarding::client_limiter::ClientLimiter;
use crate::protocol::host::matching_host_keys;

/// The access rules from an Ingress's annotations.
#[derive(Debug, Default)]
pub(crate) struct IngressAccessRules {
    /// The namespace of the Ingress.
    pub(crate) namespace: String,
    /// Whether all requests are denied, because an access annotation is unsupported or invalid (fail closed).
    pub(crate) deny_all: bool,
    /// Whether these rules stand for a [`HostRestriction`](super::HostRestriction), which spares ACME challenges.
    pub(crate) is_host_wide: bool,
    /// Hosts for which HTTP is redirected to HTTPS, in the routing table's key format.
    pub(super) https_only: Vec<String>,
    /// Whether every host with TLS is redirected too. Manifests often give the certificate to only one of its objects.
    pub(super) redirects_tls_hosts: bool,
    pub(super) allow: Option<Vec<IpNet>>,
    pub(super) deny: Vec<IpNet>,
    pub(super) basic: Option<BasicAuth>,
    pub(crate) external: Option<ExternalAuth>,
    /// The client certificate check, for which `satisfy: any` offers no alternative.
    pub(crate) client_auth: Option<ClientAuth>,
    /// The limits per client. They are here so that they cover the same paths as the checks do.
    pub(crate) limiter: Option<Arc<ClientLimiter>>,
    /// `satisfy: any`: either an allowed source address or successful authentication is sufficient.
    pub(super) satisfy_any: bool,
}

/// HTTP Basic authentication settings.
#[derive(Debug)]
pub(super) struct BasicAuth {
    /// The value of the `WWW-Authenticate` header.
    pub(super) challenge: HeaderValue,
    pub(super) users: Arc<BasicAuthUsers>,
}

/// The parts of a request that access control checks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AccessRequest<'r> {
    /// The connection's peer address, or the address that a trusted proxy states.
    pub(crate) client: IpAddr,
    pub(crate) host: ServedHost<'r>,
    pub(crate) is_encrypted: bool,
    pub(crate) authorization: Option<&'r HeaderValue>,
}

/// The host that a request's access rules were written for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServedHost<'r> {
    pub(crate) name: &'r str,
    /// Whether any Ingress or Gateway has set up TLS for it.
    pub(crate) has_tls: bool,
}

/// The reason why access control denies a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AccessDenied {
    Misconfigured,
    HttpsRequired,
    Forbidden,
    /// Basic authentication failed. Holds the `WWW-Authenticate` challenge.
    Unauthorized(HeaderValue),
}

impl IngressAccessRules {
    pub(crate) fn is_open(&self) -> bool {
        !self.is_restricted() && self.https_only.is_empty() && self.limiter.is_none()
    }

    /// Whether these rules restrict access, apart from redirecting to HTTPS and limiting clients.
    pub(crate) fn is_restricted(&self) -> bool {
        let has_ranges = self.allow.is_some() || !self.deny.is_empty();
        self.deny_all || has_ranges || self.requires_auth() || self.client_auth.is_some()
    }

    pub(crate) fn is_https_only(&self, host: ServedHost<'_>) -> bool {
        (self.redirects_tls_hosts && host.has_tls)
            || matching_host_keys(host.name).any(|key| self.https_only.iter().any(|listed| listed == key))
    }

    pub(crate) fn requires_auth(&self) -> bool {
        self.basic.is_some() || self.external.is_some()
    }

    /// Whether a client that was [admitted](Self::admit) may skip external authentication.
    pub(crate) fn skips_external_auth(&self, client: IpAddr) -> bool {
        self.satisfy_any && self.allow.as_deref().is_some_and(|allow| is_in(allow, client))
    }

    /// Whether the proxy consumes the `Authorization` header, which is then not meant for the backend.
    pub(crate) fn has_basic_auth(&self) -> bool {
        self.basic.is_some()
    }

    /// Checks a request against the access rules. The HTTPS redirect comes first, so that passwords are never
    /// requested over plain HTTP. Client certificates and external authentication are left to the caller.
    pub(crate) async fn admit(&self, request: AccessRequest<'_>) -> Result<(), AccessDenied> {
        if self.deny_all {
            return Err(AccessDenied::Misconfigured);
        }
        if !request.is_encrypted && self.is_https_only(request.host) {
            return Err(AccessDenied::HttpsRequired);
        }
        if is_in(&self.deny, request.client) {
            return Err(AccessDenied::Forbidden);
        }

        if let Some(allow) = &self.allow {
            let is_allowed = is_in(allow, request.client);
            if is_allowed && self.satisfy_any {
                return Ok(());
            }
            // With `satisfy: any`, a client from elsewhere can still get in by authenticating.
            let has_alternative = self.satisfy_any && self.requires_auth();
            if !is_allowed && !has_alternative {
                return Err(AccessDenied::Forbidden);
            }
        }

        if let Some(basic) = &self.basic
            && !basic.users.authenticate(request.authorization).await
        {
            return Err(AccessDenied::Unauthorized(basic.challenge.clone()));
        }
        Ok(())
    }
}

fn is_in(ranges: &[IpNet], client: IpAddr) -> bool {
    // A dual-stack listener reports IPv4 clients as IPv4-mapped IPv6 addresses.
    let client = client.to_canonical();
    ranges.iter().any(|range| range.contains(&client))
}
