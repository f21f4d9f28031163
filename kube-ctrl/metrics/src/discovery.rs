//! Discovery documents of the metrics API group, for clients and for the aggregating API server.

use serde_json::{Value, json};

use crate::route::GROUP;

/// The served resources, as (plural, kind, namespaced).
const RESOURCES: [(&str, &str, bool); 2] = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)];
const VERBS: [&str; 2] = ["get", "list"];

fn group(versions: &[&str]) -> Value {
    let entry = |version: &&str| json!({"groupVersion": format!("{GROUP}/{version}"), "version": version});
    let versions: Vec<Value> = versions.iter().map(entry).collect();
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
    let resources = RESOURCES.map(|(name, kind, namespaced)| {
        json!({"name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": VERBS})
    });
    let version = format!("{GROUP}/{version}");
    json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": resources})
}

fn aggregated_version(version: &str) -> Value {
    let resources = RESOURCES.map(|(name, kind, namespaced)| {
        let scope = if namespaced { "Namespaced" } else { "Cluster" };
        let kind = json!({"group": GROUP, "version": version, "kind": kind});
        json!({"resource": name, "responseKind": kind, "scope": scope, "singularResource": "", "verbs": VERBS})
    });
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

/// Returns the aggregated discovery document for `/apis`.
pub(crate) fn aggregated(versions: &[&str]) -> Value {
    let versions: Value = versions.iter().copied().map(aggregated_version).collect();
    let group = json!({"metadata": {"name": GROUP}, "versions": versions});
    json!({"kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {}, "items": [group]})
}
