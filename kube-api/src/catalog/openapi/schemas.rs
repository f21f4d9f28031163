//! Converts built-in type definitions to OpenAPI schemas.

use std::collections::BTreeMap;

use kube_api_schema::Level;
use kube_api_schema::schema;
use kube_api_schema::schema::{Definition, ListType, Schema, SchemaRef, Type, description};
use serde_json::{Map, Value, json};

use super::spec_version::OpenApiVersion;

/// Returns the schemas of `roots` and of all definitions that they reference transitively, by name.
pub(super) fn transitive_schemas(
    spec_version: OpenApiVersion,
    roots: impl IntoIterator<Item = SchemaRef>,
) -> Map<String, Value> {
    let mut found: BTreeMap<String, SchemaRef> = BTreeMap::new();
    let mut pending: Vec<SchemaRef> = roots.into_iter().collect();
    while let Some(definition) = pending.pop() {
        if found.contains_key(&definition.name) {
            continue;
        }
        pending.extend(
            definition.properties.iter().filter_map(|p| referenced_definition(&p.schema.ty)).cloned(),
        );
        found.insert(definition.name.clone(), definition);
    }
    found.into_iter().map(|(name, definition)| (name, definition_schema(spec_version, &definition))).collect()
}

/// Returns the built-in definition of a `meta.k8s.io` type.
pub(super) fn meta_definition(level: Level, name: &str) -> Option<SchemaRef> {
    schema::builtin(level, &format!("io.k8s.apimachinery.pkg.apis.meta.v1.{name}"))
}

fn referenced_definition(ty: &Type) -> Option<&SchemaRef> {
    match ty {
        Type::Struct(definition) => Some(definition),
        Type::List(item) | Type::Map(item) => referenced_definition(&item.ty),
        _ => None,
    }
}

/// Converts a definition to an OpenAPI schema.
fn definition_schema(spec_version: OpenApiVersion, definition: &Definition) -> Value {
    let mut value = match &definition.scalar {
        Some(scalar) => scalar_schema(spec_version, scalar),
        None => json!({"type": "object"}),
    };
    if let Some(text) = definition.line.and_then(|line| description(definition.level, line)) {
        value["description"] = text.into();
    }
    if !definition.properties.is_empty() {
        add_properties(spec_version, definition, &mut value);
    }
    if definition.preserve_unknown {
        value["x-kubernetes-preserve-unknown-fields"] = true.into();
    }
    if definition.atomic {
        value["x-kubernetes-map-type"] = "atomic".into();
    }
    if !definition.unions.is_empty() {
        value["x-kubernetes-unions"] = json!(definition.unions);
    }
    if !definition.kinds.is_empty() {
        let kinds = definition
            .kinds
            .iter()
            .map(|gvk| json!({"group": gvk.group, "version": gvk.version, "kind": gvk.kind}));
        value["x-kubernetes-group-version-kind"] = kinds.collect();
    }
    value
}

/// Returns the schemas of the selected properties of a definition, by name.
pub(super) fn property_schemas(
    spec_version: OpenApiVersion,
    definition: &Definition,
    is_selected: impl Fn(&str) -> bool,
) -> Map<String, Value> {
    let mut schemas = Map::new();
    for (index, property) in definition.properties.iter().enumerate() {
        if !is_selected(&property.name) {
            continue;
        }
        // The descriptions of the properties follow that of their definition, one to a line.
        let text = definition.line.and_then(|line| description(definition.level, line + 1 + index));
        schemas.insert(property.name.clone(), property_schema(spec_version, &property.schema, text));
    }
    schemas
}

fn add_properties(spec_version: OpenApiVersion, definition: &Definition, value: &mut Value) {
    value["properties"] = property_schemas(spec_version, definition, |_| true).into();
    let required: Vec<&str> =
        definition.properties.iter().filter(|p| p.required).map(|p| p.name.as_str()).collect();
    if !required.is_empty() {
        value["required"] = json!(required);
    }
}

