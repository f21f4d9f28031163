//! The schema of a version: words that are not supported, and words that make no sense together.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde_json::Value;

use super::{defaults, structural};
use crate::crd::definition::{is_true, items};
use crate::crd::node::TYPES;
use crate::crd::rules;
use crate::crd::shape::META;

/// Whether a word is used; what is empty says nothing, unless it is a default.
pub(super) fn has(schema: &Value, word: &str) -> bool {
    schema.get(word).is_some_and(|value| match value {
        Value::Null => false,
        _ if word == "default" => true,
        Value::Bool(is) => *is,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty() || matches!(word, "items" | "not" | "additionalProperties"),
        _ => true,
    })
}

/// The schemas directly below one, with what leads there.
pub(super) fn children(schema: &Value) -> Vec<(String, &Value)> {
    let mut found = Vec::new();
    for word in ["additionalProperties", "items", "not"] {
        found.extend(schema.get(word).filter(|s| s.is_object()).map(|schema| (format!(".{word}"), schema)));
    }
    let properties = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
    found.extend(properties.map(|(name, schema)| (format!(".properties[{name}]"), schema)));
    for word in ["allOf", "oneOf", "anyOf"] {
        let schemas = items(schema, &format!("/{word}")).iter().enumerate();
        found.extend(schemas.map(|(at, schema)| (format!(".{word}[{at}]"), schema)));
    }
    found
}

/// Calls `look` with a schema and all below it.
pub(super) fn each(schema: &Value, look: &mut dyn FnMut(&Value)) {
    look(schema);
    children(schema).into_iter().for_each(|(_, schema)| each(schema, look));
}

/// What may be said at the root of a schema whose status is written on its own.
const AT_ROOT: [&str; 21] = [
    "description",
    "type",
    "format",
    "title",
    "maximum",
    "exclusiveMaximum",
    "minimum",
    "exclusiveMinimum",
    "maxLength",
    "minLength",
    "pattern",
    "maxItems",
    "minItems",
    "uniqueItems",
    "multipleOf",
    "required",
    "items",
    "properties",
    "externalDocs",
    "example",
    "x-kubernetes-preserve-unknown-fields",
];

/// What is wrong with the schema of a version.
pub(super) fn root(schema: &Value, path: &str, has_status: bool) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if has_status {
        errors.extend(alone(schema, path));
    }
    if is_true(schema, "/nullable") {
        errors.push(FieldError::forbidden(format!("{path}.nullable"), "nullable cannot be true at the root"));
    }
    let found = structural::validate(schema, path);
    let is_structural = found.is_empty();
    errors.extend(found);
    if is_structural {
        errors.extend(defaults::validate(schema, path));
    }
    walk(schema, path, Context::default(), &mut errors);
    if errors.is_empty() {
        errors.extend(rules::compile(schema, path).1);
    }
    errors
}

/// The status must be a property that can be looked at without the rest.
fn alone(schema: &Value, path: &str) -> Option<FieldError> {
    let ty = text(schema, "/type");
    if has(schema, "type") && ty != "object" {
        let detail = r#"only "object" is allowed as the type at the root of the schema if the status subresource is enabled"#;
        return Some(FieldError::invalid(format!("{path}.type"), ty, detail));
    }
    let is_allowed = |word: &&String| AT_ROOT.contains(&word.as_str()) || *word == "x-kubernetes-validations";
    schema.as_object()?.keys().filter(|word| has(schema, word)).find(|word| !is_allowed(word))?;
    let detail = "only [Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties ExternalDocs Example XPreserveUnknownFields XValidations] fields are allowed at the root of the schema if the status subresource is enabled";
    Some(FieldError::invalid(path, schema.clone(), detail))
}

/// Where a schema is.
#[derive(Debug, Clone, Copy, Default)]
struct Context {
    depth: usize,
    /// Whether it is about what every object has.
    is_meta: bool,
    /// Why there must be no defaults; empty: there may be.
    no_defaults: &'static str,
}

fn walk(schema: &Value, path: &str, context: Context, errors: &mut Vec<FieldError>) {
    unsupported(schema, path, context, errors);
    if is_true(schema, "/uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.push(FieldError::forbidden(format!("{path}.uniqueItems"), detail));
    }
    let additional = schema.get("additionalProperties").filter(|value| !value.is_null());
    if has(schema, "properties") && additional.is_some_and(|value| *value != true) {
        let detail = "additionalProperties and properties are mutual exclusive";
        errors.push(FieldError::forbidden(format!("{path}.additionalProperties"), detail));
    }
    lists(schema, path, errors);
    let is_object = context.depth == 0 || is_true(schema, "/x-kubernetes-embedded-resource");
    for (step, below) in children(schema) {
        let mut next = Context { depth: context.depth + 1, ..context };
        let name = step.strip_prefix(".properties[").and_then(|name| name.strip_suffix(']'));
        if step == ".additionalProperties" && context.is_meta {
            next.no_defaults = " inside additionalProperties applying to object metadata";
        }
        if let Some(at) =
            name.filter(|_| is_object).and_then(|name| META.iter().position(|meta| *meta == name))
        {
            next.is_meta = true;
            if context.depth == 0 {
                next.no_defaults =
                    [" in top-level apiVersion", " in top-level kind", " in top-level metadata"][at];
            }
        }
        walk(below, &format!("{path}{step}"), next, errors);
    }
}

