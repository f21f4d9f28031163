//! Content that the program around a kubelet adds to the kubelet's API.

use std::sync::Arc;

use http::{HeaderMap, HeaderValue, Response, StatusCode};
use kube_shared_telemetry::prometheus::TextEncoder;
use kube_shared_telemetry::zpages::{ZPage, ZPages};

use super::{Body, KubeletServer, json, not_found, text};

/// Content that the program around a kubelet adds to the kubelet's API.
#[derive(Clone, Default)]
pub struct HostPages {
    /// Returns the body of `/healthz/machine`. Without it, that path is not found.
    pub health: Option<Arc<dyn Fn() -> serde_json::Value + Send + Sync>>,
    /// Appends metrics to `/metrics`.
    pub metrics: Option<fn(&mut TextEncoder)>,
    /// The content of `/statusz` and `/flagz`. Without it, those paths are not found.
    pub zpages: Option<Arc<ZPages>>,
}

impl std::fmt::Debug for HostPages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HostPages").finish_non_exhaustive()
    }
}

impl HostPages {
    pub(super) fn health(&self) -> Response<Body> {
        match &self.health {
            Some(health) => json(&health()),
            None => not_found(),
        }
    }
}

/// Adds the surrounding program's content to a server.
#[must_use]
pub fn with_host_pages(server: KubeletServer, host_pages: HostPages) -> KubeletServer {
    KubeletServer { host_pages, ..server }
}

impl KubeletServer {
    pub(super) fn zpage(&self, page: ZPage, headers: &HeaderMap) -> Response<Body> {
        let accept = headers.get(http::header::ACCEPT).and_then(|accept| accept.to_str().ok());
        let Some(pages) = &self.host_pages.zpages else { return not_found() };
        let Some(rendered) = pages.render(page, accept.unwrap_or_default(), self.clock.now()) else {
            return not_found();
        };

        let mut response = text(StatusCode::from_u16(rendered.code).unwrap_or_default(), &rendered.body);
        for (name, value) in rendered.headers {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::super::route::KubeletRoute;

    #[test]
    fn zpages_need_their_own_node_subresources() {
        for (path, subresource) in [("/statusz", "statusz"), ("/flagz", "configz")] {
            let route = KubeletRoute::parse(&http::Method::GET, &path.parse().unwrap()).unwrap();
            assert_eq!(route.access().subresources, [subresource]);
        }
    }
}
