//! The OpenAPI paths and operations of a kind.

use http::StatusCode;
use kube_api_kinds::kinds::{Kind, Subresource, schema_of_subresource};
use kube_api_schema::Level;
use kube_api_schema::schema;
use kube_api_schema::schema::SchemaRef;
use serde_json::{Map, Value, json};

use super::parameters::QueryParameter;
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
    action: Action,
    parameters: &'static [QueryParameter],
    body: Option<RequestBody>,
    /// The definition name of the response body, or `None` for plain text.
    response_schema: Option<String>,
}

struct RequestBody {
    media_types: &'static [&'static str],
    /// The name of the body's schema definition.
    definition: String,
}

/// What an operation does to its resource.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Get,
    List,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
    Connect,
}

impl Action {
    /// Returns the value of `x-kubernetes-action`.
    fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Create => "post",
            Self::Update => "put",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
            Self::Connect => "connect",
        }
    }

    /// Returns the first word of the `operationId`.
    fn id_prefix(self) -> &'static str {
        match self {
            Self::Get => "read",
            Self::List => "list",
            Self::Create => "create",
            Self::Update => "replace",
            Self::Patch => "patch",
            Self::Delete | Self::DeleteCollection => "delete",
            Self::Connect => "connect",
        }
    }

    /// Returns the status codes of the successful responses.
    fn success_codes(self) -> &'static [StatusCode] {
        match self {
            Self::Get | Self::List | Self::DeleteCollection | Self::Connect => &[StatusCode::OK],
            Self::Create => &[StatusCode::OK, StatusCode::CREATED, StatusCode::ACCEPTED],
            Self::Update | Self::Patch => &[StatusCode::OK, StatusCode::CREATED],
            Self::Delete => &[StatusCode::OK, StatusCode::ACCEPTED],
        }
    }
}

/// Returns the definitions that a kind's operations reference.
pub(super) fn definitions(level: Level, kind: &Kind) -> Vec<SchemaRef> {
    let mut all = vec![kind.schema.clone()];

    // A list kind without a built-in definition gets a generated one, which refers to `ListMeta`.
    let list =
        schema::builtin(level, &list_name(kind)).or_else(|| schemas::meta_definition(level, "ListMeta"));
    if let Some(list) = list {
        all.push(list);
    }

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

    // A kind such as TokenReview is only ever posted to its collection, so it has no objects to address.
    if kind.is_virtual && !kind.has_verb("get") {
        return paths;
    }

    if kind.is_namespaced() {
        let all_namespaces_path = format!("{root}/{}", kind.plural);
        let mut list = collection_operations(kind);
        list.retain(|operation| operation.action == Action::List);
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

fn path_item(
    spec_version: OpenApiVersion,
    kind: &Kind,
    path: &str,
    operations: Vec<OpenApiOperation>,
) -> (String, Value) {
    let mut value = Map::new();
    value.insert("parameters".to_owned(), parameters::for_path(spec_version, &kind.kind, path).into());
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
    let mut value = json!({
        "operationId": operation_id(kind, path, subresource_name, operation),
        "tags": [format!("{}_{}", camel_case_group(&kind.group), kind.version)],
        "description": format!("{} {}", operation.action.name(), kind.kind),
        "x-kubernetes-action": operation.action.name(),
    });
    value["x-kubernetes-group-version-kind"] = match kind.subresource(subresource_name) {
        Some(subresource) => {
            json!({"group": subresource.group, "version": subresource.version, "kind": subresource.kind})
        }
        None => json!({"group": kind.group, "version": kind.version, "kind": kind.kind}),
    };

    let mut responses = Map::new();
    for code in operation.action.success_codes() {
        let description = code.canonical_reason().unwrap_or_default();
        let response = spec_version.response(description, operation.response_schema.as_deref());
        responses.insert(code.as_str().to_owned(), response);
    }
    responses.insert("401".to_owned(), json!({"description": "Unauthorized"}));
    value["responses"] = responses.into();

    // Go's types drop an empty list when encoding, so a document with one would not round-trip.
    if !operation.parameters.is_empty() {
        value["parameters"] =
            operation.parameters.iter().map(|parameter| parameter.to_json(spec_version)).collect();
    }
    if spec_version == OpenApiVersion::V2 {
        value["produces"] = json!(["application/json", "application/yaml"]);
        value["schemes"] = json!(["https"]);
    }
    if let Some(body) = &operation.body {
        spec_version.add_request_body(&mut value, body.media_types, &body.definition);
    }
    value
}

/// Converts a group name to camel case: `rbac.authorization.k8s.io` becomes `rbacAuthorization`.
fn camel_case_group(group: &str) -> String {
    let group = if group.is_empty() { "core" } else { group.trim_suffix(".k8s.io") };
    let mut words = group.split('.');
    let mut name = words.next().unwrap_or_default().to_owned();
    name.extend(words.map(capitalize));
    name
}

fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|c| c.to_ascii_uppercase().to_string() + chars.as_str()).unwrap_or_default()
}

