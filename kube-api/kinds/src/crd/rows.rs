//! The rows that a definition adds to the table of kinds.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use kube_api_schema::schema;
use kube_api_schema::schema::{Definition, Property, Schema, SchemaRef, Type};
use serde_json::{Value, json};

use super::definition::{is_in_condition, is_true, items, precedence, stored_version, versions};
use super::node::Node;
use super::path::Path;
use super::strategy::Custom;
use super::{columns, ranges, rules};
use crate::convert::Converter;
use crate::kinds::{Kind, NameRule, ScalePaths, Scope, SelectableField, StorageKey, Subresource, Text};

/// The schemas of a CRD by `apiVersion`.
pub type Schemas = BTreeMap<String, Arc<Node>>;

/// Makes the converter of a CRD with a conversion webhook.
pub type Webhooks = fn(&Value, &Schemas) -> Option<Arc<dyn Converter>>;

/// What a definition serves.
#[derive(Debug, Default)]
pub struct Rows {
    pub served: Vec<Arc<Kind>>,
    /// That of the version which objects are stored in, served or not.
    pub stored: Option<Arc<Kind>>,
}

/// The rows of an established definition.
pub fn rows(level: Level, definition: &Value, webhooks: Webhooks) -> Rows {
    let Some(stored) = stored_version(definition) else { return Rows::default() };
    let stored_name = text(stored, "/name");
    let read = Reading::new(level, definition, stored, webhooks);
    let mut rows = Rows::default();
    for version in versions(definition) {
        let (name, is_served) = (text(version, "/name"), is_true(version, "/served"));
        let is_stored = name == stored_name;
        if !is_stored && !is_served {
            continue;
        }
        let row = Arc::new(row(definition, version, stored_name, &read));
        if is_stored {
            rows.stored = Some(Arc::clone(&row));
        }
        if is_served {
            rows.served.push(row);
        }
    }
    rows.served.sort_by_key(|row| precedence(&row.version));
    rows
}

/// How stored objects are read.
struct Reading {
    schema: Arc<Node>,
    number: u64,
    /// Those of all versions.
    schemas: Schemas,
    converter: Option<Arc<dyn Converter>>,
}

/// The number of objects that only a converter reads, whatever their schemas: in the watch cache they are as they are stored.
const CONVERTED: u64 = 1;

/// The schema of a version as JSON.
fn published(version: &Value) -> String {
    version.at("/schema/openAPIV3Schema").map_or_else(|| "{}".to_owned(), Value::to_string)
}

impl Reading {
    fn new(level: Level, definition: &Value, stored: &Value, webhooks: Webhooks) -> Self {
        let schemas: Schemas = versions(definition)
            .iter()
            .map(|version| (api_version(definition, version), Arc::new(node(level, version))))
            .collect();
        let converter = webhooks(definition, &schemas);
        let mut hasher = DefaultHasher::new();
        published(stored).hash(&mut hasher);
        Self {
            schema: schemas.get(&api_version(definition, stored)).cloned().unwrap_or_default(),
            // 0 means that nothing has to be read.
            number: if converter.is_some() { CONVERTED } else { hasher.finish().max(CONVERTED + 1) },
            schemas,
            converter,
        }
    }
}

fn api_version(definition: &Value, version: &Value) -> String {
    format!("{}/{}", text(definition, "/spec/group"), text(version, "/name"))
}

fn node(level: Level, version: &Value) -> Node {
    let Some(schema) = version.at("/schema/openAPIV3Schema") else { return Node::default() };
    if level < Level::V1_36 {
        return Node::parse(schema);
    }
    let mut schema = schema.clone();
    ranges::bound(&mut schema);
    Node::parse(&schema)
}

fn own(definition: &Value, pointer: &str) -> Text {
    text(definition, pointer).to_owned().into()
}

fn texts(definition: &Value, pointer: &str) -> Vec<Text> {
    items(definition, pointer).iter().filter_map(|text| Some(text.as_str()?.to_owned().into())).collect()
}

fn row(definition: &Value, version: &Value, stored: &str, read: &Reading) -> Kind {
    const VERBS: [&str; 8] =
        ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
    let (group, name) = (own(definition, "/spec/group"), own(version, "/name"));
    let (kind, plural) =
        (own(definition, "/status/acceptedNames/kind"), own(definition, "/status/acceptedNames/plural"));
    let is_namespaced = text(definition, "/spec/scope") == "Namespaced";
    Kind {
        schema: outline(&group, &name, &kind),
        subresources: subresources(version, [&group, &name, &kind]),
        fields: items(version, "/selectableFields").iter().filter_map(selectable).collect(),
        storage: StorageKey {
            group: group.clone(),
            plural: plural.clone(),
            version: stored.to_owned().into(),
        },
        singular: own(definition, "/status/acceptedNames/singular"),
        short_names: texts(definition, "/status/acceptedNames/shortNames"),
        categories: texts(definition, "/status/acceptedNames/categories"),
        scope: if is_namespaced { Scope::Namespaced } else { Scope::Cluster },
        verbs: VERBS.into_iter().map(Text::Borrowed).collect(),
        is_virtual: false,
        generation: true,
        name_rule: NameRule::Dns1123Subdomain,
        printer: columns::printer(version),
        strategy: Arc::new(strategy(definition, version, read)),
        group,
        version: name,
        kind,
        plural,
    }
}

