//! Discovery documents of the metrics API group, for clients and for the aggregating API server.

use serde_json::{Value, json};

use crate::route::GROUP;

/// A served resource.
struct Resource {
    plural: &'static str,
    kind: &'static str,
    is_namespaced: bool,
}

const RESOURCES: [Resource; 2] = [
    Resource { plural: "nodes", kind: "NodeMetrics", is_namespaced: false },
    Resource { plural: "pods", kind: "PodMetrics", is_namespaced: true },
];
const VERBS: [&str; 2] = ["get", "list"];

fn group(versions: &[&str]) -> Value {
    let versions: Vec<Value> = versions
        .iter()
        .map(|version| json!({"groupVersion": format!("{GROUP}/{version}"), "version": version}))
        .collect();
    json!({"name": GROUP, "versions": versions, "preferredVersion": versions.first()})
}

/// Returns the `APIGroupList` for `/apis`.
pub(crate) fn groups(versions: &[&str]) -> Value {
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": [group(versions)]})
}

/// Returns the `APIGroup` for `/apis/GROUP`.
pub(crate) fn api_group(versions: &[&str]) -> Value {
    let mut group = group(versions);
    group["kind"] = "APIGroup".into();
    group["apiVersion"] = "v1".into();
    group
}

/// Returns the `APIResourceList` for `/apis/GROUP/VERSION`.
pub(crate) fn resources(version: &str) -> Value {
    let resources = RESOURCES.map(|resource| {
        json!({
            "name": resource.plural,
            "singularName": "",
            "namespaced": resource.is_namespaced,
            "kind": resource.kind,
            "verbs": VERBS,
        })
    });
    let version = format!("{GROUP}/{version}");
    json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": resources})
}

fn aggregated_version(version: &str) -> Value {
    let resources = RESOURCES.map(|resource| {
        json!({
            "resource": resource.plural,
            "responseKind": {"group": GROUP, "version": version, "kind": resource.kind},
            "scope": if resource.is_namespaced { "Namespaced" } else { "Cluster" },
            "singularResource": "",
            "verbs": VERBS,
        })
    });
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

/// Returns the aggregated discovery document for `/apis`.
pub(crate) fn aggregated(versions: &[&str]) -> Value {
    let versions: Value = versions.iter().copied().map(aggregated_version).collect();
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": [{"metadata": {"name": GROUP}, "versions": versions}],
    })
}
