//! Validates a CRD version's OpenAPI schema: unsupported keywords, and invalid combinations of keywords.

use std::fmt;

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde_json::Value;

use super::{defaults, structural};
use crate::crd::definition::{is_true, items};
use crate::crd::pruning::META_FIELDS;
use crate::crd::structural_schema::TYPES;
use crate::rules::{self, RuleOrigin};

const LIST_TYPE: &str = "x-kubernetes-list-type";
const MAP_TYPE: &str = "x-kubernetes-map-type";

/// The keywords that count as set even if their value is empty.
const SET_WHEN_EMPTY: [&str; 7] =
    ["$ref", "additionalItems", "default", "example", "externalDocs", LIST_TYPE, MAP_TYPE];

/// The keywords of JSON Schema that a CRD may not use.
const UNSUPPORTED_KEYWORDS: [&str; 7] =
    ["id", "$schema", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"];

/// The keywords allowed at the root of a schema if the `status` subresource is enabled.
const ALLOWED_AT_ROOT_WITH_STATUS: [&str; 22] = [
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
    "x-kubernetes-validations",
];

/// Validates the root schema of a CRD version.
pub(super) fn validate_root(schema: &Value, path: &str, has_status: bool) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if has_status {
        validate_root_with_status(schema, path, &mut errors);
    }
    if is_true(schema, "/nullable") {
        errors.push(FieldError::forbidden(format!("{path}.nullable"), "nullable cannot be true at the root"));
    }

    // Defaults are validated by pruning them, which needs a structural schema.
    let structural_errors = structural::validate(schema, path);
    if structural_errors.is_empty() {
        errors.extend(defaults::validate(schema, path));
    } else {
        errors.extend(structural_errors);
    }

    validate_recursively(schema, path, SchemaPosition::default(), &mut errors);

    // CEL rules are type-checked against the schema, so they are compiled only if that is valid.
    if errors.is_empty() {
        let (_, rule_errors) = rules::compile(schema, path, RuleOrigin::New);
        errors.extend(rule_errors);
    }
    errors
}

/// Whether a schema sets `keyword`. An empty value counts as unset, except for [`SET_WHEN_EMPTY`].
pub(super) fn has_keyword(schema: &Value, keyword: &str) -> bool {
    match &schema[keyword] {
        Value::Null => false,
        _ if SET_WHEN_EMPTY.contains(&keyword) => true,
        Value::Bool(flag) => *flag,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(map) => !map.is_empty() || matches!(keyword, "items" | "not" | "additionalProperties"),
        Value::Number(_) => true,
    }
}

/// The step from a schema to one of its subschemas. It is displayed as the suffix of a field path.
#[derive(Clone, Copy)]
pub(super) enum SchemaStep<'s> {
    /// `additionalProperties`, `items` or `not`.
    Keyword(&'static str),
    /// An entry of `properties`.
    Property(&'s str),
    /// An item of `allOf`, `oneOf` or `anyOf`.
    Alternative { junctor: &'static str, index: usize },
}

impl fmt::Display for SchemaStep<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keyword(keyword) => write!(f, ".{keyword}"),
            Self::Property(name) => write!(f, ".properties[{name}]"),
            Self::Alternative { junctor, index } => write!(f, ".{junctor}[{index}]"),
        }
    }
}

/// Returns a schema's direct subschemas.
pub(super) fn subschemas(schema: &Value) -> Vec<(SchemaStep<'_>, &Value)> {
    let mut found = Vec::new();
    for keyword in ["additionalProperties", "items", "not"] {
        let subschema = &schema[keyword];
        if subschema.is_object() {
            found.push((SchemaStep::Keyword(keyword), subschema));
        }
    }

    if let Value::Object(properties) = &schema["properties"] {
        for (name, property) in properties {
            found.push((SchemaStep::Property(name), property));
        }
    }

    for junctor in ["allOf", "oneOf", "anyOf"] {
        for (index, alternative) in items(schema, &format!("/{junctor}")).iter().enumerate() {
            found.push((SchemaStep::Alternative { junctor, index }, alternative));
        }
    }
    found
}

/// Calls `visit` on a schema and all its subschemas.
pub(super) fn visit_schemas(schema: &Value, visit: &mut dyn FnMut(&Value)) {
    visit(schema);
    for (_, subschema) in subschemas(schema) {
        visit_schemas(subschema, visit);
    }
}