fn strategy(definition: &Value, version: &Value, read: &Reading) -> Custom {
    let schema = read.schemas.get(&api_version(definition, version)).cloned().unwrap_or_default();
    let described = version.at("/schema/openAPIV3Schema").unwrap_or(&Value::Null);
    let (rules, _) = rules::compile(described, "");
    Custom {
        merged: schema::structural(text(definition, "/status/acceptedNames/kind"), described),
        schema,
        stored: Arc::clone(&read.schema),
        reading: read.number,
        published: published(version).into(),
        scale: scale(version),
        list_kind: text(definition, "/status/acceptedNames/listKind").to_owned(),
        deprecation: deprecation(definition, version),
        is_ending: is_in_condition(definition, "Terminating")
            || definition.at("/metadata/deletionTimestamp").is_some_and(|time| !time.is_null()),
        rules,
        converter: read.converter.clone(),
    }
}

fn pointer(path: &str) -> Option<Text> {
    Some(Path::parse(path)?.pointer()?.into())
}

fn selectable(field: &Value) -> Option<SelectableField> {
    let path = text(field, "/jsonPath");
    let name = path.trim_start_matches('.').to_owned().into();
    Some(SelectableField { name, pointer: pointer(path)?, absent: "".into() })
}

fn scale(version: &Value) -> ScalePaths {
    let mut paths = ScalePaths::default();
    if let Some(scale) = version.at("/subresources/scale").filter(|scale| scale.is_object()) {
        let of = |key: &str| scale.get(key).and_then(Value::as_str).and_then(pointer);
        paths.spec = of("specReplicasPath").unwrap_or_default();
        paths.status = of("statusReplicasPath").unwrap_or_default();
        paths.selector = Some(of("labelSelectorPath").unwrap_or_default());
    }
    paths
}

fn subresources(version: &Value, [group, name, kind]: [&Text; 3]) -> Vec<Subresource> {
    let has = |part: &str| {
        version.get("subresources").and_then(|parts| parts.get(part)).is_some_and(Value::is_object)
    };
    let verbs = || ["get", "patch", "update"].into_iter().map(Text::Borrowed).collect();
    let scale = has("scale").then(|| Subresource {
        name: "scale".into(),
        verbs: verbs(),
        group: "autoscaling".into(),
        version: "v1".into(),
        kind: "Scale".into(),
    });
    let status = has("status").then(|| Subresource {
        name: "status".into(),
        verbs: verbs(),
        group: group.clone(),
        version: name.clone(),
        kind: kind.clone(),
    });
    scale.into_iter().chain(status).collect()
}

/// What clients of a version are told that nobody should use any more.
fn deprecation(definition: &Value, version: &Value) -> Option<String> {
    if !is_true(version, "/deprecated") {
        return None;
    }
    if let Some(given) = version.get("deprecationWarning").and_then(Value::as_str) {
        return Some(given.to_owned());
    }
    let (group, kind) = (text(definition, "/spec/group"), text(definition, "/spec/names/kind"));
    let name = text(version, "/name");
    let better = versions(definition).iter().filter(|v| is_true(v, "/served") && !is_true(v, "/deprecated"));
    let better = better.map(|version| text(version, "/name")).min_by_key(|name| precedence(name));
    let better = better.filter(|better| precedence(better) < precedence(name));
    let instead = better.map(|better| format!("; use {group}/{better} {kind}")).unwrap_or_default();
    Some(format!("{group}/{name} {kind} is deprecated{instead}"))
}

/// What every object has; the rest is the strategy's. Its name is that of the published schema: `com.example.v1.Widget`.
fn outline(group: &str, version: &str, kind: &str) -> SchemaRef {
    let domain: Vec<&str> = group.split('.').rev().collect();
    let property =
        |name: &str, ty: Type| Property { name: name.to_owned(), required: false, schema: Schema::of(ty) };
    let metadata = schema::builtin("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
    SchemaRef::new(Definition {
        name: format!("{}.{version}.{kind}", domain.join(".")),
        kinds: vec![[group.to_owned(), version.to_owned(), kind.to_owned()]],
        properties: vec![
            property("apiVersion", Type::String),
            property("kind", Type::String),
            property("metadata", metadata.map_or(Type::Any, Type::Struct)),
        ],
        zeros: Vec::new(),
        scalar: None,
        atomic: false,
        unions: Vec::new(),
        preserve_unknown: true,
        line: None,
        level: Level::default(),
    })
}

/// What of a definition decides about its rows: as long as it is the same, they are.
pub fn basis(definition: &Value) -> Value {
    let at = |pointer: &str| definition.pointer(pointer).cloned().unwrap_or_default();
    json!([
        at("/metadata/uid"),
        at("/metadata/generation"),
        at("/status/acceptedNames"),
        is_in_condition(definition, "Established"),
        !at("/metadata/deletionTimestamp").is_null(),
    ])
}
