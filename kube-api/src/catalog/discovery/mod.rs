//! API discovery: `/api`, `/apis`, the resources of one group version, and aggregated discovery. Everything is derived
//! from [`Kinds`]; the caller caches the responses for as long as that table lives.

use std::collections::HashMap;

use kube_api_kinds::kinds::{GroupVersion, Kind, Kinds, Scope, Subresource};
use serde_json::{Value, json};

use crate::catalog::aggregated::AggregatedApis;

#[cfg(test)]
mod tests;

/// One of the two paths that serve an aggregated discovery document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiscoveryRoot {
    /// `/api`, which lists only the core group.
    CoreGroup,
    /// `/apis`, which lists all other groups.
    NamedGroups,
}

impl DiscoveryRoot {
    /// Returns the root at the path with these segments, if there is one.
    pub(crate) fn from_path(segments: &[&str]) -> Option<Self> {
        match segments {
            ["api"] => Some(Self::CoreGroup),
            ["apis"] => Some(Self::NamedGroups),
            _ => None,
        }
    }

    /// Returns the root that lists an API group.
    pub(crate) fn for_group(group: &str) -> Self {
        if group.is_empty() { Self::CoreGroup } else { Self::NamedGroups }
    }
}

/// `/api`: the versions of the core group. `address` is how clients reach the server, `host:port`.
pub(crate) fn api_versions(address: &str) -> Value {
    json!({
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": address}],
    })
}

/// Builds the `APIGroupList` for the given groups.
pub(crate) fn group_list(groups: &[GroupVersion]) -> Value {
    let groups: Vec<Value> = groups.iter().map(group).collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

/// Builds the `APIGroup` for the group called `name` in `groups`.
pub(crate) fn find_group(groups: &[GroupVersion], name: &str) -> Option<Value> {
    let mut value = groups.iter().find(|g| g.group == name).map(group)?;
    if let Value::Object(map) = &mut value {
        map.insert("kind".to_owned(), "APIGroup".into());
        map.insert("apiVersion".to_owned(), "v1".into());
    }
    Some(value)
}

fn group(group: &GroupVersion) -> Value {
    let versions: Vec<Value> = group
        .versions
        .iter()
        .map(|version| json!({"groupVersion": format!("{}/{version}", group.group), "version": version}))
        .collect();
    json!({"name": group.group, "versions": versions, "preferredVersion": versions.first()})
}

/// Builds the `/api/v1` or `/apis/GROUP/VERSION` response, which lists resources and subresources. Returns
/// `None` if the version does not exist.
pub(crate) fn api_resource_list(kinds: &Kinds, group: &str, version: &str) -> Option<Value> {
    let mut kinds: Vec<_> = kinds.of_version(group, version).collect();
    kinds.sort_by(|a, b| a.plural.cmp(&b.plural));

    let mut resources = Vec::new();
    for kind in kinds {
        resources.push(resource(kind));
        resources.extend(subresource_entries(kind));
    }
    if resources.is_empty() {
        return None;
    }

    let group_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    Some(json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": group_version,
        "resources": resources,
    }))
}

/// Returns the verbs of a kind, without `create`, `patch` and `update` while its CRD is terminating.
fn verbs(kind: &Kind) -> Vec<&str> {
    let is_terminating = kind.rules.lifecycle().is_ending;
    let verbs = kind.verbs.iter().map(AsRef::as_ref);
    verbs.filter(|verb| !(is_terminating && matches!(*verb, "create" | "patch" | "update"))).collect()
}

fn resource(kind: &Kind) -> Value {
    let mut value = json!({
        "name": kind.plural,
        "singularName": kind.singular,
        "namespaced": kind.is_namespaced(),
        "kind": kind.kind,
        "verbs": verbs(kind),
    });
    add_short_names_and_categories(&mut value, kind);
    if !kind.is_virtual {
        value["storageVersionHash"] = storage_version_hash(kind).into();
    }
    value
}

