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
///
/// A document, group or version that lacks its list of children is left as it is.
pub(super) fn merge(document: &mut Value, resource: &PeerResource) {
    let Some(Value::Array(groups)) = document.get_mut("items") else { return };
    let empty_group = json!({"metadata": {"name": resource.group}, "versions": []});
    let group = find_or_push(groups, "/metadata/name", empty_group);

    let Some(Value::Array(versions)) = group.get_mut("versions") else { return };
    let empty_version = json!({"version": resource.version, "resources": [], "freshness": "Current"});
    let version = find_or_push(versions, "/version", empty_version);

    let Some(Value::Array(resources)) = version.get_mut("resources") else { return };
    find_or_push(resources, "/resource", resource.entry.clone());

    // Clients take a group's first version as the preferred one, so an added version cannot stay at the end.
    versions.sort_by_key(|version| version_priority(text(version, "/version")));
}

/// Returns the item that has the same text at `pointer` as `item`. Appends `item` if there is none.
fn find_or_push<'l>(items: &'l mut Vec<Value>, pointer: &str, item: Value) -> &'l mut Value {
    match items.iter().position(|existing| text(existing, pointer) == text(&item, pointer)) {
        Some(index) => &mut items[index],
        None => items.push_mut(item),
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
            merge(&mut local, &resource);
        }
        let expected = document(&[
            ("apps", &[("v1", &["a"]), ("v1beta1", &["a", "b"])]),
            ("new.k8s.io", &[("v1", &["c"])]),
        ]);
        assert_eq!(local, expected);
    }
}
