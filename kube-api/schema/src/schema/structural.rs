//! Converts the structural schema of a CRD into a definition.

use kube_api_values::json::text;
use serde_json::Value;

use super::node::{Definition, ListType, Property, Schema, SchemaRef, Type};
use super::object_meta;

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";

/// Builds a definition from a structural schema (`openAPIV3Schema`). Keeps field types and merge settings,
/// and ignores value validations. `name` is the definition's name, such as `com.example.v1.Widget`.
pub fn structural(name: &str, schema: &Value) -> SchemaRef {
    let mut root = build_definition(name, schema, false);
    add_object_fields(&mut root);
    SchemaRef::new(root)
}

fn is_flag_set(schema: &Value, flag: &str) -> bool {
    schema.get(flag) == Some(&Value::Bool(true))
}

/// Builds a struct definition. `preserve` is true if an ancestor preserves unknown fields, which all
/// descendants inherit.
fn build_definition(name: &str, schema: &Value, preserve: bool) -> Definition {
    let preserve = preserve || is_flag_set(schema, PRESERVE);

    let mut properties = Vec::new();
    if let Some(Value::Object(declared)) = schema.get("properties") {
        properties.reserve_exact(declared.len());
        for (field, field_schema) in declared {
            let schema = build_schema(name, field_schema, preserve);
            properties.push(Property { name: field.clone(), required: false, schema });
        }
    }
    // Properties are looked up by binary search.
    properties.sort_by(|a, b| a.name.cmp(&b.name));

    Definition {
        name: name.to_owned(),
        kinds: Vec::new(),
        preserve_unknown: preserve || properties.is_empty(),
        properties,
        zeros: Vec::new(),
        scalar: None,
        atomic: false,
        unions: Vec::new(),
        line: None,
        // A CRD belongs to no Kubernetes version. This is the one that `object_meta` uses for its metadata.
        level: crate::Level::V1_35,
    }
}

fn build_type(name: &str, schema: &Value, preserve: bool) -> Type {
    // This extension takes the place of `type`.
    if is_flag_set(schema, "x-kubernetes-int-or-string") {
        return Type::IntOrString;
    }

    let preserve = preserve || is_flag_set(schema, PRESERVE);
    match text(&schema["type"]) {
        "string" => Type::String,
        "boolean" => Type::Bool,
        "integer" => Type::Int64,
        "number" => Type::Number,
        "array" => match schema.get("items") {
            Some(items) => Type::List(Box::new(build_schema(name, items, preserve))),
            None => Type::List(Box::new(Schema::of(Type::Any))),
        },
        "object" => match schema.get("additionalProperties") {
            Some(values @ Value::Object(_)) => Type::Map(Box::new(build_schema(name, values, preserve))),
            _ => Type::Struct(build_object(name, schema, preserve)),
        },
        _ => Type::Any,
    }
}

fn build_schema(name: &str, schema: &Value, preserve: bool) -> Schema {
    let ty = build_type(name, schema, preserve);
    let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
    let keys = keys.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned);
    Schema {
        default: schema.get("default").cloned(),
        atomic: schema["x-kubernetes-map-type"] == "atomic",
        list_type: match text(&schema["x-kubernetes-list-type"]) {
            "atomic" => Some(ListType::Atomic),
            "set" => Some(ListType::Set),
            "map" => Some(ListType::Map(keys.collect())),
            _ => None,
        },
        ..Schema::of(ty)
    }
}

fn build_object(name: &str, schema: &Value, preserve: bool) -> SchemaRef {
    let mut definition = build_definition(name, schema, preserve);
    if is_flag_set(schema, EMBEDDED) {
        add_object_fields(&mut definition);
    }
    SchemaRef::new(definition)
}

/// Adds `apiVersion`, `kind` and `metadata`, replacing any declarations of them in the schema.
fn add_object_fields(definition: &mut Definition) {
    let metadata = object_meta().map_or(Type::Any, Type::Struct);
    for (name, ty) in [("apiVersion", Type::String), ("kind", Type::String), ("metadata", metadata)] {
        definition.properties.retain(|property| property.name != name);
        let property = Property { name: name.to_owned(), required: false, schema: Schema::of(ty) };
        definition.properties.push(property);
    }
    definition.properties.sort_by(|a, b| a.name.cmp(&b.name));
}
