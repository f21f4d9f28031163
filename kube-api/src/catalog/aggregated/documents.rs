//! What an aggregated API says about itself, for the documents that have everything.

use kube_api_schema::object::text;
use serde_json::{Value, json};

use super::backend::Backend;
use super::openapi;

/// See the module. By default nothing is known.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Documents {
    /// As aggregated discovery has them.
    resources: Option<Vec<Value>>,
    /// Paths and definitions of its OpenAPI document of version 2.
    pub(crate) openapi: Option<Value>,
    /// Where that of version 3 is, as the table of contents says it.
    pub(crate) openapi_v3: Option<Value>,
}

impl Documents {
    pub(crate) async fn read(backend: &Backend, group: &str, version: &str) -> Result<Self, String> {
        let place = format!("apis/{group}/{version}");
        let list = backend.certain_document(&format!("/{place}")).await?;
        // Not every server describes what it has.
        let (openapi, index) = tokio::join!(backend.document("/openapi/v2"), backend.document("/openapi/v3"));
        Ok(Self {
            resources: Some(resources(&list, group, version)),
            openapi: openapi.ok().map(|document| openapi::portion(document, &place)),
            openapi_v3: index
                .ok()
                .and_then(|mut index| index.get_mut("paths")?.get_mut(&place).map(Value::take)),
        })
    }

    /// The entry of this version in aggregated discovery.
    pub(crate) fn discovery(&self, version: &str) -> Value {
        match &self.resources {
            Some(resources) => json!({"version": version, "resources": resources, "freshness": "Current"}),
            None => json!({"version": version, "freshness": "Stale"}),
        }
    }
}

/// An `APIResourceList` in the words of aggregated discovery. Parts may come without the resource that they belong to.
fn resources(list: &Value, group: &str, version: &str) -> Vec<Value> {
    let listed = || list["resources"].as_array().into_iter().flatten();
    let kind = |one: &Value| {
        let or = |key: &str, other: &str| match text(one, key) {
            "" => other.to_owned(),
            given => given.to_owned(),
        };
        json!({"group": or("/group", group), "version": or("/version", version), "kind": one["kind"]})
    };
    let scope = |one: &Value| if one["namespaced"] == true { "Namespaced" } else { "Cluster" };
    let mut found: Vec<Value> = Vec::new();
    for one in listed().filter(|one| !text(one, "/name").contains('/')) {
        let mut resource = json!({
            "resource": one["name"], "responseKind": kind(one), "scope": scope(one), "singularResource": one["singularName"],
            "verbs": one["verbs"],
        });
        for key in ["shortNames", "categories"] {
            one.get(key).into_iter().for_each(|names| resource[key] = names.clone());
        }
        found.push(resource);
    }
    for one in listed() {
        let Some((parent, part)) = text(one, "/name").split_once('/') else { continue };
        let part = json!({"subresource": part, "responseKind": kind(one), "verbs": one["verbs"]});
        let at = found.iter().position(|known| known["resource"] == parent).unwrap_or_else(|| {
            found.push(json!({"resource": parent, "responseKind": {}, "scope": scope(one), "verbs": []}));
            found.len() - 1
        });
        match found.get_mut(at).and_then(|known| known.get_mut("subresources")).and_then(Value::as_array_mut)
        {
            Some(parts) => parts.push(part),
            None => found.get_mut(at).into_iter().for_each(|known| known["subresources"] = json!([part])),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_listed_with_their_parts() {
        let list = json!({"resources": [
            {"name": "things/status", "singularName": "", "namespaced": true, "kind": "Thing", "verbs": ["get"]},
            {"name": "things", "singularName": "thing", "namespaced": true, "kind": "Thing", "verbs": ["list"], "shortNames": ["th"]},
            {"name": "pods/requests", "namespaced": true, "group": "g", "version": "v2", "kind": "Value", "verbs": ["get"]},
        ]});
        let found = resources(&list, "example.com", "v1");
        let kind = json!({"group": "example.com", "version": "v1", "kind": "Thing"});
        assert_eq!(
            found[0],
            json!({
                "resource": "things", "responseKind": kind, "scope": "Namespaced", "singularResource": "thing", "verbs": ["list"],
                "shortNames": ["th"], "subresources": [{"subresource": "status", "responseKind": kind, "verbs": ["get"]}],
            })
        );
        assert_eq!((&found[1]["resource"], found.len()), (&json!("pods"), 2));
        assert_eq!(found[1]["subresources"][0]["responseKind"]["group"], "g");
    }
}
