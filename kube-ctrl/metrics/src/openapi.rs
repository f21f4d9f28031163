//! OpenAPI documents of the metrics API, for `kubectl explain` and for the aggregating API server.

use serde_json::{Map, Value, json};

use crate::route::GROUP;

/// The prefix of the schema definition names, the same as upstream's.
const PACKAGE: &str = "io.k8s.metrics.pkg.apis.metrics";

/// The served resources, as (plural, kind, collection paths).
const RESOURCES: [(&str, &str, &[&str]); 2] =
    [("nodes", "NodeMetrics", &["nodes"]), ("pods", "PodMetrics", &["pods", "namespaces/{namespace}/pods"])];

/// The OpenAPI version of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OpenApiVersion {
    V2,
    V3,
}

impl OpenApiVersion {
    fn reference(self, version: &str, name: &str) -> Value {
        let prefix = if self == Self::V2 { "#/definitions" } else { "#/components/schemas" };
        json!({"$ref": format!("{prefix}/{PACKAGE}.{version}.{name}")})
    }
}

/// Returns the document for `/openapi/v2`.
pub(crate) fn v2(versions: &[&str]) -> Value {
    let paths: Map<_, _> = versions.iter().flat_map(|version| paths(OpenApiVersion::V2, version)).collect();
    let definitions: Map<_, _> =
        versions.iter().flat_map(|version| schemas(OpenApiVersion::V2, version)).collect();
    let info = info(versions.first().copied().unwrap_or_default());
    json!({"swagger": "2.0", "info": info, "paths": paths, "definitions": definitions})
}

/// Returns the index of group versions for `/openapi/v3`.
pub(crate) fn index(versions: &[&str]) -> Value {
    let paths = versions.iter().map(|version| format!("apis/{GROUP}/{version}"));
    let paths = paths.map(|path| (path.clone(), json!({"serverRelativeURL": format!("/openapi/v3/{path}")})));
    json!({"paths": paths.collect::<Map<_, _>>()})
}

/// Returns the document for `/openapi/v3/apis/GROUP/VERSION`.
pub(crate) fn v3(version: &str) -> Value {
    let components = json!({"schemas": schemas(OpenApiVersion::V3, version)});
    json!({"openapi": "3.0.0", "info": info(version), "paths": paths(OpenApiVersion::V3, version), "components": components})
}

fn info(version: &str) -> Value {
    json!({"title": "Kubernetes metrics-server", "version": version})
}

fn kind(version: &str, name: &str) -> Value {
    json!({"group": GROUP, "version": version, "kind": name})
}

fn paths(flavor: OpenApiVersion, version: &str) -> Map<String, Value> {
    let mut paths = Map::new();
    for (_, name, collection_paths) in RESOURCES {
        for subpath in collection_paths {
            let mut path = |subpath: String, action: &str, response: &str| {
                let schema = flavor.reference(version, response);
                let response = match flavor {
                    OpenApiVersion::V2 => json!({"description": "OK", "schema": schema}),
                    OpenApiVersion::V3 => {
                        json!({"description": "OK", "content": {"application/json": {"schema": schema}}})
                    }
                };
                let get = json!({
                    "responses": {"200": response}, "x-kubernetes-action": action, "x-kubernetes-group-version-kind": kind(version, name),
                });
                paths.insert(format!("/apis/{GROUP}/{version}/{subpath}"), json!({"get": get}));
            };
            path((*subpath).to_owned(), "list", &format!("{name}List"));
            if *subpath != "pods" {
                path(format!("{subpath}/{{name}}"), "get", name);
            }
        }
    }
    paths
}

/// A schema property: its name and its schema.
type SchemaProperty = (&'static str, Value);

fn string_schema(description: &str) -> Value {
    json!({"type": "string", "description": description})
}

fn usage() -> SchemaProperty {
    let quantity = json!({"type": "string", "description": "A quantity, as `250m` or `64Mi`."});
    (
        "usage",
        json!({"type": "object", "additionalProperties": quantity, "description": "What is used of CPU and memory."}),
    )
}

fn window_properties() -> [SchemaProperty; 2] {
    let moment = json!({"type": "string", "format": "date-time", "description": "When it was measured."});
    [
        ("timestamp", moment),
        ("window", string_schema("The time before that over which the use of CPU is a mean.")),
    ]
}

fn schemas(flavor: OpenApiVersion, version: &str) -> Map<String, Value> {
    let containers = json!({
        "type": "array", "items": flavor.reference(version, "ContainerMetrics"), "description": "What each container uses.",
    });
    let of_node: Vec<SchemaProperty> = window_properties().into_iter().chain([usage()]).collect();
    let of_pod: Vec<SchemaProperty> =
        window_properties().into_iter().chain([("containers", containers)]).collect();
    let container = [("name", string_schema("The container's name.")), usage()];
    let mut all = Map::new();
    let mut add = |name: &str, schema: Value| all.insert(format!("{PACKAGE}.{version}.{name}"), schema);
    add("ContainerMetrics", object("What a container uses.", container));
    for (name, description, fields) in
        [("NodeMetrics", "What a node uses.", of_node), ("PodMetrics", "What a pod uses.", of_pod)]
    {
        add(name, top_level_schema(kind(version, name), description, fields));
        let items =
            json!({"type": "array", "items": flavor.reference(version, name), "description": "The objects."});
        add(
            &format!("{name}List"),
            top_level_schema(kind(version, &format!("{name}List")), "A list of them.", [("items", items)]),
        );
    }
    all
}

fn object(description: &str, fields: impl IntoIterator<Item = SchemaProperty>) -> Value {
    let fields: Map<String, Value> =
        fields.into_iter().map(|(name, field)| (name.to_owned(), field)).collect();
    json!({"type": "object", "description": description, "required": fields.keys().collect::<Vec<_>>(), "properties": fields})
}

/// Builds the schema of a top-level object, with `kind`, `apiVersion` and `metadata`.
fn top_level_schema(
    kind: Value,
    description: &str,
    fields: impl IntoIterator<Item = SchemaProperty>,
) -> Value {
    let mut schema = object(description, fields);
    schema["x-kubernetes-group-version-kind"] = Value::Array(vec![kind]);
    schema["properties"]["kind"] = string_schema("The kind.");
    schema["properties"]["apiVersion"] = string_schema("Group and version.");
    schema["properties"]["metadata"] =
        json!({"type": "object", "description": "The metadata of what is measured."});
    schema
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every `$ref` resolves to a definition, and every resource path carries its group, version and kind.
    #[test]
    fn openapi_references_resolve_and_paths_have_gvk() {
        for (document, pointer) in
            [(v2(&["v1", "v1beta1"]), "/definitions"), (v3("v1"), "/components/schemas")]
        {
            let text = document.to_string();
            let defined = document.pointer(pointer).unwrap().as_object().unwrap();
            for reference in text.split("\"$ref\":\"#").skip(1) {
                let name = reference.split('"').next().unwrap().rsplit('/').next().unwrap();
                assert!(defined.contains_key(name), "{name}");
            }
            for (resource, name, _) in RESOURCES {
                let get = &document["paths"][format!("/apis/{GROUP}/v1/{resource}")]["get"];
                assert_eq!(get["x-kubernetes-group-version-kind"], kind("v1", name));
            }
        }
    }
}
