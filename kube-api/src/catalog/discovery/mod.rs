//! API discovery: `/api`, `/apis`, the resources of one group version, and aggregated discovery. Everything is derived
//! from [`Kinds`]; the caller caches the responses for as long as that table lives.

use std::collections::HashMap;

use kube_api_kinds::kinds::{GroupVersion, Kind, Kinds, Scope, Subresource};
use serde_json::{Value, json};

use crate::catalog::aggregated::AggregatedApis;

#[cfg(test)]
mod tests;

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
    let version = |v: &String| json!({"groupVersion": format!("{}/{v}", group.group), "version": v});
    json!({
        "name": group.group,
        "versions": group.versions.iter().map(version).collect::<Vec<_>>(),
        "preferredVersion": group.versions.first().map(version),
    })
}

/// Builds the `/api/v1` or `/apis/GROUP/VERSION` response, which lists resources and subresources. Returns
/// `None` if the version does not exist.
pub(crate) fn api_resource_list(kinds: &Kinds, group: &str, version: &str) -> Option<Value> {
    let mut kinds = Vec::from_iter(kinds.of_version(group, version));
    kinds.sort_by(|a, b| a.plural.cmp(&b.plural));

    let resources: Vec<Value> = kinds
        .into_iter()
        .flat_map(|kind| std::iter::once(resource(kind)).chain(subresource_entries(kind)))
        .collect();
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
    for (key, names) in [("shortNames", &kind.short_names), ("categories", &kind.categories)] {
        if !names.is_empty() {
            value[key] = json!(names);
        }
    }
    if !kind.is_virtual {
        value["storageVersionHash"] = storage_version_hash(kind).into();
    }
    value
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

/// Builds the aggregated discovery response (`APIGroupDiscoveryList`), including the aggregated APIs in `apis`: for
/// `/api` if `core` is set, otherwise for `/apis`.
pub(crate) fn aggregated(kinds: &Kinds, apis: &AggregatedApis, core: bool) -> Value {
    let groups = if core {
        vec![GroupVersion { group: String::new(), versions: vec!["v1".to_owned()] }]
    } else {
        apis.groups(kinds)
    };
    let mut by_group: HashMap<&str, Vec<&Kind>> = HashMap::new();
    kinds.iter().for_each(|kind| by_group.entry(&kind.group).or_default().push(kind));
    let item = |group: &GroupVersion| {
        aggregated_group(
            by_group.get(group.group.as_str()).map(Vec::as_slice).unwrap_or_default(),
            apis,
            group,
        )
    };
    let items: Vec<Value> = groups.iter().map(item).collect();
    json!({"kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {}, "items": items})
}

fn aggregated_group(kinds: &[&Kind], apis: &AggregatedApis, group: &GroupVersion) -> Value {
    let version = |version: &String| {
        if let Some(entry) = apis.discovery(&group.group, version) {
            return entry;
        }
        let mut resources: Vec<Value> =
            kinds.iter().filter(|kind| kind.version == *version).map(|kind| aggregated_kind(kind)).collect();
        resources.sort_by(|a, b| a["resource"].as_str().cmp(&b["resource"].as_str()));
        json!({"version": version, "resources": resources, "freshness": "Current"})
    };
    let versions: Vec<Value> = group.versions.iter().map(version).collect();
    let metadata = if group.group.is_empty() { json!({}) } else { json!({"name": group.group}) };
    json!({"metadata": metadata, "versions": versions})
}

fn aggregated_kind(kind: &Kind) -> Value {
    let mut value = json!({
        "resource": kind.plural,
        "responseKind": {"group": kind.group, "version": kind.version, "kind": kind.kind},
        "scope": if kind.scope == Scope::Namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": kind.singular,
        "verbs": verbs(kind),
    });
    for (key, names) in [("shortNames", &kind.short_names), ("categories", &kind.categories)] {
        if !names.is_empty() {
            value[key] = json!(names);
        }
    }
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
