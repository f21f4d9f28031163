//! Every built-in kind survives protobuf.

use kube_api_schema::Level;
use kube_api_schema::protobuf::{decode, encode};
use kube_api_schema::schema::{Definition, FieldValidation, Schema, Type};
use serde_json::{Value, json};

use super::Kinds;

/// A value with something in every field, as deep as it goes.
fn full(schema: &Schema, depth: usize) -> Value {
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
        Type::List(item) if depth > 0 => json!([full(item, depth), full(item, depth)]),
        Type::Map(item) if depth > 0 => json!({"x": full(item, depth), "a": full(item, depth)}),
        Type::Struct(definition) => match &definition.scalar {
            // What OpenAPI takes for any object is often a structure without fields.
            Some(Type::Object) if !["FieldsV1", "RawExtension"].contains(&definition.short_name()) => {
                json!({})
            }
            Some(scalar) => full(&Schema::of(scalar.clone()), depth),
            None if depth > 0 => structure(definition, depth - 1),
            None => json!({}),
        },
        Type::List(_) => json!([]),
        _ => json!({}),
    }
}

fn structure(definition: &Definition, depth: usize) -> Value {
    // Schemas have no end, and what may be a schema or something else is a test of its own.
    let is_schema = definition.short_name() == "JSONSchemaProps";
    let depth = if is_schema { depth.min(1) } else { depth };
    let either = ["items", "additionalItems", "additionalProperties", "dependencies"];
    let properties = definition.properties.iter();
    let properties = properties.filter(|property| !is_schema || !either.contains(&property.name.as_str()));
    // Only whole objects say in protobuf of which kind they are.
    let is_kind = !definition.kinds.is_empty();
    let properties =
        properties.filter(|property| !is_kind || !["apiVersion", "kind"].contains(&property.name.as_str()));
    let fields = properties.map(|property| (property.name.clone(), full(&property.schema, depth)));
    Value::Object(fields.collect())
}

/// What is stored of it.
fn stored(definition: &Definition, mut value: Value) -> Value {
    definition.check(&mut value, &[], FieldValidation::Strict).expect("it has the shape of its kind");
    value
}

#[test]
fn every_built_in_kind_comes_back_as_it_was() {
    for kind in Level::ALL.iter().flat_map(|level| Kinds::at(*level).iter()) {
        for depth in [0, 12] {
            let mut object = structure(&kind.schema, depth);
            (object["apiVersion"], object["kind"]) = (kind.api_version().into(), (*kind.kind).into());
            let object = stored(&kind.schema, object);
            let bytes = encode(&object).unwrap_or_else(|| panic!("{} has no message", kind.kind));
            let read = decode(&bytes).unwrap_or_else(|error| panic!("{}: {error}", kind.kind));
            let (read, object) = (format!("{:#}", stored(&kind.schema, read)), format!("{object:#}"));
            let difference = read.lines().zip(object.lines()).find(|(read, written)| read != written);
            assert_eq!(difference, None, "{} {}", kind.group, kind.kind);
        }
    }
}