fn unsupported(schema: &Value, path: &str, context: Context, errors: &mut Vec<FieldError>) {
    let ty = text(schema, "/type");
    if !ty.is_empty() && !TYPES.contains(&ty) {
        errors.push(FieldError::not_supported(format!("{path}.type"), ty, &TYPES));
    }
    let mut forbid =
        |word: &str, detail: String| errors.push(FieldError::forbidden(format!("{path}.{word}"), detail));
    if has(schema, "default") && !context.no_defaults.is_empty() {
        forbid("default", format!("must not be set{}", context.no_defaults));
    }
    for word in ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"] {
        if has(schema, word) {
            forbid(word, format!("{word} is not supported"));
        }
    }
    if ty == "null" {
        forbid("type", "type cannot be set to null, use nullable as an alternative".to_owned());
    }
    if schema.get("items").is_some_and(Value::is_array) {
        forbid("items", "items must be a schema object and not an array".to_owned());
    }
    if context.is_meta && is_true(schema, "/x-kubernetes-embedded-resource") {
        forbid("x-kubernetes-embedded-resource", "must not be used inside of resource meta".to_owned());
    }
    if schema.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(false)) {
        let place = format!("{path}.x-kubernetes-preserve-unknown-fields");
        errors.push(FieldError::invalid(place, false, "must be true or undefined"));
    }
}

/// What `x-kubernetes-list-type` and `x-kubernetes-map-type` ask for.
fn lists(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    const LIST: &str = "x-kubernetes-list-type";
    const MAP: &str = "x-kubernetes-map-type";
    let ty = text(schema, "/type");
    for (word, wanted, known) in
        [(MAP, "object", &["atomic", "granular"][..]), (LIST, "array", &["atomic", "set", "map"][..])]
    {
        let given = text(schema, &format!("/{word}"));
        if given.is_empty() {
            continue;
        }
        let (place, detail) = (format!("{path}.type"), format!("must be {wanted} if {word} is specified"));
        if ty.is_empty() {
            errors.push(FieldError::required(place, detail));
        } else if ty != wanted {
            errors.push(FieldError::invalid(place, ty, detail));
        }
        if !known.contains(&given) {
            errors.push(FieldError::not_supported(format!("{path}.{word}"), given, known));
        }
    }
    let list = text(schema, "/x-kubernetes-list-type");
    let keys = items(schema, "/x-kubernetes-list-map-keys");
    if !keys.is_empty() && list != "map" {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        errors.push(match list {
            "" => FieldError::required(format!("{path}.{LIST}"), detail),
            other => FieldError::invalid(format!("{path}.{LIST}"), other, detail),
        });
    }
    match (list, schema.get("items")) {
        ("set", Some(item)) => set(item, path, errors),
        ("map", Some(item)) => map(item, keys, path, errors),
        ("map", None) => {
            let detail = "must have a schema if x-kubernetes-list-type is map";
            errors.push(FieldError::required(format!("{path}.items"), detail));
        }
        _ => {}
    }
    let nullable = schema.get("items").is_some_and(|item| is_true(item, "/nullable"));
    if nullable && matches!(list, "set" | "map") {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {list}");
        errors.push(FieldError::forbidden(format!("{path}.items.nullable"), detail));
    }
}

/// Elements of a set are compared as wholes.
fn set(item: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let (list, map) = (text(item, "/x-kubernetes-list-type"), text(item, "/x-kubernetes-map-type"));
    let word = match text(item, "/type") {
        "array" if !matches!(list, "" | "atomic") => "x-kubernetes-list-type",
        "object" if map != "atomic" => "x-kubernetes-map-type",
        _ => return,
    };
    let given = item.get("x-kubernetes-list-type").cloned().unwrap_or_default();
    let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
    errors.push(FieldError::invalid(format!("{path}.items.{word}"), given, detail));
}

fn map(item: &Value, keys: &[Value], path: &str, errors: &mut Vec<FieldError>) {
    let place = format!("{path}.x-kubernetes-list-map-keys");
    if keys.is_empty() {
        let detail = "must not be empty if x-kubernetes-list-type is map";
        errors.push(FieldError::required(place.as_str(), detail));
    }
    let ty = text(item, "/type");
    if ty != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        errors.push(FieldError::invalid(format!("{path}.items.type"), ty, detail));
        return;
    }
    for (at, key) in keys.iter().enumerate() {
        let name = key.as_str().unwrap_or_default();
        if keys[..at].contains(key) {
            let detail = "must not contain duplicate entries";
            errors.push(FieldError::invalid(place.as_str(), Value::Array(keys.to_vec()), detail));
        }
        let Some(property) = item.get("properties").and_then(|properties| properties.get(name)) else {
            let detail = "entries must all be names of item properties";
            errors.push(FieldError::invalid(place.as_str(), Value::Array(keys.to_vec()), detail));
            continue;
        };
        let place = format!("{path}.items.properties[{name}]");
        if matches!(text(property, "/type"), "array" | "object") {
            let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.push(FieldError::invalid(format!("{place}.type"), ty, detail));
        }
        if !items(item, "/required").contains(key) && !has(property, "default") {
            let detail = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
            errors.push(FieldError::required(format!("{place}.default"), detail));
        }
        if is_true(property, "/nullable") {
            let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            errors.push(FieldError::forbidden(format!("{place}.nullable"), detail));
        }
    }
}
