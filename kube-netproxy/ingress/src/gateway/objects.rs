//! Gateway API types, limited to the fields that this proxy reads.

use std::borrow::Cow;
use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::Resource;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The Gateway API's API group.
pub(crate) const GROUP: &str = "gateway.networking.k8s.io";

/// The `spec` of a Gateway API kind, with the kind's names.
pub(crate) trait GatewayApiSpec:
    Debug + Clone + Default + DeserializeOwned + Send + Sync + 'static
{
    const KIND: &'static str;
    const PLURAL: &'static str;
    /// The oldest API version that every installation of this kind serves.
    const VERSION: &'static str = "v1";
}

/// A Gateway API object with a typed `spec` and an untyped `status`.
#[derive(Debug, Clone, Deserialize)]
#[serde(bound = "S: GatewayApiSpec")]
pub(crate) struct GatewayApiObject<S> {
    #[serde(default)]
    pub(crate) metadata: ObjectMeta,
    #[serde(default)]
    pub(crate) spec: S,
    #[serde(default)]
    pub(crate) status: Value,
}

impl<S: GatewayApiSpec> Resource for GatewayApiObject<S> {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        S::KIND.into()
    }

    fn group((): &()) -> Cow<'_, str> {
        GROUP.into()
    }

    fn version((): &()) -> Cow<'_, str> {
        S::VERSION.into()
    }

    fn plural((): &()) -> Cow<'_, str> {
        S::PLURAL.into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// Implements `GatewayApiSpec` for each spec type, with its kind, plural and version.
macro_rules! kinds {
    ($($spec:ident: $kind:literal, $plural:literal, $version:literal;)*) => {
        $(impl GatewayApiSpec for $spec {
            const KIND: &'static str = $kind;
            const PLURAL: &'static str = $plural;
            const VERSION: &'static str = $version;
        })*
    };
}

