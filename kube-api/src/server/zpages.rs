//! The `/statusz` and `/flagz` endpoints.

use http::{HeaderValue, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::config::Config;
use kube_api_schema::gates::BehaviorGate;
use kube_shared_telemetry::zpages::{Flags, ZPage, ZPages};

use super::ApiServerState;
use super::call::ApiRequest;
use super::non_resource::not_found;

/// A page and the feature gate that enables it.
struct GatedPage {
    page: ZPage,
    path: &'static str,
    gate: BehaviorGate,
}

const PAGES: &[GatedPage] = &[
    GatedPage { page: ZPage::Flagz, path: "/flagz", gate: BehaviorGate::ComponentFlagz },
    GatedPage { page: ZPage::Statusz, path: "/statusz", gate: BehaviorGate::ComponentStatusz },
];

/// Describes an API server that starts now.
pub(super) fn describe(config: &Config, flags: Flags) -> ZPages {
    ZPages {
        component: "apiserver",
        started: config.clock.now(),
        version: config.feature_gates.level().version().to_owned(),
        paths: &["/flagz", "/healthz", "/livez", "/metrics", "/readyz", "/statusz", "/version"],
        flags,
    }
}

impl ApiServerState {
    /// Returns the paths of the pages whose feature gate is enabled.
    pub(super) fn enabled_zpages(&self) -> Vec<&'static str> {
        PAGES.iter().filter(|gated| self.registry.has_gate(gated.gate)).map(|gated| gated.path).collect()
    }

    /// Serves a page, or 404 if its feature gate is disabled.
    pub(super) fn zpage(&self, call: &ApiRequest, page: ZPage) -> Response<Body> {
        let is_enabled = PAGES.iter().any(|gated| gated.page == page && self.registry.has_gate(gated.gate));
        if !is_enabled {
            return not_found();
        }

        let accept = call.parts.headers.get(http::header::ACCEPT).and_then(|accept| accept.to_str().ok());
        let now = self.registry.config.clock.now();
        let Some(rendered) = self.zpages.render(page, accept.unwrap_or_default(), now) else {
            return not_found();
        };

        let mut response = Response::new(Body::from(rendered.body));
        *response.status_mut() = StatusCode::from_u16(rendered.code).unwrap_or_default();
        for (name, value) in rendered.headers {
            response.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        response
    }
}
