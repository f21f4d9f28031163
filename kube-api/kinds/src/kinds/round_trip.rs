//! Tests that every built-in kind round-trips through protobuf.

use kube_api_schema::Level;
use kube_api_schema::protobuf::{decode, encode};
use kube_api_schema::schema::{Definition, FieldValidation, Schema, Type};
use serde_json::{Value, json};

use super::Kinds;

/// Builds a value with every field populated, down to `depth` levels.
fn populated_value(schema: &Schema, depth: usize) -> Value {
    match &schema.ty {
        Type::String => "text".into(),
        Type::Bytes => "AAEC".into(),
        Type::Time => "2026-01-02T03:04:05Z".into(),
        Type::MicroTime => "2026-01-02T03:04:05.678901Z".into(),
        Type::Bool => true.into(),
        Type::Int32 => (-7).into(),
        Type::Int64 => (1_i64 << 40).into(),
        Type::Number => json!(0.5),
        Type::Quantity => "1500m".into(),
        Type::IntOrString => "25%".into(),
        Type::Object | Type::Any => json!({"a": [1, null, {"b": "c"}]}),
        Type::List(item) if depth > 0 => json!([populated_value(item, depth), populated_value(item, depth)]),
        Type::Map(item) if depth > 0 => {
            json!({"x": populated_value(item, depth), "a": populated_value(item, depth)})
        }
        Type::Struct(definition) => match &definition.scalar {
            // A type that OpenAPI describes as any object is often a struct without fields.
            Some(Type::Object) if !["FieldsV1", "RawExtension"].contains(&definition.short_name()) => {
                json!({})
            }
            Some(scalar) => populated_value(&Schema::of(scalar.clone()), depth),
            None if depth > 0 => populated_struct(definition, depth - 1),
            None => json!({}),
        },
        Type::List(_) => json!([]),
        _ => json!({}),
    }
}

fn populated_struct(definition: &Definition, depth: usize) -> Value {
    // `JSONSchemaProps` is recursive, so limit its depth. Its union-typed fields have their own test.
    let is_schema = definition.short_name() == "JSONSchemaProps";
    let depth = if is_schema { depth.min(1) } else { depth };
    let union_fields = ["items", "additionalItems", "additionalProperties", "dependencies"];
    let properties = definition.properties.iter();
    let properties =
        properties.filter(|property| !is_schema || !union_fields.contains(&property.name.as_str()));
    // In protobuf, only top-level objects carry `apiVersion` and `kind`.
    let is_kind = !definition.kinds.is_empty();
    let properties =
        properties.filter(|property| !is_kind || !["apiVersion", "kind"].contains(&property.name.as_str()));
    let fields = properties.map(|property| (property.name.clone(), populated_value(&property.schema, depth)));
    Value::Object(fields.collect())
}

/// Normalizes a value to the form in which it is stored.
fn normalize_for_storage(definition: &Definition, mut value: Value) -> Value {
    definition.check(&mut value, &[], FieldValidation::Strict).expect("it has the shape of its kind");
    value
}

#[test]
fn builtin_kinds_round_trip_through_protobuf() {
    for kind in Level::ALL.iter().flat_map(|level| Kinds::at(*level).iter()) {
        for depth in [0, 12] {
            let mut object = populated_struct(&kind.schema, depth);
            object["apiVersion"] = kind.api_version().into();
            object["kind"] = (*kind.kind).into();
            let object = normalize_for_storage(&kind.schema, object);
            let bytes = encode(&object).unwrap_or_else(|| panic!("{} has no message", kind.kind));
            let read = decode(&bytes).unwrap_or_else(|error| panic!("{}: {error}", kind.kind));
            let read = format!("{:#}", normalize_for_storage(&kind.schema, read));
            let object = format!("{object:#}");
            let difference = read.lines().zip(object.lines()).find(|(read, written)| read != written);
            assert_eq!(difference, None, "{} {}", kind.group, kind.kind);
        }
    }
}
