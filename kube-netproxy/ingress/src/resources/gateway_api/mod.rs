//! Gateway API types, limited to the fields that this proxy reads.

mod policy;
mod route;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use kube::Resource;
use kube_ctrl_informer::Key;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

pub(crate) use policy::{BackendTlsPolicySpec, SubjectAltName};
pub(crate) use route::{
    BackendRef, Cors, Fraction, GrpcMatch, GrpcMethod, GrpcRouteSpec, GrpcRule, HeaderModifier, HttpMatch,
    HttpRouteFilter, HttpRouteSpec, HttpRule, NameValueMatch, PathModifier, RequestMirror, RequestRedirect,
    TcpRouteSpec, TlsRouteSpec, UdpRouteSpec,
};

/// The Gateway API's API group.
pub(crate) const GROUP: &str = "gateway.networking.k8s.io";

/// The `spec` of a Gateway API kind, with the kind's names.
pub(crate) trait GatewayApiSpec:
    Debug + Clone + Default + DeserializeOwned + Send + Sync + 'static
{
    const KIND: &'static str;
    const PLURAL: &'static str;
    const SHORT_NAMES: &'static [&'static str] = &[];
    /// The versions of the standard channel, beginning with [`Self::VERSION`].
    const SERVED_VERSIONS: &'static [&'static str] = &["v1"];
    /// The version that is stored, and that the proxy reads.
    const VERSION: &'static str = Self::SERVED_VERSIONS[0];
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

pub(crate) type BackendTlsPolicy = GatewayApiObject<BackendTlsPolicySpec>;
pub(crate) type ListenerSet = GatewayApiObject<ListenerSetSpec>;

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

impl GatewayApiSpec for GatewayClassSpec {
    const KIND: &'static str = "GatewayClass";
    const PLURAL: &'static str = "gatewayclasses";
    const SHORT_NAMES: &'static [&'static str] = &["gc"];
    const SERVED_VERSIONS: &'static [&'static str] = &["v1", "v1beta1"];
}

impl GatewayApiSpec for GatewaySpec {
    const KIND: &'static str = "Gateway";
    const PLURAL: &'static str = "gateways";
    const SHORT_NAMES: &'static [&'static str] = &["gtw"];
    const SERVED_VERSIONS: &'static [&'static str] = &["v1", "v1beta1"];
}

impl GatewayApiSpec for ListenerSetSpec {
    const KIND: &'static str = "ListenerSet";
    const PLURAL: &'static str = "listenersets";
    const SHORT_NAMES: &'static [&'static str] = &["lset"];
}

impl GatewayApiSpec for HttpRouteSpec {
    const KIND: &'static str = "HTTPRoute";
    const PLURAL: &'static str = "httproutes";
    const SERVED_VERSIONS: &'static [&'static str] = &["v1", "v1beta1"];
}

impl GatewayApiSpec for GrpcRouteSpec {
    const KIND: &'static str = "GRPCRoute";
    const PLURAL: &'static str = "grpcroutes";
}

impl GatewayApiSpec for TlsRouteSpec {
    const KIND: &'static str = "TLSRoute";
    const PLURAL: &'static str = "tlsroutes";
}

impl GatewayApiSpec for TcpRouteSpec {
    const KIND: &'static str = "TCPRoute";
    const PLURAL: &'static str = "tcproutes";
}

impl GatewayApiSpec for UdpRouteSpec {
    const KIND: &'static str = "UDPRoute";
    const PLURAL: &'static str = "udproutes";
}

impl GatewayApiSpec for ReferenceGrantSpec {
    const KIND: &'static str = "ReferenceGrant";
    const PLURAL: &'static str = "referencegrants";
    const SHORT_NAMES: &'static [&'static str] = &["refgrant"];
    const SERVED_VERSIONS: &'static [&'static str] = &["v1beta1", "v1"];
}

impl GatewayApiSpec for BackendTlsPolicySpec {
    const KIND: &'static str = "BackendTLSPolicy";
    const PLURAL: &'static str = "backendtlspolicies";
    const SHORT_NAMES: &'static [&'static str] = &["btlspolicy"];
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
    pub(crate) infrastructure: Infrastructure,
    tls: Option<GatewayTlsConfig>,
}

/// A Gateway's `spec.tls`. None of its settings is supported, so the proxy only has to notice them.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct GatewayTlsConfig {
    frontend: FrontendTlsConfig,
    backend: GatewayBackendTls,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct FrontendTlsConfig {
    default: TlsConfig,
    per_port: Vec<TlsPortConfig>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct TlsPortConfig {
    port: u32,
    tls: TlsConfig,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct TlsConfig {
    validation: Option<IgnoredAny>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct GatewayBackendTls {
    client_certificate_ref: Option<IgnoredAny>,
}

impl GatewaySpec {
    /// Whether `tls.frontend` requires client certificates on `port`.
    pub(crate) fn validates_clients(&self, port: u32) -> bool {
        let Some(GatewayTlsConfig { frontend, .. }) = &self.tls else { return false };

        // An entry for the port replaces the default, even if it has no validation.
        let settings = match frontend.per_port.iter().find(|entry| entry.port == port) {
            Some(entry) => &entry.tls,
            None => &frontend.default,
        };
        settings.validation.is_some()
    }

    /// Whether the Gateway has an `infrastructure.parametersRef`.
    pub(crate) fn has_parameters(&self) -> bool {
        self.infrastructure.parameters_ref.is_some()
    }

    /// Whether the Gateway names a client certificate for its connections to backends.
    pub(crate) fn has_client_certificate(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.backend.client_certificate_ref.is_some())
    }
}

/// A Gateway's `spec.infrastructure`, whose labels and annotations are copied to its Service.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Infrastructure {
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: BTreeMap<String, String>,
    parameters_ref: Option<Value>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ListenerSetSpec {
    pub(crate) parent_ref: GatewayObjectReference,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct GatewayAddress {
    #[serde(rename = "type")]
    pub(crate) kind: Option<String>,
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
    /// The predecessor of the Gateway's `tls.frontend`, which objects from older CRDs may still have.
    pub(crate) frontend_validation: Value,
    pub(crate) options: BTreeMap<String, String>,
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

impl GatewayObjectReference {
    /// Returns the key of a parent, if it has this Gateway API kind. `namespace` is the referrer's.
    pub(crate) fn gateway_api_key(&self, kind: &str, namespace: &str) -> Option<Key> {
        let referenced_group = self.group.as_deref().unwrap_or(GROUP);
        let referenced_kind = self.kind.as_deref().unwrap_or(GatewaySpec::KIND);
        if referenced_group != GROUP || referenced_kind != kind {
            return None;
        }
        Some(Key::new(self.namespace.as_deref().unwrap_or(namespace), &self.name))
    }

    /// Whether the group is the core group, which is the default everywhere but in a reference to a parent.
    pub(crate) fn is_core_group(&self) -> bool {
        self.group.as_deref().is_none_or(str::is_empty)
    }
}

/// A reference to an object or one of its sections: a route's parent, or a policy's target.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ParentReference {
    pub(crate) section_name: Option<String>,
    pub(crate) port: Option<u32>,
    #[serde(flatten)]
    pub(crate) object: GatewayObjectReference,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ReferenceGrantSpec {
    /// The kinds and namespaces whose objects this ReferenceGrant allows to refer to `to`.
    pub(crate) from: Vec<GatewayObjectReference>,
    /// The objects that may be referenced. An empty name means all objects of the kind.
    pub(crate) to: Vec<GatewayObjectReference>,
}
