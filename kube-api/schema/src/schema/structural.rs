//! Structural schemas, as custom resources have them, in the form of definitions.

use serde_json::Value;

use super::builtin;
use super::node::{Definition, ListType, Property, Schema, SchemaRef, Type};

const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";

/// What a structural schema (`openAPIV3Schema`) says about the types of fields and how they are merged; what it says about valid values
/// is left out. `name` is the definition's: `com.example.v1.Widget`.
pub fn structural(name: &str, schema: &Value) -> SchemaRef {
    let mut root = definition(name, schema, false);
    add_object_fields(&mut root);
    SchemaRef::new(root)
}

fn is_on(schema: &Value, flag: &str) -> bool {
    schema.get(flag) == Some(&Value::Bool(true))
}

fn text<'v>(schema: &'v Value, key: &str) -> &'v str {
    schema.get(key).and_then(Value::as_str).unwrap_or_default()
}

/// `preserve`: whether something above keeps fields that nobody knows, which holds for all below.
fn definition(name: &str, schema: &Value, preserve: bool) -> Definition {
    let preserve = preserve || is_on(schema, PRESERVE);
    let known = schema.get("properties").and_then(Value::as_object);
    let property = |(field, schema): (&String, &Value)| Property {
        name: field.clone(),
        required: false,
        schema: node(name, schema, preserve),
    };
    let mut properties: Vec<Property> = known.into_iter().flatten().map(property).collect();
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
        level: crate::Level::default(),
    }
}

fn node(name: &str, schema: &Value, preserve: bool) -> Schema {
    let kept = preserve || is_on(schema, PRESERVE);
    let below = |part: &Value| Box::new(node(name, part, kept));
    let ty = match text(schema, "type") {
        _ if is_on(schema, "x-kubernetes-int-or-string") => Type::IntOrString,
        "string" => Type::String,
        "boolean" => Type::Bool,
        "integer" => Type::Int64,
        "number" => Type::Number,
        "array" => Type::List(schema.get("items").map_or_else(|| Box::new(Schema::of(Type::Any)), below)),
        "object" => match schema.get("additionalProperties").filter(|values| values.is_object()) {
            Some(values) => Type::Map(below(values)),
            None => Type::Struct(object(name, schema, preserve)),
        },
        _ => Type::Any,
    };
    let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
    let keys = keys.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned);
    Schema {
        default: schema.get("default").cloned(),
        atomic: text(schema, "x-kubernetes-map-type") == "atomic",
        list_type: match text(schema, "x-kubernetes-list-type") {
            "atomic" => Some(ListType::Atomic),
            "set" => Some(ListType::Set),
            "map" => Some(ListType::Map(keys.collect())),
            _ => None,
        },
        ..Schema::of(ty)
    }
}

fn object(name: &str, schema: &Value, preserve: bool) -> SchemaRef {
    let mut definition = definition(name, schema, preserve);
    if is_on(schema, EMBEDDED) {
        add_object_fields(&mut definition);
    }
    SchemaRef::new(definition)
}

/// Every object has these, whatever its schema says about them.
fn add_object_fields(definition: &mut Definition) {
    let metadata = builtin("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta").map_or(Type::Any, Type::Struct);
    for (name, ty) in [("apiVersion", Type::String), ("kind", Type::String), ("metadata", metadata)] {
        definition.properties.retain(|property| property.name != name);
        let property = Property { name: name.to_owned(), required: false, schema: Schema::of(ty) };
        definition.properties.push(property);
    }
    definition.properties.sort_by(|a, b| a.name.cmp(&b.name));
}
