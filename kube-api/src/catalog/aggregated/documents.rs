//! The discovery and OpenAPI data of one aggregated API, to be merged into this server's documents.

use kube_api_schema::object::{list, text};
use serde_json::{Value, json};

use super::backend::{ApiBackend, FetchError};
use super::openapi;

/// The discovery and OpenAPI data fetched from an aggregated API. Empty by default.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct AggregatedApiDocuments {
    /// The resources, in the aggregated discovery format.
    resources: Option<Vec<Value>>,
    /// The paths and definitions from the API's OpenAPI v2 document.
    pub(crate) openapi: Option<Value>,
    /// The API's entry in the OpenAPI v3 index, which links to its v3 document.
    pub(crate) openapi_v3: Option<Value>,
}

impl AggregatedApiDocuments {
    /// Fetches the documents of one group version. Fails only if its discovery document is unavailable.
    pub(crate) async fn fetch(backend: &ApiBackend, group: &str, version: &str) -> Result<Self, FetchError> {
        let api_path = format!("apis/{group}/{version}");
        let resource_list = backend.fetch_required_document(&format!("/{api_path}")).await?;

        // OpenAPI is optional: not every extension API server publishes it.
        let (openapi, index) =
            tokio::join!(backend.fetch_document("/openapi/v2"), backend.fetch_document("/openapi/v3"));
        Ok(Self {
            resources: Some(to_aggregated_resources(&resource_list, group, version)),
            openapi: openapi.ok().map(|document| openapi::extract_api(document, &api_path)),
            openapi_v3: index.ok().and_then(|index| index["paths"].get(&api_path).cloned()),
        })
    }

    /// Returns this version's entry for aggregated discovery.
    pub(crate) fn discovery(&self, version: &str) -> Value {
        match &self.resources {
            Some(resources) => json!({"version": version, "resources": resources, "freshness": "Current"}),
            None => json!({"version": version, "freshness": "Stale"}),
        }
    }
}

/// Converts an `APIResourceList` to the aggregated discovery format. A subresource may be listed without its
/// parent resource.
fn to_aggregated_resources(resource_list: &Value, group: &str, version: &str) -> Vec<Value> {
    let entries = list(resource_list, "/resources");

    // Resources are converted first, because a subresource may be listed before its parent.
    let mut resources: Vec<Value> = entries
        .iter()
        .filter(|entry| !text(entry, "/name").contains('/'))
        .map(|entry| to_aggregated_resource(entry, group, version))
        .collect();

    for entry in entries {
        let Some((parent_name, name)) = text(entry, "/name").split_once('/') else { continue };
        let subresource = json!({
            "subresource": name,
            "responseKind": response_kind(entry, group, version),
            "verbs": entry["verbs"],
        });

        let parent = match resources.iter().position(|resource| resource["resource"] == parent_name) {
            Some(index) => &mut resources[index],
            None => resources.push_mut(json!({
                "resource": parent_name,
                "responseKind": {},
                "scope": scope(entry),
                "verbs": [],
            })),
        };
        match &mut parent["subresources"] {
            Value::Array(subresources) => subresources.push(subresource),
            absent => *absent = json!([subresource]),
        }
    }
    resources
}

fn to_aggregated_resource(entry: &Value, group: &str, version: &str) -> Value {
    let mut resource = json!({
        "resource": entry["name"],
        "responseKind": response_kind(entry, group, version),
        "scope": scope(entry),
        "singularResource": entry["singularName"],
        "verbs": entry["verbs"],
    });
    for key in ["shortNames", "categories"] {
        if let Some(names) = entry.get(key) {
            resource[key] = names.clone();
        }
    }
    resource
}

/// Returns the kind of an `APIResource`, whose group and version default to those of its list.
fn response_kind(entry: &Value, list_group: &str, list_version: &str) -> Value {
    let group = entry["group"].as_str().filter(|group| !group.is_empty()).unwrap_or(list_group);
    let version = entry["version"].as_str().filter(|version| !version.is_empty()).unwrap_or(list_version);
    json!({"group": group, "version": version, "kind": entry["kind"]})
}

fn scope(entry: &Value) -> &'static str {
    if entry["namespaced"] == true { "Namespaced" } else { "Cluster" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aggregated_discovery_nests_subresources_under_parent() {
        let list = json!({"resources": [
            {"name": "things/status", "singularName": "", "namespaced": true, "kind": "Thing", "verbs": ["get"]},
            {"name": "things", "singularName": "thing", "namespaced": true, "kind": "Thing", "verbs": ["list"], "shortNames": ["th"]},
            {"name": "pods/requests", "namespaced": true, "group": "g", "version": "v2", "kind": "Value", "verbs": ["get"]},
        ]});
        let converted = to_aggregated_resources(&list, "example.com", "v1");
        let kind = json!({"group": "example.com", "version": "v1", "kind": "Thing"});
        assert_eq!(
            converted[0],
            json!({
                "resource": "things", "responseKind": kind, "scope": "Namespaced", "singularResource": "thing", "verbs": ["list"],
                "shortNames": ["th"], "subresources": [{"subresource": "status", "responseKind": kind, "verbs": ["get"]}],
            })
        );
        assert_eq!((&converted[1]["resource"], converted.len()), (&json!("pods"), 2));
        assert_eq!(converted[1]["subresources"][0]["responseKind"]["group"], "g");
    }
}
