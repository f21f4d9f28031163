//! A common representation of all route kinds.

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::ApiResource;
use serde_json::Value;

use super::pattern::REGULAR_EXPRESSION;
use crate::resources::gateway_api::{
    GatewayApiObject, GatewayApiSpec, GrpcMatch, GrpcRouteSpec, GrpcRule, HttpMatch, HttpRouteSpec, HttpRule,
    NameValueMatch, TcpRouteSpec, TlsRouteSpec, UdpRouteSpec,
};

/// An internal path match type that matches a method name in any gRPC service.
pub(super) const GRPC_METHOD_MATCH: &str = "Method";
/// The regular expression for a service or method that a gRPC match leaves open.
const ANY_SEGMENT: &str = "[^/]+";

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

    pub(super) fn created(&self) -> Option<Timestamp> {
        self.metadata.creation_timestamp.as_ref().map(|time| time.0)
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

fn http_match(grpc_match: &GrpcMatch) -> HttpMatch {
    HttpMatch { path: path_match(grpc_match), headers: grpc_match.headers.clone(), ..HttpMatch::default() }
}

/// Converts a gRPC method match to a match on the path `/service/method`. Returns `None` if it matches all calls.
fn path_match(grpc_match: &GrpcMatch) -> Option<NameValueMatch> {
    let spec = &grpc_match.method;
    let match_type = spec.kind.as_deref().unwrap_or("Exact");

    let (path_type, value) = match (spec.service.as_deref(), spec.method.as_deref()) {
        (None, None) => return None,
        (service, method) if match_type == REGULAR_EXPRESSION => {
            let service = service.unwrap_or(ANY_SEGMENT);
            let method = method.unwrap_or(ANY_SEGMENT);
            (REGULAR_EXPRESSION, format!("/(?:{service})/(?:{method})"))
        }
        (Some(service), Some(method)) => ("Exact", format!("/{service}/{method}")),
        (Some(service), None) => ("PathPrefix", format!("/{service}")),
        (None, Some(method)) => (GRPC_METHOD_MATCH, method.to_owned()),
    };

    // An unknown match type is passed on, so that compiling the rule reports it.
    let kind = if match_type == "Exact" { path_type } else { match_type };
    Some(NameValueMatch { kind: Some(kind.to_owned()), name: String::new(), value: Some(value) })
}
