//! The Gateway API CRDs, for clusters that do not have them installed.

mod gateway;
mod http_filter;
mod policy;
mod reference;
mod route;
mod schema;
mod status;

use serde_json::{Value, json};

use self::schema::{Schema, object};
use super::gateway_api::{
    BackendTlsPolicySpec, GROUP, GatewayApiSpec, GatewayClassSpec, GatewaySpec, GrpcRouteSpec, HttpRouteSpec,
    ListenerSetSpec, ReferenceGrantSpec, TcpRouteSpec, TlsRouteSpec, UdpRouteSpec,
};

/// The release of the Gateway API whose standard channel the schemas describe.
const BUNDLE_VERSION: &str = "v1.6.1";
/// Installed CRDs are replaced only by a higher revision, so raise this with every change of a schema.
const REVISION: &str = "2";
/// The annotation that holds the revision of the [bundled CRDs](definitions), a number.
pub const REVISION_ANNOTATION: &str = "cluster.local/crd-revision";

/// A printer column's name and JSONPath.
type Column = (&'static str, &'static str);
const ACCEPTED: Column = ("Accepted", ".status.conditions[?(@.type==\"Accepted\")].status");
const PROGRAMMED: Column = ("Programmed", ".status.conditions[?(@.type==\"Programmed\")].status");
const HOSTNAMES: Column = ("Hostnames", ".spec.hostnames");

/// Returns the CRDs of all kinds in the standard channel of Gateway API v1.6.1.
///
/// They have the versions, defaults and validation of upstream's CRDs, which may replace them at any time,
/// but no descriptions.
#[doc(alias("crds", "CustomResourceDefinition"))]
#[must_use]
pub fn definitions() -> Vec<Value> {
    let class_columns = [("Controller", ".spec.controllerName"), ACCEPTED];
    let columns =
        [("Class", ".spec.gatewayClassName"), ("Address", ".status.addresses[*].value"), PROGRAMMED];
    vec![
        crd::<GatewayClassSpec>(gateway::class(), Some(status::gateway_class()), &class_columns),
        crd::<GatewaySpec>(gateway::gateway(), Some(status::gateway()), &columns),
        crd::<HttpRouteSpec>(route::http(), Some(status::route()), &[HOSTNAMES]),
        crd::<GrpcRouteSpec>(route::grpc(), Some(status::route()), &[HOSTNAMES]),
        crd::<ReferenceGrantSpec>(policy::reference_grant(), None, &[]),
        crd::<TlsRouteSpec>(route::tls(), Some(status::route()), &[]),
        crd::<TcpRouteSpec>(route::transport(), Some(status::route()), &[]),
        crd::<UdpRouteSpec>(route::transport(), Some(status::route()), &[]),
        crd::<BackendTlsPolicySpec>(policy::backend_tls(), Some(status::policy()), &[]),
        crd::<ListenerSetSpec>(
            gateway::listener_set(),
            Some(status::listener_set()),
            &[ACCEPTED, PROGRAMMED],
        ),
    ]
}

/// Returns a GatewayClass named `name` for this crate's proxy; `controller` is the controller name of its
/// configuration.
#[must_use]
pub fn gateway_class(name: &str, controller: &str) -> Value {
    json!({"apiVersion": format!("{GROUP}/v1"), "kind": GatewayClassSpec::KIND, "metadata": {"name": name}, "spec": {"controllerName": controller}})
}

fn crd<S: GatewayApiSpec>(spec: Schema, status: Option<Schema>, columns: &[Column]) -> Value {
    let subresources = if status.is_some() { json!({"status": {}}) } else { json!({}) };
    let schema =
        status.into_iter().fold(object().required("spec", spec), |root, status| root.field("status", status));
    let mut columns: Vec<_> = columns
        .iter()
        .map(|(name, path)| json!({"name": name, "type": "string", "jsonPath": path}))
        .collect();
    columns.push(json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}));
    let version = |name: &&str| {
        json!({"name": name, "served": true, "storage": *name == S::VERSION, "subresources": subresources,
            "schema": {"openAPIV3Schema": schema}, "additionalPrinterColumns": columns})
    };
    let versions: Vec<_> = S::SERVED_VERSIONS.iter().map(version).collect();
    let names = json!({"kind": S::KIND, "listKind": format!("{}List", S::KIND), "plural": S::PLURAL,
        "singular": S::KIND.to_lowercase(), "shortNames": S::SHORT_NAMES, "categories": ["gateway-api"]});
    let scope = if S::KIND == GatewayClassSpec::KIND { "Cluster" } else { "Namespaced" };
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": metadata(S::PLURAL), "spec": {"group": GROUP, "scope": scope, "names": names, "versions": versions}})
}

fn metadata(plural: &str) -> Value {
    // Installers recognize these CRDs by the text of the approval, so it must never change.
    let annotations = json!({"api-approved.kubernetes.io": "unapproved, made by a proxy for the fields that it serves",
        "gateway.networking.k8s.io/bundle-version": BUNDLE_VERSION, "gateway.networking.k8s.io/channel": "standard",
        REVISION_ANNOTATION: REVISION});
    let mut metadata = json!({"name": format!("{plural}.{GROUP}"), "annotations": annotations});
    if plural == BackendTlsPolicySpec::PLURAL {
        metadata["labels"] = json!({"gateway.networking.k8s.io/policy": "Direct"});
    }
    metadata
}
