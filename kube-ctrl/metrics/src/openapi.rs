//! OpenAPI documents of the metrics API, for `kubectl explain` and for the aggregating API server.

use serde_json::{Map, Value, json};

use crate::route::GROUP;

/// The prefix of the schema definition names, the same as upstream's.
const PACKAGE: &str = "io.k8s.metrics.pkg.apis.metrics";

/// The endpoints, each with its Kubernetes action and the kind of its objects.
const ENDPOINTS: [Endpoint; 5] = [
    Endpoint { path: "nodes", action: "list", kind: "NodeMetrics" },
    Endpoint { path: "nodes/{name}", action: "get", kind: "NodeMetrics" },
    Endpoint { path: "pods", action: "list", kind: "PodMetrics" },
    Endpoint { path: "namespaces/{namespace}/pods", action: "list", kind: "PodMetrics" },
    Endpoint { path: "namespaces/{namespace}/pods/{name}", action: "get", kind: "PodMetrics" },
];

struct Endpoint {
    /// The path below the group version.
    path: &'static str,
    action: &'static str,
    kind: &'static str,
}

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
    let mut paths = Map::new();
    for version in versions {
        let path = format!("apis/{GROUP}/{version}");
        let url = format!("/openapi/v3/{path}");
        paths.insert(path, json!({"serverRelativeURL": url}));
    }
    json!({"paths": paths})
}

/// Returns the document for `/openapi/v3/apis/GROUP/VERSION`.
pub(crate) fn v3(version: &str) -> Value {
    json!({
        "openapi": "3.0.0",
        "info": info(version),
        "paths": paths(OpenApiVersion::V3, version),
        "components": {"schemas": schemas(OpenApiVersion::V3, version)},
    })
}

fn info(version: &str) -> Value {
    json!({"title": "Kubernetes metrics-server", "version": version})
}

fn kind(version: &str, name: &str) -> Value {
    json!({"group": GROUP, "version": version, "kind": name})
}

fn paths(flavor: OpenApiVersion, version: &str) -> Map<String, Value> {
    let mut paths = Map::new();
    for endpoint in ENDPOINTS {
        let suffix = if endpoint.action == "list" { "List" } else { "" };
        let schema = flavor.reference(version, &format!("{}{suffix}", endpoint.kind));
        let response = match flavor {
            OpenApiVersion::V2 => json!({"description": "OK", "schema": schema}),
            OpenApiVersion::V3 => {
                json!({"description": "OK", "content": {"application/json": {"schema": schema}}})
            }
        };

        let get = json!({
            "responses": {"200": response},
            "x-kubernetes-action": endpoint.action,
            "x-kubernetes-group-version-kind": kind(version, endpoint.kind),
        });
        paths.insert(format!("/apis/{GROUP}/{version}/{}", endpoint.path), json!({"get": get}));
    }
    paths
}

/// A schema property: its name and its schema.
type SchemaProperty = (&'static str, Value);

fn string_schema(description: &str) -> Value {
    json!({"type": "string", "description": description})
}

fn usage() -> SchemaProperty {
    let schema = json!({
        "type": "object",
        "additionalProperties": string_schema("A quantity, as `250m` or `64Mi`."),
        "description": "What is used of CPU and memory.",
    });
    ("usage", schema)
}

fn timestamp() -> SchemaProperty {
    ("timestamp", json!({"type": "string", "format": "date-time", "description": "When it was measured."}))
}

fn window() -> SchemaProperty {
    ("window", string_schema("The time before that over which the use of CPU is a mean."))
}

fn array_schema(items: &Value, description: &str) -> Value {
    json!({"type": "array", "items": items, "description": description})
}

fn schemas(flavor: OpenApiVersion, version: &str) -> Map<String, Value> {
    let container =
        object("What a container uses.", [("name", string_schema("The container's name.")), usage()]);
    let node =
        top_level_schema(kind(version, "NodeMetrics"), "What a node uses.", [timestamp(), window(), usage()]);

    let containers =
        array_schema(&flavor.reference(version, "ContainerMetrics"), "What each container uses.");
    let pod_fields = [timestamp(), window(), ("containers", containers)];
    let pod = top_level_schema(kind(version, "PodMetrics"), "What a pod uses.", pod_fields);

    let named = [
        ("ContainerMetrics", container),
        ("NodeMetrics", node),
        ("NodeMetricsList", list_schema(flavor, version, "NodeMetrics")),
        ("PodMetrics", pod),
        ("PodMetricsList", list_schema(flavor, version, "PodMetrics")),
    ];
    named.into_iter().map(|(name, schema)| (format!("{PACKAGE}.{version}.{name}"), schema)).collect()
}

fn list_schema(flavor: OpenApiVersion, version: &str, item_kind: &str) -> Value {
    let items = array_schema(&flavor.reference(version, item_kind), "The objects.");
    top_level_schema(kind(version, &format!("{item_kind}List")), "A list of them.", [("items", items)])
}

fn object(description: &str, fields: impl IntoIterator<Item = SchemaProperty>) -> Value {
    let fields: Map<String, Value> =
        fields.into_iter().map(|(name, field)| (name.to_owned(), field)).collect();
    let required: Vec<&String> = fields.keys().collect();
    json!({"type": "object", "description": description, "required": required, "properties": fields})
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
            for (resource, name) in [("nodes", "NodeMetrics"), ("pods", "PodMetrics")] {
                let get = &document["paths"][format!("/apis/{GROUP}/v1/{resource}")]["get"];
                assert_eq!(get["x-kubernetes-group-version-kind"], kind("v1", name));
            }
        }
    }
}