fn scalar_schema(spec_version: OpenApiVersion, ty: &Type) -> Value {
    match (ty, spec_version) {
        (Type::Quantity, OpenApiVersion::V3) => json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
        (Type::IntOrString, OpenApiVersion::V3) => {
            json!({"oneOf": [{"type": "integer"}, {"type": "string"}], "format": "int-or-string"})
        }
        (Type::IntOrString, OpenApiVersion::V2) => json!({"type": "string", "format": "int-or-string"}),
        _ => type_schema(spec_version, ty),
    }
}

fn type_schema(spec_version: OpenApiVersion, ty: &Type) -> Value {
    match ty {
        Type::String | Type::Quantity | Type::IntOrString => json!({"type": "string"}),
        Type::Bytes => json!({"type": "string", "format": "byte"}),
        Type::Time | Type::MicroTime => json!({"type": "string", "format": "date-time"}),
        Type::Bool => json!({"type": "boolean"}),
        Type::Int32 => json!({"type": "integer", "format": "int32"}),
        Type::Int64 => json!({"type": "integer", "format": "int64"}),
        Type::Number => json!({"type": "number", "format": "double"}),
        Type::Object => json!({"type": "object"}),
        Type::List(item) => json!({"type": "array", "items": item_schema(spec_version, &item.ty)}),
        Type::Map(item) => {
            json!({"type": "object", "additionalProperties": item_schema(spec_version, &item.ty)})
        }
        Type::Struct(definition) => spec_version.reference(&definition.name),
        _ => json!({}),
    }
}

/// Builds the schema of a list item or map value. In v3 it defaults to the zero value, and a `$ref` with a
/// default is wrapped in `allOf`.
fn item_schema(spec_version: OpenApiVersion, ty: &Type) -> Value {
    let mut value = type_schema(spec_version, ty);
    if spec_version == OpenApiVersion::V2 {
        return value;
    }
    match ty {
        Type::String => value["default"] = "".into(),
        Type::Int32 | Type::Int64 => value["default"] = 0.into(),
        Type::Struct(definition) if definition.scalar.is_none() => {
            value = json!({"allOf": [value], "default": {}});
        }
        _ => {}
    }
    value
}

fn property_schema(spec_version: OpenApiVersion, schema: &Schema, text: Option<&str>) -> Value {
    let mut value = type_schema(spec_version, &schema.ty);
    let is_reference = matches!(schema.ty, Type::Struct(_));
    if is_reference && spec_version == OpenApiVersion::V3 && (text.is_some() || schema.default.is_some()) {
        value = json!({"allOf": [value]});
    }
    if let Some(text) = text {
        value["description"] = text.into();
    }
    if let (Some(default), OpenApiVersion::V3) = (&schema.default, spec_version) {
        value["default"] = default.clone();
    }
    add_extensions(&mut value, schema);
    value
}

fn add_extensions(value: &mut Value, schema: &Schema) {
    match &schema.list_type {
        Some(ListType::Atomic) => value["x-kubernetes-list-type"] = "atomic".into(),
        Some(ListType::Set) => value["x-kubernetes-list-type"] = "set".into(),
        Some(ListType::Map(keys)) => {
            value["x-kubernetes-list-type"] = "map".into();
            value["x-kubernetes-list-map-keys"] = json!(keys);
        }
        _ => {}
    }
    if schema.atomic {
        value["x-kubernetes-map-type"] = "atomic".into();
    }

    let mut strategies = Vec::new();
    if schema.patch.merge {
        strategies.push("merge");
    }
    if schema.patch.retain_keys {
        strategies.push("retainKeys");
    }
    if schema.patch.replace {
        strategies.push("replace");
    }
    if !strategies.is_empty() {
        value["x-kubernetes-patch-strategy"] = strategies.join(",").into();
    }
    if let Some(key) = &schema.merge_key {
        value["x-kubernetes-patch-merge-key"] = key.as_str().into();
    }
}
