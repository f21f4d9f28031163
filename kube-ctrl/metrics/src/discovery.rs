//! Discovery documents of the metrics API group, for clients and for the aggregating API server.
//!
//! The documents are written as JSON, like the OpenAPI ones. The types of k8s-openapi and kube would add fields that
//! upstream omits: a `kind` in each group of a list, and empty lists of short names, categories and subresources.
//!
//! `versions` are always in order of preference.

use serde_json::{Value, json};

use crate::objects::render;
use crate::route::GROUP;

const VERBS: [&str; 2] = ["get", "list"];
const RESOURCES: [Resource; 2] = [
    Resource { plural: "nodes", kind: "NodeMetrics", is_namespaced: false },
    Resource { plural: "pods", kind: "PodMetrics", is_namespaced: true },
];

/// Returns the `APIGroupList` for `/apis`.
pub(crate) fn group_list(versions: &[&str]) -> Value {
    render("APIGroupList", "v1", json!({"groups": [group_fields(versions)]}))
}

/// Returns the `APIGroup` for `/apis/GROUP`.
pub(crate) fn group(versions: &[&str]) -> Value {
    render("APIGroup", "v1", group_fields(versions))
}

/// Returns the `APIResourceList` for `/apis/GROUP/VERSION`.
pub(crate) fn resource_list(version: &str) -> Value {
    let resources = RESOURCES.map(Resource::api_resource);
    let list = json!({"groupVersion": format!("{GROUP}/{version}"), "resources": resources});
    render("APIResourceList", "v1", list)
}

/// Returns the `APIGroupDiscoveryList` for `/apis`, which has the resources of all versions in one response.
pub(crate) fn aggregated(versions: &[&str]) -> Value {
    let versions: Vec<_> = versions.iter().copied().map(version_discovery).collect();
    let group = json!({"metadata": {"name": GROUP}, "versions": versions});
    render("APIGroupDiscoveryList", "apidiscovery.k8s.io/v2", json!({"metadata": {}, "items": [group]}))
}

/// Returns an `APIGroup` without its `kind` and `apiVersion`.
fn group_fields(versions: &[&str]) -> Value {
    let versions: Vec<_> = versions.iter().copied().map(group_version).collect();
    json!({"name": GROUP, "versions": versions, "preferredVersion": versions.first()})
}

/// Returns a `GroupVersionForDiscovery`.
fn group_version(version: &str) -> Value {
    json!({"groupVersion": format!("{GROUP}/{version}"), "version": version})
}

/// Returns an `APIVersionDiscovery`.
fn version_discovery(version: &str) -> Value {
    let resources = RESOURCES.map(|resource| resource.resource_discovery(version));
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

/// A served resource.
#[derive(Clone, Copy)]
struct Resource {
    plural: &'static str,
    kind: &'static str,
    is_namespaced: bool,
}

impl Resource {
    /// Returns the `APIResource`.
    fn api_resource(self) -> Value {
        json!({
            "name": self.plural,
            "singularName": "",
            "namespaced": self.is_namespaced,
            "kind": self.kind,
            "verbs": VERBS,
        })
    }

    /// Returns the `APIResourceDiscovery`.
    fn resource_discovery(self, version: &str) -> Value {
        let scope = if self.is_namespaced { "Namespaced" } else { "Cluster" };
        json!({
            "resource": self.plural,
            "responseKind": {"group": GROUP, "version": version, "kind": self.kind},
            "scope": scope,
            "singularResource": "",
            "verbs": VERBS,
        })
    }
}

#[cfg(test)]
mod tests {
    use kube::core::discovery::v2::APIGroupDiscoveryList;

    use super::*;

    #[test]
    fn discovery_prefers_first_version() {
        let list = group_list(&["v1", "v1beta1"]);
        assert_eq!(list["kind"], "APIGroupList");
        assert_eq!(list["groups"][0]["preferredVersion"]["groupVersion"], "metrics.k8s.io/v1");
    }

    #[test]
    fn aggregated_discovery_decodes_as_kube_type() {
        let list: APIGroupDiscoveryList = serde_json::from_value(aggregated(&["v1", "v1beta1"])).unwrap();

        let pods = &list.items[0].versions[1].resources[1];
        assert_eq!(pods.resource.as_deref(), Some("pods"));
        assert_eq!(pods.scope.as_deref(), Some("Namespaced"));
        assert_eq!(pods.response_kind.as_ref().unwrap().version.as_deref(), Some("v1beta1"));
    }
}
