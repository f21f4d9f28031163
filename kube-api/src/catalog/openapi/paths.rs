//! The OpenAPI paths and operations of a kind.

use kube_api_kinds::kinds::{Kind, Subresource, schema_of_subresource};
use kube_api_schema::Level;
use kube_api_schema::schema;
use kube_api_schema::schema::SchemaRef;
use serde_json::{Map, Value, json};

use super::spec_version::OpenApiVersion;
use super::{group_version_path, parameters, schemas};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
const ANY_TYPE: &[&str] = &["*/*"];
const PATCH_TYPES: &[&str] = &[
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
];
/// The patch media types without strategic merge patch, which only built-in kinds support.
const UNTYPED_PATCH_TYPES: &[&str] =
    &["application/json-patch+json", "application/merge-patch+json", "application/apply-patch+yaml"];

/// The inputs for building one OpenAPI operation.
struct OpenApiOperation {
    method: &'static str,
    /// The first word of the `operationId`, such as `list` or `create`.
    id_prefix: &'static str,
    /// The value of `x-kubernetes-action`.
    action: &'static str,
    parameters: &'static [&'static str],
    body: Option<(&'static [&'static str], String)>,
    responses: &'static [(&'static str, &'static str)],
    /// The definition name of the response body, or `None` for plain text.
    response_schema: Option<String>,
}

const OK: &[(&str, &str)] = &[("200", "OK")];
const CREATED: &[(&str, &str)] = &[("200", "OK"), ("201", "Created")];
const ACCEPTED: &[(&str, &str)] = &[("200", "OK"), ("201", "Created"), ("202", "Accepted")];
const DELETED: &[(&str, &str)] = &[("200", "OK"), ("202", "Accepted")];

/// Returns the definitions that a kind's operations reference.
pub(super) fn definitions(level: Level, kind: &Kind) -> Vec<SchemaRef> {
    let mut all = vec![kind.schema.clone()];
    all.extend(
        schema::builtin(level, &list_name(kind)).or_else(|| schemas::meta_definition(level, "ListMeta")),
    );
    all.extend(
        ["DeleteOptions", "Patch", "Status", "WatchEvent"]
            .iter()
            .filter_map(|name| schemas::meta_definition(level, name)),
    );
    all.extend(kind.subresources.iter().filter_map(|subresource| subresource_schema(kind, subresource)));
    all
}

/// Returns the definition name of a kind's list type.
pub(super) fn list_name(kind: &Kind) -> String {
    format!("{}List", kind.schema.name)
}

/// Returns the schema of a subresource: the parent's schema if both have the same kind, otherwise its own.
fn subresource_schema(kind: &Kind, subresource: &Subresource) -> Option<SchemaRef> {
    let is_object = subresource.group == kind.group
        && subresource.version == kind.version
        && subresource.kind == kind.kind;
    if is_object { Some(kind.schema.clone()) } else { schema_of_subresource(subresource, kind.level()) }
}

/// Returns the patch media types that a kind accepts.
fn patch_types(kind: &Kind) -> &'static [&'static str] {
    if kind.rules.lifecycle().strategic_merge { PATCH_TYPES } else { UNTYPED_PATCH_TYPES }
}

/// Builds every path of a kind, with its operations.
pub(super) fn paths(spec_version: OpenApiVersion, kind: &Kind) -> Vec<(String, Value)> {
    let root = format!("/{}", group_version_path(kind));
    let scope = if kind.is_namespaced() { "/namespaces/{namespace}" } else { "" };
    let collection = format!("{root}{scope}/{}", kind.plural);
    let mut paths = vec![path_item(spec_version, kind, &collection, collection_operations(kind))];
    if kind.is_virtual && !kind.has_verb("get") {
        return paths;
    }
    if kind.is_namespaced() {
        let all_namespaces_path = format!("{root}/{}", kind.plural);
        let list = collection_operations(kind).into_iter().filter(|o| o.action == "list").collect();
        paths.push(path_item(spec_version, kind, &all_namespaces_path, list));
    }
    let item = format!("{collection}/{{name}}");
    paths.push(path_item(spec_version, kind, &item, item_operations(kind)));
    for subresource in &kind.subresources {
        paths.push(path_item(
            spec_version,
            kind,
            &format!("{item}/{}", subresource.name),
            subresource_operations(kind, subresource),
        ));
    }
    paths
}

