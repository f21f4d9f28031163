//! Compares and merges the aggregated discovery documents of API servers.

use kube_api_kinds::crd::version_priority;
use kube_api_schema::object::{list, text};
use serde_json::{Value, json};

/// A resource in a peer's discovery document.
#[derive(Debug, Clone)]
pub(super) struct PeerResource {
    pub(super) group: String,
    pub(super) version: String,
    entry: Value,
}

impl PeerResource {
    pub(super) fn plural(&self) -> &str {
        text(&self.entry, "/resource")
    }
}

/// Returns the resources that may be built in. Others come from CRDs and APIServices, which all servers share.
pub(super) fn builtin_resources(document: &Value) -> Vec<PeerResource> {
    let mut resources = Vec::new();
    for group in list(document, "/items") {
        let name = text(group, "/metadata/name");
        if name.contains('.') && !name.ends_with(".k8s.io") {
            continue;
        }
        for version in list(group, "/versions") {
            resources.extend(list(version, "/resources").iter().map(|entry| PeerResource {
                group: name.to_owned(),
                version: text(version, "/version").to_owned(),
                entry: entry.clone(),
            }));
        }
    }
    resources
}

/// Adds a resource to a discovery document, unless it is listed already. New groups come last.
pub(super) fn merge(document: &mut Value, resource: &PeerResource) -> Option<()> {
    let group = json!({"metadata": {"name": resource.group}, "versions": []});
    let group = find_or_push(document.get_mut("items")?, "/metadata/name", group)?;
    let version = json!({"version": resource.version, "resources": [], "freshness": "Current"});
    let version = find_or_push(group.get_mut("versions")?, "/version", version)?;
    find_or_push(version.get_mut("resources")?, "/resource", resource.entry.clone())?;
    group
        .get_mut("versions")?
        .as_array_mut()?
        .sort_by_key(|version| version_priority(text(version, "/version")));
    Some(())
}

/// Returns the item of a list with the same `key` as `item`, which is appended if there is none.
fn find_or_push<'l>(items: &'l mut Value, key: &str, item: Value) -> Option<&'l mut Value> {
    let items = items.as_array_mut()?;
    match items.iter().position(|existing| text(existing, key) == text(&item, key)) {
        Some(index) => items.get_mut(index),
        None => Some(items.push_mut(item)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A version and its resources.
    type Version<'a> = (&'a str, &'a [&'a str]);

    fn document(groups: &[(&str, &[Version<'_>])]) -> Value {
        let version = |(version, plurals): &(&str, &[&str])| {
            let resources: Vec<_> = plurals.iter().map(|plural| json!({"resource": plural})).collect();
            json!({"version": version, "resources": resources, "freshness": "Current"})
        };
        let groups = groups.iter().map(|(name, versions)| {
            json!({"metadata": {"name": name}, "versions": Vec::from_iter(versions.iter().map(version))})
        });
        json!({"items": Vec::from_iter(groups)})
    }

    #[test]
    fn peer_discovery_adds_builtin_resources_once() {
        let mut local = document(&[("apps", &[("v1beta1", &["a"])])]);
        let peer = document(&[
            ("new.k8s.io", &[("v1", &["c"])]),
            ("apps", &[("v1", &["a"]), ("v1beta1", &["a", "b"])]),
            ("example.com", &[("v1", &["d"])]),
        ]);
        for resource in builtin_resources(&peer) {
            merge(&mut local, &resource).unwrap();
        }
        let expected = document(&[
            ("apps", &[("v1", &["a"]), ("v1beta1", &["a", "b"])]),
            ("new.k8s.io", &[("v1", &["c"])]),
        ]);
        assert_eq!(local, expected);
    }
}
