//! Routes of both kinds in one form.

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::objects::{
    GROUP, GrpcMatch, GrpcRouteSpec, GrpcRule, HttpMatch, HttpRouteSpec, HttpRule, Object, Spec, Timeouts,
    Typed,
};
use super::pattern::REGULAR;

/// How a path is compared that names a method of any gRPC service.
pub(super) const METHOD: &str = "Method";

/// A route of either kind.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub(super) kind: &'static str,
    pub(super) metadata: ObjectMeta,
    pub(super) status: Value,
    pub(super) parents: Vec<Value>,
    pub(super) hostnames: Vec<String>,
    pub(super) rules: Vec<HttpRule>,
}

impl Route {
    pub(super) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// `namespace/name`.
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

impl From<&Object<HttpRouteSpec>> for Route {
    fn from(route: &Object<HttpRouteSpec>) -> Self {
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

impl From<&Object<GrpcRouteSpec>> for Route {
    fn from(route: &Object<GrpcRouteSpec>) -> Self {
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
        timeouts: Timeouts::default(),
    }
}

/// A method of a service is a path.
fn http_match(wanted: &GrpcMatch) -> HttpMatch {
    let method = &wanted.method;
    let typed = |kind: &str, value: String| {
        let kind = method.kind.clone().filter(|kind| kind != "Exact").unwrap_or_else(|| kind.to_owned());
        Some(Typed { kind: Some(kind), name: String::new(), value: Some(value) })
    };
    let any = |part: &Option<String>| format!("(?:{})", part.as_deref().unwrap_or("[^/]+"));
    let path = match (&method.service, &method.method) {
        (Some(_), _) | (_, Some(_)) if method.kind.as_deref() == Some(REGULAR) => {
            typed(REGULAR, format!("/{}/{}", any(&method.service), any(&method.method)))
        }
        (Some(service), Some(method)) => typed("Exact", format!("/{service}/{method}")),
        (Some(service), None) => typed("PathPrefix", format!("/{service}")),
        (None, Some(method)) => typed(METHOD, method.clone()),
        (None, None) => None,
    };
    HttpMatch { path, headers: wanted.headers.clone(), ..HttpMatch::default() }
}
