//! The Gateway API CRDs, for clusters that do not have them installed.
//!
//! `schema` is a builder for OpenAPI schemas, with which the other modules describe each kind's `spec` and `status`.
//! Their lengths, patterns and validation rules follow upstream's CRDs.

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
/// Installers recognize these CRDs by the text of their API approval, so it must never change.
const APPROVAL: &str = "unapproved, made by a proxy for the fields that it serves";

/// A column that `kubectl get` prints.
struct Column {
    name: &'static str,
    json_path: &'static str,
}

const ACCEPTED: Column =
    Column { name: "Accepted", json_path: ".status.conditions[?(@.type==\"Accepted\")].status" };
const PROGRAMMED: Column =
    Column { name: "Programmed", json_path: ".status.conditions[?(@.type==\"Programmed\")].status" };
const ADDRESS: Column = Column { name: "Address", json_path: ".status.addresses[*].value" };
const CLASS: Column = Column { name: "Class", json_path: ".spec.gatewayClassName" };
const CONTROLLER: Column = Column { name: "Controller", json_path: ".spec.controllerName" };
const HOSTNAMES: Column = Column { name: "Hostnames", json_path: ".spec.hostnames" };

/// Returns the CRDs of all kinds in the standard channel of Gateway API v1.6.1.
///
/// They have the versions, defaults and validation of upstream's CRDs, which may replace them at any time,
/// but no descriptions.
#[doc(alias("crds", "CustomResourceDefinition"))]
#[must_use]
pub fn definitions() -> Vec<Value> {
    vec![
        crd::<GatewayClassSpec>(gateway::class(), Some(status::gateway_class()), &[CONTROLLER, ACCEPTED]),
        crd::<GatewaySpec>(gateway::gateway(), Some(status::gateway()), &[CLASS, ADDRESS, PROGRAMMED]),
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
    json!({
        "apiVersion": format!("{GROUP}/v1"),
        "kind": GatewayClassSpec::KIND,
        "metadata": {"name": name},
        "spec": {"controllerName": controller},
    })
}

fn crd<S: GatewayApiSpec>(spec: Schema, status: Option<Schema>, columns: &[Column]) -> Value {
    let mut schema = object().required("spec", spec);
    let mut subresources = json!({});
    if let Some(status) = status {
        schema = schema.field("status", status);
        subresources = json!({"status": {}});
    }

    let columns = printer_columns(columns);
    let mut versions = Vec::new();
    for &version in S::SERVED_VERSIONS {
        versions.push(json!({
            "name": version,
            "served": true,
            "storage": version == S::VERSION,
            "subresources": subresources,
            "schema": {"openAPIV3Schema": schema},
            "additionalPrinterColumns": columns,
        }));
    }

    let names = json!({
        "kind": S::KIND,
        "listKind": format!("{}List", S::KIND),
        "plural": S::PLURAL,
        "singular": S::KIND.to_lowercase(),
        "shortNames": S::SHORT_NAMES,
        "categories": ["gateway-api"],
    });
    let scope = if S::KIND == GatewayClassSpec::KIND { "Cluster" } else { "Namespaced" };

    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": metadata(S::PLURAL),
        "spec": {"group": GROUP, "scope": scope, "names": names, "versions": versions},
    })
}

/// Returns a kind's `additionalPrinterColumns`, which end with its age.
fn printer_columns(columns: &[Column]) -> Vec<Value> {
    let mut printed: Vec<_> = columns
        .iter()
        .map(|column| json!({"name": column.name, "type": "string", "jsonPath": column.json_path}))
        .collect();
    printed.push(json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}));
    printed
}

fn metadata(plural: &str) -> Value {
    let mut metadata = json!({
        "name": format!("{plural}.{GROUP}"),
        "annotations": {
            "api-approved.kubernetes.io": APPROVAL,
            "gateway.networking.k8s.io/bundle-version": BUNDLE_VERSION,
            "gateway.networking.k8s.io/channel": "standard",
            REVISION_ANNOTATION: REVISION,
        },
    });
    if plural == BackendTlsPolicySpec::PLURAL {
        metadata["labels"] = json!({"gateway.networking.k8s.io/policy": "Direct"});
    }
    metadata
}
