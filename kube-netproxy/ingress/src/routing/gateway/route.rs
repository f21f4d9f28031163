//! A common representation of all route kinds.
//!
//! An HTTPRoute can express everything that the other kinds can, so each route is converted to one, and the rest of
//! the plan handles a single type.

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::ApiResource;
use serde_json::Value;

use super::grpc;
use crate::resources::gateway_api::{
    GatewayApiObject, GatewayApiSpec, GrpcRouteSpec, HttpRouteSpec, HttpRule, TcpRouteSpec, TlsRouteSpec,
    UdpRouteSpec,
};

/// A route of any kind, with its rules converted to those of an HTTPRoute.
#[derive(Debug, Clone)]
pub(crate) struct GatewayRoute {
    pub(super) kind: RouteKind,
    /// The API resource to which the route's status is written.
    pub(super) resource: ApiResource,
    pub(super) metadata: ObjectMeta,
    /// The stored status. It stays JSON, because the entries of other controllers are written back unchanged.
    pub(super) status: Value,
    /// The `parentRefs`. They stay JSON, because the status must repeat each one unchanged.
    pub(super) parents: Vec<Value>,
    /// The hosts that the route serves. Empty means those of the listener.
    pub(super) hostnames: Vec<String>,
    pub(super) rules: Vec<HttpRule>,
}

impl GatewayRoute {
    pub(super) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// Returns `namespace/name`, which breaks the tie between conflicting routes of the same age.
    pub(super) fn namespaced_name(&self) -> String {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        format!("{}/{name}", self.namespace())
    }

    /// Returns the creation time. Of two conflicting routes, the older one wins.
    pub(super) fn created(&self) -> Option<Timestamp> {
        self.metadata.creation_timestamp.as_ref().map(|time| time.0)
    }

    /// Returns a reference to the route, as an Event needs it.
    pub(super) fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(self.resource.api_version.clone()),
            kind: Some(self.kind.as_str().to_owned()),
            namespace: self.metadata.namespace.clone(),
            name: self.metadata.name.clone(),
            uid: self.metadata.uid.clone(),
            ..ObjectReference::default()
        }
    }
}

impl<S: RouteSpec> From<&GatewayApiObject<S>> for GatewayRoute {
    fn from(route: &GatewayApiObject<S>) -> Self {
        let spec = route.spec.to_http();
        Self {
            kind: S::ROUTE_KIND,
            resource: ApiResource::erase::<GatewayApiObject<S>>(&()),
            metadata: route.metadata.clone(),
            status: route.status.clone(),
            parents: spec.parent_refs,
            hostnames: spec.hostnames,
            rules: spec.rules,
        }
    }
}

/// The kind of object that a route was converted from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RouteKind {
    Http,
    Grpc,
    Tls,
    Tcp,
    Udp,
}

impl RouteKind {
    /// Returns the kind's name in the API, such as `HTTPRoute`.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Http => HttpRouteSpec::KIND,
            Self::Grpc => GrpcRouteSpec::KIND,
            Self::Tls => TlsRouteSpec::KIND,
            Self::Tcp => TcpRouteSpec::KIND,
            Self::Udp => UdpRouteSpec::KIND,
        }
    }

    /// Returns whether the route forwards HTTP requests, as opposed to whole connections or datagrams.
    pub(super) fn carries_http(self) -> bool {
        matches!(self, Self::Http | Self::Grpc)
    }

    /// Returns the `protocol` that the Service port of a backend must have.
    pub(super) fn transport(self) -> &'static str {
        match self {
            Self::Http | Self::Grpc | Self::Tls | Self::Tcp => "TCP",
            Self::Udp => "UDP",
        }
    }
}

/// The spec of a route kind.
pub(crate) trait RouteSpec: GatewayApiSpec {
    const ROUTE_KIND: RouteKind;

    /// Returns the spec of an HTTPRoute with the same parents, hosts and backends.
    fn to_http(&self) -> HttpRouteSpec;
}

impl RouteSpec for HttpRouteSpec {
    const ROUTE_KIND: RouteKind = RouteKind::Http;

    fn to_http(&self) -> HttpRouteSpec {
        self.clone()
    }
}

impl RouteSpec for GrpcRouteSpec {
    const ROUTE_KIND: RouteKind = RouteKind::Grpc;

    fn to_http(&self) -> HttpRouteSpec {
        HttpRouteSpec {
            parent_refs: self.parent_refs.clone(),
            hostnames: self.hostnames.clone(),
            rules: self.rules.iter().map(grpc::to_http_rule).collect(),
        }
    }
}

impl RouteSpec for TlsRouteSpec {
    const ROUTE_KIND: RouteKind = RouteKind::Tls;

    fn to_http(&self) -> HttpRouteSpec {
        self.0.clone()
    }
}

impl RouteSpec for TcpRouteSpec {
    const ROUTE_KIND: RouteKind = RouteKind::Tcp;

    fn to_http(&self) -> HttpRouteSpec {
        self.0.clone()
    }
}

impl RouteSpec for UdpRouteSpec {
    const ROUTE_KIND: RouteKind = RouteKind::Udp;

    fn to_http(&self) -> HttpRouteSpec {
        self.0.clone()
    }
}
