//! The paths of a kind and their operations.

use kube_api_kinds::kinds::{Kind, Subresource};
use kube_api_schema::Level;
use kube_api_schema::schema;
use kube_api_schema::schema::SchemaRef;
use serde_json::{Map, Value, json};

use super::flavor::Flavor;
use super::{parameters, place, schemas};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
const ANY_TYPE: &[&str] = &["*/*"];
const PATCH_TYPES: &[&str] = &[
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
];
/// The same without the strategic one, which only typed kinds take.
const UNTYPED_PATCH_TYPES: &[&str] =
    &["application/json-patch+json", "application/merge-patch+json", "application/apply-patch+yaml"];

/// One operation in the making.
struct Operation {
    method: &'static str,
    /// The first word of the operation's id: `list`, `create`.
    word: &'static str,
    /// `x-kubernetes-action`.
    action: &'static str,
    parameters: &'static [&'static str],
    body: Option<(&'static [&'static str], String)>,
    answers: &'static [(&'static str, &'static str)],
    /// What comes back; `None`: plain text.
    returns: Option<String>,
}

const OK: &[(&str, &str)] = &[("200", "OK")];
const CREATED: &[(&str, &str)] = &[("200", "OK"), ("201", "Created")];
const ACCEPTED: &[(&str, &str)] = &[("200", "OK"), ("201", "Created"), ("202", "Accepted")];
const DELETED: &[(&str, &str)] = &[("200", "OK"), ("202", "Accepted")];

/// The definitions that a kind's operations speak of.
pub(super) fn definitions(level: Level, kind: &Kind) -> Vec<SchemaRef> {
    let mut all = vec![kind.schema.clone()];
    all.extend(schema::builtin_at(level, &list_name(kind)).or_else(|| schemas::meta(level, "ListMeta")));
    all.extend(
        ["DeleteOptions", "Patch", "Status", "WatchEvent"]
            .iter()
            .filter_map(|name| schemas::meta(level, name)),
    );
    all.extend(kind.subresources.iter().filter_map(|part| part_schema(kind, part)));
    all
}

/// What the schema of its lists is called.
pub(super) fn list_name(kind: &Kind) -> String {
    format!("{}List", kind.schema.name)
}

/// What a subresource takes: the object itself, or one of its own.
fn part_schema(kind: &Kind, part: &Subresource) -> Option<SchemaRef> {
    let is_object = part.group == kind.group && part.version == kind.version && part.kind == kind.kind;
    if is_object { Some(kind.schema.clone()) } else { part.schema(kind.level()) }
}

/// The kinds of patches that objects take.
fn patch_types(kind: &Kind) -> &'static [&'static str] {
    if kind.strategy.lifecycle().strategic_merge { PATCH_TYPES } else { UNTYPED_PATCH_TYPES }
}

/// Every path of a kind with its operations.
pub(super) fn paths(flavor: Flavor, kind: &Kind) -> Vec<(String, Value)> {
    let root = format!("/{}", place(kind));
    let scope = if kind.is_namespaced() { "/namespaces/{namespace}" } else { "" };
    let collection = format!("{root}{scope}/{}", kind.plural);
    let mut paths = vec![path(flavor, kind, &collection, collection_operations(kind))];
    if kind.is_virtual && !kind.has_verb("get") {
        return paths;
    }
    if kind.is_namespaced() {
        let everywhere = format!("{root}/{}", kind.plural);
        let list = collection_operations(kind).into_iter().filter(|o| o.action == "list").collect();
        paths.push(path(flavor, kind, &everywhere, list));
    }
    let item = format!("{collection}/{{name}}");
    paths.push(path(flavor, kind, &item, item_operations(kind)));
    for part in &kind.subresources {
        paths.push(path(flavor, kind, &format!("{item}/{}", part.name), part_operations(kind, part)));
    }
    paths
}

/// Go's types drop an empty list when they are encoded, so a document that has one does not survive a round trip.
fn listed(parameters: Vec<Value>) -> Option<(String, Value)> {
    (!parameters.is_empty()).then(|| ("parameters".to_owned(), parameters.into()))
}

fn path(flavor: Flavor, kind: &Kind, path: &str, operations: Vec<Operation>) -> (String, Value) {
    let mut value = Map::new();
    value.extend(listed(parameters::of_path(flavor, &kind.kind, path)));
    for operation in operations {
        value.insert(operation.method.to_owned(), describe(flavor, kind, path, &operation));
    }
    (path.to_owned(), Value::Object(value))
}

