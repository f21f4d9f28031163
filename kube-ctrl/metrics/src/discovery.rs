//! Discovery documents of the metrics API group, for clients and for the aggregating API server.

use serde_json::{Value, json};

use crate::route::{GROUP, VERSION};

/// The served resources, as (plural, kind, namespaced).
const RESOURCES: [(&str, &str, bool); 2] = [("nodes", "NodeMetrics", false), ("pods", "PodMetrics", true)];
const VERBS: [&str; 2] = ["get", "list"];

fn group() -> Value {
    let version = json!({"groupVersion": format!("{GROUP}/{VERSION}"), "version": VERSION});
    json!({"name": GROUP, "versions": [version], "preferredVersion": version})
}

/// Returns the `APIGroupList` for `/apis`.
pub(crate) fn groups() -> Value {
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": [group()]})
}

/// Returns the `APIGroup` for `/apis/GROUP`.
pub(crate) fn api_group() -> Value {
    let mut group = group();
    (group["kind"], group["apiVersion"]) = ("APIGroup".into(), "v1".into());
    group
}

/// Returns the `APIResourceList` for `/apis/GROUP/VERSION`.
pub(crate) fn resources() -> Value {
    let resources = RESOURCES.map(|(name, kind, namespaced)| {
        json!({"name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": VERBS})
    });
    let version = format!("{GROUP}/{VERSION}");
    json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": version, "resources": resources})
}

/// Returns the aggregated discovery document for `/apis`.
pub(crate) fn aggregated() -> Value {
    let resources = RESOURCES.map(|(name, kind, namespaced)| {
        let scope = if namespaced { "Namespaced" } else { "Cluster" };
        let kind = json!({"group": GROUP, "version": VERSION, "kind": kind});
        json!({"resource": name, "responseKind": kind, "scope": scope, "singularResource": "", "verbs": VERBS})
    });
    let versions = json!([{"version": VERSION, "resources": resources, "freshness": "Current"}]);
    let group = json!({"metadata": {"name": GROUP}, "versions": versions});
    json!({"kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {}, "items": [group]})
}
