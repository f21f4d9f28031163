//! The discovery and OpenAPI data of one aggregated API, to be merged into this server's documents.

use kube_api_schema::object::text;
use serde_json::{Value, json};

use super::backend::ApiBackend;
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
    pub(crate) async fn fetch(backend: &ApiBackend, group: &str, version: &str) -> Result<Self, String> {
        let api_path = format!("apis/{group}/{version}");
        let list = backend.fetch_required_document(&format!("/{api_path}")).await?;
        // OpenAPI is optional: not every extension API server publishes it.
        let (openapi, index) =
            tokio::join!(backend.fetch_document("/openapi/v2"), backend.fetch_document("/openapi/v3"));
        Ok(Self {
            resources: Some(to_aggregated_resources(&list, group, version)),
            openapi: openapi.ok().map(|document| openapi::extract_api(document, &api_path)),
            openapi_v3: index
                .ok()
                .and_then(|mut index| index.get_mut("paths")?.get_mut(&api_path).map(Value::take)),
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
fn to_aggregated_resources(list: &Value, group: &str, version: &str) -> Vec<Value> {
    let listed = || list["resources"].as_array().into_iter().flatten();
    let kind = |entry: &Value| {
        let or = |key: &str, other: &str| match text(entry, key) {
            "" => other.to_owned(),
            given => given.to_owned(),
        };
        json!({"group": or("/group", group), "version": or("/version", version), "kind": entry["kind"]})
    };
    let scope = |entry: &Value| if entry["namespaced"] == true { "Namespaced" } else { "Cluster" };
    let mut converted: Vec<Value> = Vec::new();
    for entry in listed().filter(|entry| !text(entry, "/name").contains('/')) {
        let mut resource = json!({
            "resource": entry["name"], "responseKind": kind(entry), "scope": scope(entry), "singularResource": entry["singularName"],
            "verbs": entry["verbs"],
        });
        for key in ["shortNames", "categories"] {
            entry.get(key).into_iter().for_each(|names| resource[key] = names.clone());
        }
        converted.push(resource);
    }
    for entry in listed() {
        let Some((parent, subresource)) = text(entry, "/name").split_once('/') else { continue };
        let subresource =
            json!({"subresource": subresource, "responseKind": kind(entry), "verbs": entry["verbs"]});
        let at = converted.iter().position(|existing| existing["resource"] == parent).unwrap_or_else(|| {
            converted
                .push(json!({"resource": parent, "responseKind": {}, "scope": scope(entry), "verbs": []}));
            converted.len() - 1
        });
        match converted
            .get_mut(at)
            .and_then(|existing| existing.get_mut("subresources"))
            .and_then(Value::as_array_mut)
        {
            Some(subresources) => subresources.push(subresource),
            None => converted
                .get_mut(at)
                .into_iter()
                .for_each(|existing| existing["subresources"] = json!([subresource])),
        }
    }
    converted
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
