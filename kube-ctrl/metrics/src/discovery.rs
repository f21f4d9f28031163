//! Discovery documents of the metrics API group, for clients and for the aggregating API server.

use kube::api::ObjectMeta;
use serde::Serialize;
use serde_json::Value;

use crate::objects::{ListMeta, render};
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
const VERBS: &[&str] = &["get", "list"];

/// Returns the `APIGroupList` for `/apis`.
pub(crate) fn groups(versions: &[&str]) -> Value {
    render("APIGroupList", "v1", ApiGroupList { groups: vec![ApiGroup::new(versions)] })
}

/// Returns the `APIGroup` for `/apis/GROUP`.
pub(crate) fn api_group(versions: &[&str]) -> Value {
    render("APIGroup", "v1", ApiGroup::new(versions))
}

/// Returns the `APIResourceList` for `/apis/GROUP/VERSION`.
pub(crate) fn resources(version: &str) -> Value {
    let resources = RESOURCES.iter().map(ApiResource::new).collect();
    render(
        "APIResourceList",
        "v1",
        ApiResourceList { group_version: format!("{GROUP}/{version}"), resources },
    )
}

/// Returns the aggregated discovery document for `/apis`.
pub(crate) fn aggregated(versions: &[&str]) -> Value {
    let group = GroupDiscovery {
        metadata: ObjectMeta { name: Some(GROUP.to_owned()), ..ObjectMeta::default() },
        versions: versions.iter().copied().map(VersionDiscovery::new).collect(),
    };
    let list = GroupDiscoveryList { metadata: ListMeta {}, items: vec![group] };
    render("APIGroupDiscoveryList", "apidiscovery.k8s.io/v2", list)
}

#[derive(Serialize)]
struct ApiGroupList<'a> {
    groups: Vec<ApiGroup<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ApiGroup<'a> {
    name: &'static str,
    versions: Vec<GroupVersion<'a>>,
    preferred_version: Option<GroupVersion<'a>>,
}

impl<'a> ApiGroup<'a> {
    /// `versions` are in order of preference.
    fn new(versions: &[&'a str]) -> Self {
        Self {
            name: GROUP,
            versions: versions.iter().copied().map(GroupVersion::new).collect(),
            preferred_version: versions.first().copied().map(GroupVersion::new),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct GroupVersion<'a> {
    group_version: String,
    version: &'a str,
}

impl<'a> GroupVersion<'a> {
    fn new(version: &'a str) -> Self {
        Self { group_version: format!("{GROUP}/{version}"), version }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ApiResourceList {
    group_version: String,
    resources: Vec<ApiResource>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ApiResource {
    name: &'static str,
    singular_name: &'static str,
    namespaced: bool,
    kind: &'static str,
    verbs: &'static [&'static str],
}

impl ApiResource {
    fn new(resource: &Resource) -> Self {
        Self {
            name: resource.plural,
            singular_name: "",
            namespaced: resource.is_namespaced,
            kind: resource.kind,
            verbs: VERBS,
        }
    }
}

#[derive(Serialize)]
struct GroupDiscoveryList<'a> {
    metadata: ListMeta,
    items: Vec<GroupDiscovery<'a>>,
}

#[derive(Serialize)]
struct GroupDiscovery<'a> {
    metadata: ObjectMeta,
    versions: Vec<VersionDiscovery<'a>>,
}

#[derive(Serialize)]
struct VersionDiscovery<'a> {
    version: &'a str,
    resources: Vec<ResourceDiscovery<'a>>,
    freshness: &'static str,
}

impl<'a> VersionDiscovery<'a> {
    fn new(version: &'a str) -> Self {
        let resources = RESOURCES.iter().map(|resource| ResourceDiscovery::new(resource, version)).collect();
        Self { version, resources, freshness: "Current" }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceDiscovery<'a> {
    resource: &'static str,
    response_kind: GroupVersionKind<'a>,
    scope: &'static str,
    singular_resource: &'static str,
    verbs: &'static [&'static str],
}

impl<'a> ResourceDiscovery<'a> {
    fn new(resource: &Resource, version: &'a str) -> Self {
        Self {
            resource: resource.plural,
            response_kind: GroupVersionKind { group: GROUP, version, kind: resource.kind },
            scope: if resource.is_namespaced { "Namespaced" } else { "Cluster" },
            singular_resource: "",
            verbs: VERBS,
        }
    }
}

#[derive(Serialize)]
struct GroupVersionKind<'a> {
    group: &'static str,
    version: &'a str,
    kind: &'static str,
}
