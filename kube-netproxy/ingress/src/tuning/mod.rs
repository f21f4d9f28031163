//! The annotations of ingress-nginx that are not about access. One with an invalid value is reported, and has no effect.

mod affinity;
mod cors;
mod pattern;
mod read;
mod serve;
mod template;

use std::time::Duration;

use http::{HeaderValue, StatusCode};

use crate::Backend;
use affinity::Affinity;
use cors::Cors;
pub(crate) use pattern::{PathPattern, PathPatterns};
pub(crate) use read::ANNOTATIONS;
pub(crate) use serve::redirect;
pub(crate) use template::{Template, Variables};

/// What these annotations of one Ingress say.
#[derive(Debug, Default)]
pub(crate) struct Tuning {
    use_regex: bool,
    rewrite: Option<Template>,
    forwarded_prefix: Option<HeaderValue>,
    app_root: Option<String>,
    redirect: Option<(StatusCode, Template)>,
    upstream_host: Option<String>,
    body_bytes: Option<u64>,
    connect_timeout: Option<Duration>,
    response_timeout: Option<Duration>,
    protocol: Option<Protocol>,
    cors: Option<Cors>,
    affinity: Option<Affinity>,
}

/// What endpoints speak.
#[derive(Debug, Clone, Copy)]
struct Protocol {
    is_http2: bool,
    is_tls: bool,
}

impl Tuning {
    /// Whether the paths of its rules are regular expressions.
    pub(crate) fn has_patterns(&self) -> bool {
        self.use_regex || self.rewrite.is_some()
    }

    /// Says how a backend of the Ingress is connected to.
    pub(crate) fn adjust(&self, backend: &mut Backend) {
        backend.connect_timeout = self.connect_timeout;
        if let Some(Protocol { is_http2, is_tls }) = self.protocol {
            (backend.http2, backend.tls) = (is_http2, is_tls.then(|| "".into()));
        }
    }
}
