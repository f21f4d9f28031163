//! The fields of Gateway API objects that diagnoses read.

use kube::api::ObjectMeta;
use serde::Deserialize;

use super::{Condition, Metadata};
use crate::diagnosis::kind::GATEWAY;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Gateway {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: GatewaySpec,
    pub(crate) status: GatewayStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GatewaySpec {
    pub(crate) listeners: Vec<Listener>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) hostname: Option<String>,
    pub(crate) port: i32,
    pub(crate) protocol: String,
    pub(crate) tls: ListenerTls,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ListenerTls {
    pub(crate) certificate_refs: Vec<CertificateRef>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct CertificateRef {
    /// An empty kind means `Secret`.
    pub(crate) kind: String,
    /// The default is the Gateway's namespace.
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayStatus {
    pub(crate) conditions: Vec<Condition>,
}

/// An HTTPRoute or a GRPCRoute.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayRoute {
    kind: String,
    metadata: ObjectMeta,
    pub(crate) spec: RouteSpec,
    pub(crate) status: RouteStatus,
}

impl GatewayRoute {
    /// Returns the backends of all rules.
    pub(crate) fn backends(&self) -> impl Iterator<Item = &BackendRef> {
        self.spec.rules.iter().flat_map(|rule| &rule.backend_refs)
    }

    /// Returns the namespace that a parent or backend reference means. The default is the route's own.
    pub(crate) fn resolve_namespace<'a>(&'a self, namespace: Option<&'a str>) -> &'a str {
        namespace.unwrap_or(self.namespace())
    }
}

impl Metadata for GatewayRoute {
    fn group(&self) -> &str {
        GATEWAY.group
    }

    fn kind(&self) -> &str {
        &self.kind
    }

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteSpec {
    pub(crate) parent_refs: Vec<ParentRef>,
    pub(crate) hostnames: Vec<String>,
    rules: Vec<RouteRule>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ParentRef {
    /// An empty kind means `Gateway`.
    pub(crate) kind: String,
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
    /// The name of one listener.
    pub(crate) section_name: Option<String>,
    pub(crate) port: Option<i32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RouteRule {
    backend_refs: Vec<BackendRef>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct BackendRef {
    group: String,
    kind: String,
    pub(crate) namespace: Option<String>,
    pub(crate) name: String,
    pub(crate) port: i32,
    pub(crate) weight: Option<i32>,
}

impl BackendRef {
    pub(crate) fn is_service(&self) -> bool {
        matches!(self.group.as_str(), "" | "core") && matches!(self.kind.as_str(), "" | "Service")
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RouteStatus {
    pub(crate) parents: Vec<RouteParentStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteParentStatus {
    pub(crate) parent_ref: ParentRef,
    pub(crate) conditions: Vec<Condition>,
}