/// Omits an empty `parameters` list. Go's types drop empty lists when encoding, so the document would not
/// round-trip.
fn parameters_field(parameters: Vec<Value>) -> Option<(String, Value)> {
    (!parameters.is_empty()).then(|| ("parameters".to_owned(), parameters.into()))
}

fn path_item(
    spec_version: OpenApiVersion,
    kind: &Kind,
    path: &str,
    operations: Vec<OpenApiOperation>,
) -> (String, Value) {
    let mut value = Map::new();
    value.extend(parameters_field(parameters::for_path(spec_version, &kind.kind, path)));
    for operation in operations {
        value.insert(operation.method.to_owned(), operation_json(spec_version, kind, path, &operation));
    }
    (path.to_owned(), Value::Object(value))
}

fn operation_json(
    spec_version: OpenApiVersion,
    kind: &Kind,
    path: &str,
    operation: &OpenApiOperation,
) -> Value {
    let subresource_name = path.split_once("/{name}/").map_or("", |(_, subresource)| subresource);
    let response = |(code, text): &(&str, &str)| {
        ((*code).to_owned(), spec_version.response(text, operation.response_schema.as_deref()))
    };
    let mut responses: Map<String, Value> = operation.responses.iter().map(response).collect();
    responses.insert("401".to_owned(), json!({"description": "Unauthorized"}));
    let (group, version, kind_name) = match kind.subresource(subresource_name) {
        Some(subresource) => (&subresource.group, &subresource.version, &subresource.kind),
        None => (&kind.group, &kind.version, &kind.kind),
    };
    let mut value = json!({
        "operationId": operation_id(kind, path, subresource_name, operation),
        "tags": [format!("{}_{}", camel_case_group(&kind.group, false), kind.version)],
        "description": format!("{} {}", operation.action, kind.kind),
        "x-kubernetes-action": operation.action,
        "x-kubernetes-group-version-kind": {"group": group, "version": version, "kind": kind_name},
    });
    if let Some(fields) = value.as_object_mut() {
        fields.insert("responses".to_owned(), responses.into());
        fields.extend(parameters_field(parameters::query(spec_version, operation.parameters)));
    }
    if spec_version == OpenApiVersion::V2 {
        value["produces"] = json!(["application/json", "application/yaml"]);
        value["schemes"] = json!(["https"]);
    }
    if let Some((types, definition)) = &operation.body {
        spec_version.add_request_body(&mut value, types, definition);
    }
    value
}

/// Converts a group name to camel case: `rbac.authorization.k8s.io` becomes `RbacAuthorization`.
fn camel_case_group(group: &str, first_upper: bool) -> String {
    let group = if group.is_empty() { "core" } else { group.trim_suffix(".k8s.io") };
    let words = group.split('.').enumerate();
    words.map(|(i, word)| if i > 0 || first_upper { capitalize(word) } else { word.to_owned() }).collect()
}

fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|c| c.to_ascii_uppercase().to_string() + chars.as_str()).unwrap_or_default()
}

fn operation_id(kind: &Kind, path: &str, subresource: &str, operation: &OpenApiOperation) -> String {
    let scope = if path.contains("{namespace}") { "Namespaced" } else { "" };
    let all_namespaces = if kind.is_namespaced() && scope.is_empty() { "ForAllNamespaces" } else { "" };
    let many = if operation.action == "deletecollection" { "Collection" } else { "" };
    let id_prefix = operation.id_prefix;
    let group = camel_case_group(&kind.group, true);
    let version = capitalize(&kind.version);
    if operation.action == "connect" {
        let kind = &kind.kind;
        let method = capitalize(operation.method);
        return format!("connect{group}{version}{method}{scope}{kind}{}", capitalize(subresource));
    }
    format!(
        "{id_prefix}{group}{version}{many}{scope}{}{}{all_namespaces}",
        kind.kind,
        capitalize(subresource)
    )
}

