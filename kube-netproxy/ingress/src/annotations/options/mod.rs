//! The annotations that change how a request is proxied: rewrites, redirects, timeouts, CORS and affinity. An
//! annotation with an invalid value is reported and has no effect.

mod affinity;
mod cors;
mod proxy_redirect;
mod read;
mod serve;

use std::time::Duration;

use http::StatusCode;

use super::template::NginxTemplate;
use crate::backends::backend::{Backend, TlsServerName};
use crate::backends::retry::RetryPolicy;
use crate::forwarding::upstream::BandwidthLimit;
use affinity::CookieAffinity;
use cors::CorsPolicy;
use proxy_redirect::ProxyRedirect;
pub(crate) use read::ANNOTATIONS;
pub(crate) use serve::MatchedRule;

/// The proxy options from one Ingress's ingress-nginx annotations: rewrites, redirects, limits, timeouts,
/// CORS and affinity.
#[derive(Debug, Default)]
pub(crate) struct NginxOptions {
    use_regex: bool,
    rewrite: Option<NginxTemplate>,
    forwarded_prefix: Option<NginxTemplate>,
    app_root: Option<NginxTemplate>,
    redirect: Option<Redirect>,
    proxy_redirect: Option<ProxyRedirect>,
    upstream_host: Option<NginxTemplate>,
    hash_key: Option<NginxTemplate>,
    /// The Service of the same namespace that stands in for one without endpoints.
    pub(crate) default_backend: Option<String>,
    body_bytes: Option<u64>,
    bandwidth: Option<BandwidthLimit>,
    connect_timeout: Option<Duration>,
    response_timeout: Option<Duration>,
    retries: RetryPolicy,
    protocol: Option<BackendProtocol>,
    cors: Option<CorsPolicy>,
    affinity: Option<CookieAffinity>,
}

/// A redirect of all requests (`temporal-redirect` or `permanent-redirect`).
#[derive(Debug)]
struct Redirect {
    status: StatusCode,
    url: NginxTemplate,
}

/// The protocol of a backend's endpoints (`backend-protocol`).
#[derive(Debug, Clone, Copy)]
struct BackendProtocol {
    is_http2: bool,
    is_tls: bool,
}

impl NginxOptions {
    /// Whether the Ingress's paths are regular expressions.
    pub(crate) fn uses_regex(&self) -> bool {
        self.use_regex || self.rewrites()
    }

    pub(crate) fn has_app_root(&self) -> bool {
        self.app_root.is_some()
    }

    pub(crate) fn rewrites(&self) -> bool {
        self.rewrite.is_some()
    }

    /// Applies the connect timeout, retries and backend protocol to a backend of the Ingress.
    pub(crate) fn configure_backend(&self, backend: &mut Backend) {
        backend.connect_timeout = self.connect_timeout;
        backend.retries = self.retries;
        if let Some(BackendProtocol { is_http2, is_tls }) = self.protocol {
            backend.http2 = is_http2;
            backend.tls = if is_tls { Some(TlsServerName::EndpointIp) } else { None };
        }
    }
}