/// Validates that the root schema allows `status` to be validated on its own, as the `status` subresource requires.
fn validate_root_with_status(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let ty = text(schema, "/type");
    if has_keyword(schema, "type") && ty != "object" {
        let detail = r#"only "object" is allowed as the type at the root of the schema if the status subresource is enabled"#;
        errors.push(FieldError::invalid(format!("{path}.type"), ty, detail));
        return;
    }

    let Value::Object(keywords) = schema else { return };
    let has_forbidden_keyword = keywords.keys().any(|keyword| {
        has_keyword(schema, keyword) && !ALLOWED_AT_ROOT_WITH_STATUS.contains(&keyword.as_str())
    });
    if has_forbidden_keyword {
        let detail = "only [Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum \
                      MaxLength MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties \
                      ExternalDocs Example XPreserveUnknownFields XValidations] fields are allowed at the root of \
                      the schema if the status subresource is enabled";
        errors.push(FieldError::invalid(path, schema.clone(), detail));
    }
}

/// The position of a subschema within the root schema.
#[derive(Debug, Clone, Copy, Default)]
struct SchemaPosition {
    depth: usize,
    /// Whether the subschema is under a resource's `apiVersion`, `kind` or `metadata`.
    is_meta: bool,
    /// If defaults are forbidden here, the place as the error message names it.
    forbids_defaults: Option<&'static str>,
}

impl SchemaPosition {
    /// Returns the position of a subschema of `schema`, which is at this position.
    fn descend(self, schema: &Value, step: SchemaStep<'_>) -> Self {
        let is_root = self.depth == 0;
        let is_resource = is_root || schema["x-kubernetes-embedded-resource"] == true;

        let mut next = Self { depth: self.depth + 1, ..self };
        match step {
            SchemaStep::Keyword("additionalProperties") if self.is_meta => {
                next.forbids_defaults = Some("inside additionalProperties applying to object metadata");
            }
            SchemaStep::Property(name) if is_resource && META_FIELDS.contains(&name) => {
                next.is_meta = true;
                if is_root {
                    next.forbids_defaults = Some(match name {
                        "apiVersion" => "in top-level apiVersion",
                        "kind" => "in top-level kind",
                        _ => "in top-level metadata",
                    });
                }
            }
            _ => {}
        }
        next
    }
}

fn validate_recursively(schema: &Value, path: &str, position: SchemaPosition, errors: &mut Vec<FieldError>) {
    validate_supported_keywords(schema, path, position, errors);

    if is_true(schema, "/uniqueItems") {
        let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
        errors.push(FieldError::forbidden(format!("{path}.uniqueItems"), detail));
    }

    let restricts_additional = !matches!(schema["additionalProperties"], Value::Null | Value::Bool(true));
    if has_keyword(schema, "properties") && restricts_additional {
        let detail = "additionalProperties and properties are mutual exclusive";
        errors.push(FieldError::forbidden(format!("{path}.additionalProperties"), detail));
    }

    validate_topology(schema, path, MAP_TYPE, "object", &["atomic", "granular"], errors);
    validate_topology(schema, path, LIST_TYPE, "array", &["atomic", "set", "map"], errors);
    validate_list_items(schema, path, errors);

    for (step, subschema) in subschemas(schema) {
        validate_recursively(subschema, &format!("{path}{step}"), position.descend(schema, step), errors);
    }
}

fn validate_supported_keywords(
    schema: &Value,
    path: &str,
    position: SchemaPosition,
    errors: &mut Vec<FieldError>,
) {
    let ty = text(schema, "/type");
    if !ty.is_empty() && !TYPES.contains(&ty) {
        errors.push(FieldError::not_supported(format!("{path}.type"), ty, &TYPES));
    }

    if has_keyword(schema, "default")
        && let Some(place) = position.forbids_defaults
    {
        errors.push(FieldError::forbidden(format!("{path}.default"), format!("must not be set {place}")));
    }

    for keyword in UNSUPPORTED_KEYWORDS {
        if has_keyword(schema, keyword) {
            errors.push(FieldError::forbidden(
                format!("{path}.{keyword}"),
                format!("{keyword} is not supported"),
            ));
        }
    }

    if ty == "null" {
        let detail = "type cannot be set to null, use nullable as an alternative";
        errors.push(FieldError::forbidden(format!("{path}.type"), detail));
    }
    if schema["items"].is_array() {
        let detail = "items must be a schema object and not an array";
        errors.push(FieldError::forbidden(format!("{path}.items"), detail));
    }

    if position.is_meta && is_true(schema, "/x-kubernetes-embedded-resource") {
        let detail = "must not be used inside of resource meta";
        errors.push(FieldError::forbidden(format!("{path}.x-kubernetes-embedded-resource"), detail));
    }
    if schema["x-kubernetes-preserve-unknown-fields"] == false {
        let field_path = format!("{path}.x-kubernetes-preserve-unknown-fields");
        errors.push(FieldError::invalid(field_path, false, "must be true or undefined"));
    }
}