fn operation_id(kind: &Kind, path: &str, subresource: &str, operation: &OpenApiOperation) -> String {
    let scope = if path.contains("{namespace}") { "Namespaced" } else { "" };
    let all_namespaces = if kind.is_namespaced() && scope.is_empty() { "ForAllNamespaces" } else { "" };
    let many = if operation.action == Action::DeleteCollection { "Collection" } else { "" };
    let id_prefix = operation.action.id_prefix();
    let group = capitalize(&camel_case_group(&kind.group));
    let version = capitalize(&kind.version);
    let subresource = capitalize(subresource);
    let kind = &kind.kind;

    // One path has several `connect` operations, which only their HTTP method tells apart.
    if operation.action == Action::Connect {
        let method = capitalize(operation.method);
        return format!("{id_prefix}{group}{version}{method}{scope}{kind}{subresource}");
    }
    format!("{id_prefix}{group}{version}{many}{scope}{kind}{subresource}{all_namespaces}")
}

fn collection_operations(kind: &Kind) -> Vec<OpenApiOperation> {
    let mut operations = Vec::new();
    if kind.has_verb("list") {
        operations.push(OpenApiOperation {
            method: "get",
            action: Action::List,
            parameters: parameters::LIST,
            body: None,
            response_schema: Some(list_name(kind)),
        });
    }
    if kind.has_verb("create") {
        operations.push(create(&kind.schema.name));
    }
    if kind.has_verb("deletecollection") {
        let status = format!("{META}.Status");
        operations.push(delete(Action::DeleteCollection, parameters::DELETE_COLLECTION, status));
    }
    operations
}

fn create(name: &str) -> OpenApiOperation {
    OpenApiOperation {
        method: "post",
        action: Action::Create,
        parameters: parameters::WRITE,
        body: Some(RequestBody { media_types: ANY_TYPE, definition: name.to_owned() }),
        response_schema: Some(name.to_owned()),
    }
}

fn delete(
    action: Action,
    parameters: &'static [QueryParameter],
    response_schema: String,
) -> OpenApiOperation {
    OpenApiOperation {
        method: "delete",
        action,
        parameters,
        body: Some(RequestBody { media_types: ANY_TYPE, definition: format!("{META}.DeleteOptions") }),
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
        operations.push(delete(Action::Delete, parameters::DELETE, response_schema));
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
        // Logs are plain text.
        for operation in &mut operations {
            operation.response_schema = None;
        }
    }
    if subresource.verbs.iter().any(|verb| verb == "create") {
        operations.push(create(&schema.name));
    }
    operations
}

/// Returns the operation that reads or changes one object of the definition `name`, if the verb is such a one.
fn operation_for_verb(verb: &str, name: &str, patches: &'static [&'static str]) -> Option<OpenApiOperation> {
    match verb {
        "get" => Some(OpenApiOperation {
            method: "get",
            action: Action::Get,
            parameters: &[],
            body: None,
            response_schema: Some(name.to_owned()),
        }),
        "update" => Some(OpenApiOperation {
            method: "put",
            action: Action::Update,
            parameters: parameters::WRITE,
            body: Some(RequestBody { media_types: ANY_TYPE, definition: name.to_owned() }),
            response_schema: Some(name.to_owned()),
        }),
        "patch" => Some(OpenApiOperation {
            method: "patch",
            action: Action::Patch,
            parameters: parameters::PATCH,
            body: Some(RequestBody { media_types: patches, definition: format!("{META}.Patch") }),
            response_schema: Some(name.to_owned()),
        }),
        _ => None,
    }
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
        action: Action::Connect,
        parameters: &[],
        body: None,
        response_schema: None,
    })
}