fn describe(flavor: Flavor, kind: &Kind, path: &str, operation: &Operation) -> Value {
    let last = path.split_once("/{name}/").map_or("", |(_, part)| part);
    let answer = |(code, text): &(&str, &str)| {
        ((*code).to_owned(), flavor.response(text, operation.returns.as_deref()))
    };
    let mut responses: Map<String, Value> = operation.answers.iter().map(answer).collect();
    responses.insert("401".to_owned(), json!({"description": "Unauthorized"}));
    let (group, version, of) = match kind.subresource(last) {
        Some(part) => (&part.group, &part.version, &part.kind),
        None => (&kind.group, &kind.version, &kind.kind),
    };
    let mut value = json!({
        "operationId": operation_id(kind, path, last, operation),
        "tags": [format!("{}_{}", camel(&kind.group, false), kind.version)],
        "description": format!("{} {}", operation.action, kind.kind),
        "responses": responses,
        "x-kubernetes-action": operation.action,
        "x-kubernetes-group-version-kind": {"group": group, "version": version, "kind": of},
    });
    if let Some(fields) = value.as_object_mut() {
        fields.extend(listed(parameters::query(flavor, operation.parameters)));
    }
    if flavor == Flavor::V2 {
        value["produces"] = json!(["application/json", "application/yaml"]);
        value["schemes"] = json!(["https"]);
    }
    if let Some((types, definition)) = &operation.body {
        flavor.body(&mut value, types, definition);
    }
    value
}

/// `rbac.authorization.k8s.io` becomes `RbacAuthorization`.
fn camel(group: &str, first_upper: bool) -> String {
    let group = if group.is_empty() { "core" } else { group.strip_suffix(".k8s.io").unwrap_or(group) };
    let words = group.split('.').enumerate();
    words.map(|(i, word)| if i > 0 || first_upper { capital(word) } else { word.to_owned() }).collect()
}

fn capital(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|c| c.to_ascii_uppercase().to_string() + chars.as_str()).unwrap_or_default()
}

fn operation_id(kind: &Kind, path: &str, part: &str, operation: &Operation) -> String {
    let scope = if path.contains("{namespace}") { "Namespaced" } else { "" };
    let everywhere = if kind.is_namespaced() && scope.is_empty() { "ForAllNamespaces" } else { "" };
    let many = if operation.action == "deletecollection" { "Collection" } else { "" };
    let (word, group, version) = (operation.word, camel(&kind.group, true), capital(&kind.version));
    if operation.action == "connect" {
        let (kind, method) = (&kind.kind, capital(operation.method));
        return format!("connect{group}{version}{method}{scope}{kind}{}", capital(part));
    }
    format!("{word}{group}{version}{many}{scope}{}{}{everywhere}", kind.kind, capital(part))
}

fn collection_operations(kind: &Kind) -> Vec<Operation> {
    let mut operations = Vec::new();
    if kind.has_verb("list") {
        operations.push(Operation {
            method: "get",
            word: "list",
            action: "list",
            parameters: parameters::LIST,
            body: None,
            answers: OK,
            returns: Some(list_name(kind)),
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

fn create(name: &str) -> Operation {
    Operation {
        method: "post",
        word: "create",
        action: "post",
        parameters: parameters::WRITE,
        body: Some((ANY_TYPE, name.to_owned())),
        answers: ACCEPTED,
        returns: Some(name.to_owned()),
    }
}

fn delete(
    action: &'static str,
    parameters: &'static [&'static str],
    answers: &'static [(&'static str, &'static str)],
    returns: String,
) -> Operation {
    Operation {
        method: "delete",
        word: "delete",
        action,
        parameters,
        body: Some((ANY_TYPE, format!("{META}.DeleteOptions"))),
        answers,
        returns: Some(returns),
    }
}

fn item_operations(kind: &Kind) -> Vec<Operation> {
    let mut operations: Vec<Operation> =
        kind.verbs.iter().filter_map(|verb| by_verb(verb, &kind.schema.name, patch_types(kind))).collect();
    if kind.has_verb("delete") {
        let returns_object = kind.strategy.lifecycle().returns_deleted;
        let returns = if returns_object { kind.schema.name.clone() } else { format!("{META}.Status") };
        operations.push(delete("delete", parameters::DELETE, DELETED, returns));
    }
    operations
}

fn part_operations(kind: &Kind, part: &Subresource) -> Vec<Operation> {
    // Streams (exec, attach, portforward, proxy) have no schema.
    let Some(schema) = part_schema(kind, part) else {
        return part.verbs.iter().filter_map(|verb| connect(verb)).collect();
    };
    let mut operations: Vec<Operation> =
        part.verbs.iter().filter_map(|verb| by_verb(verb, &schema.name, patch_types(kind))).collect();
    if part.name == "log" {
        operations.iter_mut().for_each(|operation| operation.returns = None);
    }
    if part.verbs.iter().any(|verb| verb == "create") {
        operations.push(create(&schema.name));
    }
    operations
}

fn by_verb(verb: &str, name: &str, patches: &'static [&'static str]) -> Option<Operation> {
    let operation = |method, word, action, parameters, body, answers| Operation {
        method,
        word,
        action,
        parameters,
        body,
        answers,
        returns: Some(name.to_owned()),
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

fn connect(verb: &str) -> Option<Operation> {
    let method = match verb {
        "get" => "get",
        "create" => "post",
        "update" => "put",
        "patch" => "patch",
        "delete" => "delete",
        _ => return None,
    };
    Some(Operation {
        method,
        word: "connect",
        action: "connect",
        parameters: &[],
        body: None,
        answers: OK,
        returns: None,
    })
}