fn add_short_names_and_categories(resource: &mut Value, kind: &Kind) {
    if !kind.short_names.is_empty() {
        resource["shortNames"] = json!(kind.short_names);
    }
    if !kind.categories.is_empty() {
        resource["categories"] = json!(kind.categories);
    }
}

/// Computes `storageVersionHash`, an opaque value that clients compare to detect a change of the storage version.
fn storage_version_hash(kind: &Kind) -> String {
    use base64::Engine;
    use sha2::{Digest, Sha256};
    let stored = &kind.storage;
    let digest = Sha256::digest(format!("{}/{}/{}", stored.group, stored.version, kind.kind));
    base64::engine::general_purpose::STANDARD.encode(digest.get(..8).unwrap_or_default())
}

fn subresource_entries(kind: &Kind) -> impl Iterator<Item = Value> {
    kind.subresources.iter().map(|subresource| {
        let mut value = json!({
            "name": format!("{}/{}", kind.plural, subresource.name),
            "singularName": "",
            "namespaced": kind.is_namespaced(),
            "kind": subresource.kind,
            "verbs": subresource.verbs,
        });
        if subresource.group != kind.group || subresource.version != kind.version {
            value["group"] = subresource.group.as_ref().into();
            value["version"] = subresource.version.as_ref().into();
        }
        value
    })
}

/// Builds the aggregated discovery response (`APIGroupDiscoveryList`), including the aggregated APIs in `apis`.
pub(crate) fn aggregated(kinds: &Kinds, apis: &AggregatedApis, root: DiscoveryRoot) -> Value {
    let groups = match root {
        DiscoveryRoot::CoreGroup => {
            vec![GroupVersion { group: String::new(), versions: vec!["v1".to_owned()] }]
        }
        DiscoveryRoot::NamedGroups => apis.groups(kinds),
    };

    let mut by_group: HashMap<&str, Vec<&Kind>> = HashMap::new();
    for kind in kinds.iter() {
        by_group.entry(&kind.group).or_default().push(kind);
    }

    let mut items = Vec::with_capacity(groups.len());
    for group in &groups {
        let kinds = by_group.get(group.group.as_str()).map(Vec::as_slice).unwrap_or_default();
        items.push(aggregated_group(kinds, apis, group));
    }
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": "apidiscovery.k8s.io/v2",
        "metadata": {},
        "items": items,
    })
}

fn aggregated_group(kinds: &[&Kind], apis: &AggregatedApis, group: &GroupVersion) -> Value {
    // An aggregated API takes precedence over the local kinds of the same group version.
    let versions: Vec<Value> = group
        .versions
        .iter()
        .map(|version| apis.discovery(&group.group, version).unwrap_or_else(|| local_version(kinds, version)))
        .collect();
    let metadata = if group.group.is_empty() { json!({}) } else { json!({"name": group.group}) };
    json!({"metadata": metadata, "versions": versions})
}

/// Builds the aggregated discovery entry of a version that this server serves itself.
fn local_version(kinds: &[&Kind], version: &str) -> Value {
    let mut resources: Vec<Value> =
        kinds.iter().filter(|kind| kind.version == version).map(|kind| aggregated_kind(kind)).collect();
    resources.sort_by(|a, b| a["resource"].as_str().cmp(&b["resource"].as_str()));
    json!({"version": version, "resources": resources, "freshness": "Current"})
}

fn aggregated_kind(kind: &Kind) -> Value {
    let mut value = json!({
        "resource": kind.plural,
        "responseKind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
        "scope": if kind.scope == Scope::Namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": kind.singular,
        "verbs": verbs(kind),
    });
    add_short_names_and_categories(&mut value, kind);
    if !kind.subresources.is_empty() {
        value["subresources"] = kind.subresources.iter().map(aggregated_subresource).collect();
    }
    value
}

fn aggregated_subresource(subresource: &Subresource) -> Value {
    json!({
        "subresource": subresource.name,
        "responseKind": {"group": subresource.group, "version": subresource.version, "kind": subresource.kind},
        "verbs": subresource.verbs,
    })
}
