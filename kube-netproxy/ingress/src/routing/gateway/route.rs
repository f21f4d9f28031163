//! A common representation of all route kinds.

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::ApiResource;
use serde_json::Value;

use super::pattern::REGULAR_EXPRESSION;
use crate::resources::gateway_api::{
    GatewayApiObject, GatewayApiSpec, GrpcMatch, GrpcRouteSpec, GrpcRule, HttpMatch, HttpRouteSpec, HttpRule,
    NameValueMatch, TcpRouteSpec, TlsRouteSpec, UdpRouteSpec,
};

/// An internal path match type that matches a method name in any gRPC service.
pub(super) const GRPC_METHOD_MATCH: &str = "Method";

/// A route of any kind, with its rules converted to those of an HTTPRoute.
#[derive(Debug, Clone)]
pub(crate) struct GatewayRoute {
    pub(super) kind: &'static str,
    pub(super) resource: ApiResource,
    pub(super) metadata: ObjectMeta,
    pub(super) status: Value,
    pub(super) parents: Vec<Value>,
    pub(super) hostnames: Vec<String>,
    pub(super) rules: Vec<HttpRule>,
}

impl GatewayRoute {
    pub(super) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// Returns the route's `namespace/name`.
    pub(super) fn name(&self) -> String {
        format!("{}/{}", self.namespace(), self.metadata.name.as_deref().unwrap_or_default())
    }

    pub(super) fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(self.resource.api_version.clone()),
            kind: Some(self.kind.to_owned()),
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
            ..ObjectReference::default()
        }
    }

    /// Returns the protocol of the connections to the route's backends.
    pub(super) fn transport(&self) -> &'static str {
        if self.kind == UdpRouteSpec::KIND { "UDP" } else { "TCP" }
    }

    pub(super) fn is_grpc(&self) -> bool {
        self.kind == GrpcRouteSpec::KIND
    }

    pub(super) fn is_http(&self) -> bool {
        self.kind == HttpRouteSpec::KIND || self.is_grpc()
    }
}

/// The spec of a route kind.
pub(crate) trait RouteSpec: GatewayApiSpec {
    fn to_http(&self) -> HttpRouteSpec;
}

impl<S: RouteSpec> From<&GatewayApiObject<S>> for GatewayRoute {
    fn from(route: &GatewayApiObject<S>) -> Self {
        let HttpRouteSpec { parent_refs: parents, hostnames, rules } = route.spec.to_http();
        let metadata = route.metadata.clone();
        let status = route.status.clone();
        let resource = ApiResource::erase::<GatewayApiObject<S>>(&());
        Self { kind: S::KIND, resource, metadata, status, parents, hostnames, rules }
    }
}

impl RouteSpec for HttpRouteSpec {
    fn to_http(&self) -> HttpRouteSpec {
        self.clone()
    }
}

impl RouteSpec for GrpcRouteSpec {
    fn to_http(&self) -> HttpRouteSpec {
        let rules = self.rules.iter().map(http_rule).collect();
        HttpRouteSpec { parent_refs: self.parent_refs.clone(), hostnames: self.hostnames.clone(), rules }
    }
}

impl RouteSpec for TlsRouteSpec {
    fn to_http(&self) -> HttpRouteSpec {
        self.0.clone()
    }
}

impl RouteSpec for TcpRouteSpec {
    fn to_http(&self) -> HttpRouteSpec {
        self.0.clone()
    }
}

impl RouteSpec for UdpRouteSpec {
    fn to_http(&self) -> HttpRouteSpec {
        self.0.clone()
    }
}

fn http_rule(rule: &GrpcRule) -> HttpRule {
    HttpRule {
        matches: rule.matches.iter().map(http_match).collect(),
        filters: rule.filters.clone(),
        backend_refs: rule.backend_refs.clone(),
        session_persistence: rule.session_persistence.clone(),
        ..HttpRule::default()
    }
}

/// Converts a gRPC match to an HTTP match on the path `/service/method`.
fn http_match(grpc_match: &GrpcMatch) -> HttpMatch {
    let method = &grpc_match.method;
    let typed = |kind: &str, value: String| {
        let kind = method.kind.clone().filter(|kind| kind != "Exact").unwrap_or_else(|| kind.to_owned());
        Some(NameValueMatch { kind: Some(kind), name: String::new(), value: Some(value) })
    };
    let any = |part: &Option<String>| format!("(?:{})", part.as_deref().unwrap_or("[^/]+"));
    let path = match (&method.service, &method.method) {
        (Some(_), _) | (_, Some(_)) if method.kind.as_deref() == Some(REGULAR_EXPRESSION) => {
            typed(REGULAR_EXPRESSION, format!("/{}/{}", any(&method.service), any(&method.method)))
        }
        (Some(service), Some(method)) => typed("Exact", format!("/{service}/{method}")),
        (Some(service), None) => typed("PathPrefix", format!("/{service}")),
        (None, Some(method)) => typed(GRPC_METHOD_MATCH, method.clone()),
        (None, None) => None,
    };
    HttpMatch { path, headers: grpc_match.headers.clone(), ..HttpMatch::default() }
}
