//! A common representation of HTTPRoutes and GRPCRoutes.

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::objects::{
    GROUP, GatewayApiObject, GatewayApiSpec, GrpcMatch, GrpcRouteSpec, GrpcRule, HttpMatch, HttpRouteSpec,
    HttpRouteTimeouts, HttpRule, NameValueMatch,
};
use super::pattern::REGULAR_EXPRESSION;

/// An internal path match type that matches a method name in any gRPC service.
pub(super) const GRPC_METHOD_MATCH: &str = "Method";

/// An HTTPRoute, or a GRPCRoute converted to HTTP rules.
#[derive(Debug, Clone)]
pub(crate) struct GatewayRoute {
    pub(super) kind: &'static str,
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
            api_version: Some(format!("{GROUP}/{}", HttpRouteSpec::VERSION)),
            kind: Some(self.kind.to_owned()),
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
            ..ObjectReference::default()
        }
    }

    pub(super) fn is_grpc(&self) -> bool {
        self.kind == GrpcRouteSpec::KIND
    }
}

impl From<&GatewayApiObject<HttpRouteSpec>> for GatewayRoute {
    fn from(route: &GatewayApiObject<HttpRouteSpec>) -> Self {
        Self {
            kind: HttpRouteSpec::KIND,
            metadata: route.metadata.clone(),
            status: route.status.clone(),
            parents: route.spec.parent_refs.clone(),
            hostnames: route.spec.hostnames.clone(),
            rules: route.spec.rules.clone(),
        }
    }
}

impl From<&GatewayApiObject<GrpcRouteSpec>> for GatewayRoute {
    fn from(route: &GatewayApiObject<GrpcRouteSpec>) -> Self {
        Self {
            kind: GrpcRouteSpec::KIND,
            metadata: route.metadata.clone(),
            status: route.status.clone(),
            parents: route.spec.parent_refs.clone(),
            hostnames: route.spec.hostnames.clone(),
            rules: route.spec.rules.iter().map(http_rule).collect(),
        }
    }
}

fn http_rule(rule: &GrpcRule) -> HttpRule {
    HttpRule {
        matches: rule.matches.iter().map(http_match).collect(),
        filters: rule.filters.clone(),
        backend_refs: rule.backend_refs.clone(),
        timeouts: HttpRouteTimeouts::default(),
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