kinds! {
    GatewayClassSpec: "GatewayClass", "gatewayclasses", "v1";
    GatewaySpec: "Gateway", "gateways", "v1";
    HttpRouteSpec: "HTTPRoute", "httproutes", "v1";
    GrpcRouteSpec: "GRPCRoute", "grpcroutes", "v1";
    ReferenceGrantSpec: "ReferenceGrant", "referencegrants", "v1beta1";
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct GatewayClassSpec {
    pub(crate) controller_name: String,
    pub(crate) parameters_ref: Option<Value>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct GatewaySpec {
    pub(crate) gateway_class_name: String,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) addresses: Vec<GatewayAddress>,
    infrastructure: Value,
    tls: Value,
}

impl GatewaySpec {
    /// Whether `tls.frontend` requires client certificates on `port`.
    pub(crate) fn validates_clients(&self, port: u32) -> bool {
        let frontend = &self.tls["frontend"];
        let per_port =
            frontend["perPort"].as_array().into_iter().flatten().find(|entry| entry["port"] == port);
        !per_port.map_or(&frontend["default"], |per_port| &per_port["tls"])["validation"].is_null()
    }

    pub(crate) fn has_parameters(&self) -> bool {
        !self.infrastructure["parametersRef"].is_null()
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayAddress {
    pub(crate) value: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Listener {
    pub(crate) name: String,
    pub(crate) hostname: Option<String>,
    pub(crate) port: u32,
    pub(crate) protocol: String,
    pub(crate) tls: Option<ListenerTlsConfig>,
    pub(crate) allowed_routes: AllowedRoutes,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ListenerTlsConfig {
    pub(crate) mode: Option<String>,
    pub(crate) certificate_refs: Vec<GatewayObjectReference>,
    pub(crate) frontend_validation: Value,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AllowedRoutes {
    pub(crate) namespaces: AllowedNamespaces,
    pub(crate) kinds: Vec<RouteGroupKind>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct AllowedNamespaces {
    pub(crate) from: Option<String>,
    pub(crate) selector: Option<LabelSelector>,
}

/// An entry of a listener's `allowedRoutes.kinds`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RouteGroupKind {
    pub(crate) group: Option<String>,
    pub(crate) kind: String,
}

/// A reference to another object, by group, kind, namespace and name.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayObjectReference {
    pub(crate) group: Option<String>,
    pub(crate) kind: Option<String>,
    pub(crate) name: String,
    pub(crate) namespace: Option<String>,
}

/// A route's reference to a parent Gateway or one of its listeners.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ParentReference {
    pub(crate) section_name: Option<String>,
    pub(crate) port: Option<u32>,
    #[serde(flatten)]
    pub(crate) object: GatewayObjectReference,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HttpRouteSpec {
    /// Kept as raw JSON, because the route's status must repeat each `parentRef` unchanged.
    pub(crate) parent_refs: Vec<Value>,
    pub(crate) hostnames: Vec<String>,
    pub(crate) rules: Vec<HttpRule>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HttpRule {
    pub(crate) matches: Vec<HttpMatch>,
    pub(crate) filters: Vec<HttpRouteFilter>,
    pub(crate) backend_refs: Vec<BackendRef>,
    pub(crate) timeouts: HttpRouteTimeouts,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HttpMatch {
    pub(crate) path: Option<NameValueMatch>,
    pub(crate) headers: Vec<NameValueMatch>,
    pub(crate) query_params: Vec<NameValueMatch>,
    pub(crate) method: Option<String>,
}

/// A name and value with an optional match type, used for path, header and query matches and for header modifiers.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NameValueMatch {
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
    pub(crate) name: String,
    pub(crate) value: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HttpRouteTimeouts {
    pub(crate) request: Option<String>,
    pub(crate) backend_request: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct BackendRef {
    pub(crate) port: Option<i32>,
    pub(crate) weight: Option<u32>,
    pub(crate) filters: Vec<HttpRouteFilter>,
    #[serde(flatten)]
    pub(crate) object: GatewayObjectReference,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct HttpRouteFilter {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) request_header_modifier: Option<HeaderModifier>,
    pub(crate) response_header_modifier: Option<HeaderModifier>,
    pub(crate) request_mirror: Option<RequestMirror>,
    pub(crate) request_redirect: Option<RequestRedirect>,
    pub(crate) url_rewrite: Option<UrlRewrite>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct HeaderModifier {
    pub(crate) set: Vec<NameValueMatch>,
    pub(crate) add: Vec<NameValueMatch>,
    pub(crate) remove: Vec<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RequestMirror {
    pub(crate) backend_ref: BackendRef,
    pub(crate) percent: Option<u32>,
    pub(crate) fraction: Option<Fraction>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct Fraction {
    pub(crate) numerator: u32,
    pub(crate) denominator: Option<u32>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct RequestRedirect {
    pub(crate) scheme: Option<String>,
    pub(crate) hostname: Option<String>,
    pub(crate) path: Option<PathModifier>,
    pub(crate) port: Option<u16>,
    pub(crate) status_code: Option<u16>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct UrlRewrite {
    pub(crate) hostname: Option<String>,
    pub(crate) path: Option<PathModifier>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PathModifier {
    pub(crate) replace_full_path: Option<String>,
    pub(crate) replace_prefix_match: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct GrpcRouteSpec {
    pub(crate) parent_refs: Vec<Value>,
    pub(crate) hostnames: Vec<String>,
    pub(crate) rules: Vec<GrpcRule>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct GrpcRule {
    pub(crate) matches: Vec<GrpcMatch>,
    pub(crate) filters: Vec<HttpRouteFilter>,
    pub(crate) backend_refs: Vec<BackendRef>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GrpcMatch {
    pub(crate) method: GrpcMethod,
    pub(crate) headers: Vec<NameValueMatch>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GrpcMethod {
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
    pub(crate) service: Option<String>,
    pub(crate) method: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReferenceGrantSpec {
    /// The kinds and namespaces whose objects this ReferenceGrant allows to refer to `to`.
    pub(crate) from: Vec<GatewayObjectReference>,
    /// The objects that may be referenced. An empty name means all objects of the kind.
    pub(crate) to: Vec<GatewayObjectReference>,
}