/// Validates `x-kubernetes-list-type` or `x-kubernetes-map-type`, each of which applies to one type only.
fn validate_topology(
    schema: &Value,
    path: &str,
    keyword: &str,
    required_type: &str,
    allowed: &[&str],
    errors: &mut Vec<FieldError>,
) {
    if !has_keyword(schema, keyword) {
        return;
    }

    let ty = text(schema, "/type");
    let detail = format!("must be {required_type} if {keyword} is specified");
    if ty.is_empty() {
        errors.push(FieldError::required(format!("{path}.type"), detail));
    } else if ty != required_type {
        errors.push(FieldError::invalid(format!("{path}.type"), ty, detail));
    }

    let given = schema[keyword].as_str().unwrap_or_default();
    if !allowed.contains(&given) {
        errors.push(FieldError::not_supported(format!("{path}.{keyword}"), given, allowed));
    }
}

/// Validates that the items and the keys of a list suit its `x-kubernetes-list-type`.
fn validate_list_items(schema: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let list_type = schema[LIST_TYPE].as_str().unwrap_or_default();
    let keys = items(schema, "/x-kubernetes-list-map-keys");
    if !keys.is_empty() && list_type != "map" {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        errors.push(match list_type {
            "" => FieldError::required(format!("{path}.{LIST_TYPE}"), detail),
            other => FieldError::invalid(format!("{path}.{LIST_TYPE}"), other, detail),
        });
    }

    match (list_type, schema.get("items")) {
        ("set", Some(item)) => validate_set_items(item, path, errors),
        ("map", Some(item)) => validate_map_list_items(item, keys, path, errors),
        ("map", None) => {
            let detail = "must have a schema if x-kubernetes-list-type is map";
            errors.push(FieldError::required(format!("{path}.items"), detail));
        }
        _ => {}
    }

    if is_true(schema, "/items/nullable") && matches!(list_type, "set" | "map") {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
        errors.push(FieldError::forbidden(format!("{path}.items.nullable"), detail));
    }
}

/// Validates that the items of a `set` list are scalar or atomic.
fn validate_set_items(item: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let list_type = item[LIST_TYPE].as_str().unwrap_or_default();
    let keyword = match text(item, "/type") {
        // Lists are atomic by default, and objects are not.
        "array" if !matches!(list_type, "" | "atomic") => LIST_TYPE,
        "object" if item[MAP_TYPE] != "atomic" => MAP_TYPE,
        _ => return,
    };

    // Upstream's error shows the list type, even if it is about the map type.
    let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
    errors.push(FieldError::invalid(format!("{path}.items.{keyword}"), item[LIST_TYPE].clone(), detail));
}

/// Validates that the keys of a `map` list are scalar fields that every item has.
fn validate_map_list_items(item: &Value, keys: &[Value], path: &str, errors: &mut Vec<FieldError>) {
    let keys_path = format!("{path}.x-kubernetes-list-map-keys");
    if keys.is_empty() {
        let detail = "must not be empty if x-kubernetes-list-type is map";
        errors.push(FieldError::required(keys_path.as_str(), detail));
    }

    let ty = text(item, "/type");
    if ty != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        errors.push(FieldError::invalid(format!("{path}.items.type"), ty, detail));
        return;
    }

    for (at, key) in keys.iter().enumerate() {
        if keys[..at].contains(key) {
            let detail = "must not contain duplicate entries";
            errors.push(FieldError::invalid(keys_path.as_str(), Value::Array(keys.to_vec()), detail));
        }

        let name = key.as_str().unwrap_or_default();
        let Some(property) = item["properties"].get(name) else {
            let detail = "entries must all be names of item properties";
            errors.push(FieldError::invalid(keys_path.as_str(), Value::Array(keys.to_vec()), detail));
            continue;
        };

        let property_path = format!("{path}.items.properties[{name}]");
        if matches!(text(property, "/type"), "array" | "object") {
            // Upstream's error shows the item's type, not the property's.
            let detail = "must be a scalar type if parent array's x-kubernetes-list-type is map";
            errors.push(FieldError::invalid(format!("{property_path}.type"), ty, detail));
        }
        if !items(item, "/required").contains(key) && !has_keyword(property, "default") {
            let detail = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
            errors.push(FieldError::required(format!("{property_path}.default"), detail));
        }
        if is_true(property, "/nullable") {
            let detail = "this property is in x-kubernetes-list-map-keys, so it cannot be nullable";
            errors.push(FieldError::forbidden(format!("{property_path}.nullable"), detail));
        }
    }
}