fn collection_operations(kind: &Kind) -> Vec<OpenApiOperation> {
    let mut operations = Vec::new();
    if kind.has_verb("list") {
        operations.push(OpenApiOperation {
            method: "get",
            id_prefix: "list",
            action: "list",
            parameters: parameters::LIST,
            body: None,
            responses: OK,
            response_schema: Some(list_name(kind)),
        });
    }
    if kind.has_verb("create") {
        operations.push(create(&kind.schema.name));
    }
    if kind.has_verb("deletecollection") {
        let status = format!("{META}.Status");
        operations.push(delete("deletecollection", parameters::DELETE_COLLECTION, OK, status));
    }
    operations
}

fn create(name: &str) -> OpenApiOperation {
    OpenApiOperation {
        method: "post",
        id_prefix: "create",
        action: "post",
        parameters: parameters::WRITE,
        body: Some((ANY_TYPE, name.to_owned())),
        responses: ACCEPTED,
        response_schema: Some(name.to_owned()),
    }
}

fn delete(
    action: &'static str,
    parameters: &'static [&'static str],
    responses: &'static [(&'static str, &'static str)],
    response_schema: String,
) -> OpenApiOperation {
    OpenApiOperation {
        method: "delete",
        id_prefix: "delete",
        action,
        parameters,
        body: Some((ANY_TYPE, format!("{META}.DeleteOptions"))),
        responses,
        response_schema: Some(response_schema),
    }
}

fn item_operations(kind: &Kind) -> Vec<OpenApiOperation> {
    let mut operations: Vec<OpenApiOperation> = kind
        .verbs
        .iter()
        .filter_map(|verb| operation_for_verb(verb, &kind.schema.name, patch_types(kind)))
        .collect();
    if kind.has_verb("delete") {
        let returns_object = kind.rules.lifecycle().returns_deleted;
        let response_schema =
            if returns_object { kind.schema.name.clone() } else { format!("{META}.Status") };
        operations.push(delete("delete", parameters::DELETE, DELETED, response_schema));
    }
    operations
}

fn subresource_operations(kind: &Kind, subresource: &Subresource) -> Vec<OpenApiOperation> {
    // Streaming subresources (exec, attach, portforward, proxy) have no schema.
    let Some(schema) = subresource_schema(kind, subresource) else {
        return subresource.verbs.iter().filter_map(|verb| connect(verb)).collect();
    };
    let mut operations: Vec<OpenApiOperation> = subresource
        .verbs
        .iter()
        .filter_map(|verb| operation_for_verb(verb, &schema.name, patch_types(kind)))
        .collect();
    if subresource.name == "log" {
        operations.iter_mut().for_each(|operation| operation.response_schema = None);
    }
    if subresource.verbs.iter().any(|verb| verb == "create") {
        operations.push(create(&schema.name));
    }
    operations
}

fn operation_for_verb(verb: &str, name: &str, patches: &'static [&'static str]) -> Option<OpenApiOperation> {
    let operation = |method, id_prefix, action, parameters, body, responses| OpenApiOperation {
        method,
        id_prefix,
        action,
        parameters,
        body,
        responses,
        response_schema: Some(name.to_owned()),
    };
    Some(match verb {
        "get" => operation("get", "read", "get", &[], None, OK),
        "update" => {
            operation("put", "replace", "put", parameters::WRITE, Some((ANY_TYPE, name.to_owned())), CREATED)
        }
        "patch" => {
            let body = Some((patches, format!("{META}.Patch")));
            operation("patch", "patch", "patch", parameters::PATCH, body, CREATED)
        }
        _ => return None,
    })
}

fn connect(verb: &str) -> Option<OpenApiOperation> {
    let method = match verb {
        "get" => "get",
        "create" => "post",
        "update" => "put",
        "patch" => "patch",
        "delete" => "delete",
        _ => return None,
    };
    Some(OpenApiOperation {
        method,
        id_prefix: "connect",
        action: "connect",
        parameters: &[],
        body: None,
        responses: OK,
        response_schema: None,
    })
}
