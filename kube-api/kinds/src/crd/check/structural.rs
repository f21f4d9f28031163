//! Validates that a schema is structural: every value has a type, and `allOf`, `anyOf`, `oneOf` and `not`
//! hold only value validations.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_values::regexp::Regex;
use serde_json::{Value, json};

use super::schema::has_keyword;
use crate::crd::definition::{is_true, items};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SchemaLevel {
    Root,
    Item,
    Field,
}

/// Returns the violations of the structural schema rules, sorted by message.
pub(super) fn validate(schema: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    validate_invariants(schema, SchemaLevel::Root, path, &mut errors);
    validate_completeness(schema, schema, path, path, &mut errors);
    errors.sort_by_cached_key(ToString::to_string);
    errors
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema.get("properties").and_then(Value::as_object).into_iter().flatten()
}

fn validate_invariants(schema: &Value, level: SchemaLevel, path: &str, errors: &mut Vec<FieldError>) {
    let is_embedded = is_true(schema, "/x-kubernetes-embedded-resource");
    let ty = text(schema, "/type");
    let item = schema.get("items").filter(|item| item.is_object());
    match item {
        Some(item) => validate_invariants(item, SchemaLevel::Item, &format!("{path}.items"), errors),
        None if ty == "array" && !has_keyword(schema, "items") => {
            errors.push(FieldError::required(format!("{path}.items"), "must be specified"));
        }
        None => {}
    }
    for (name, schema) in properties(schema) {
        validate_invariants(schema, SchemaLevel::Field, &format!("{path}.properties[{name}]"), errors);
    }
    if let Some(additional) = schema.get("additionalProperties").filter(|value| !value.is_null()) {
        let field_path = format!("{path}.additionalProperties");
        if level == SchemaLevel::Root {
            errors.push(FieldError::forbidden(field_path.as_str(), "must not be used at the root"));
        }
        if is_embedded {
            let detail = "must not be used if x-kubernetes-embedded-resource is set";
            errors.push(FieldError::forbidden(field_path.as_str(), detail));
        }
        if additional.is_object() {
            validate_invariants(additional, SchemaLevel::Field, &field_path, errors);
        }
    }
    validate_type(schema, level, path, errors);
    if level == SchemaLevel::Root || is_embedded {
        validate_meta_properties(schema, level, path, errors);
    }
    let is_pattern = |any_of: &[Value]| *any_of == [json!({"type": "integer"}), json!({"type": "string"})];
    let first = items(schema, "/allOf").first().is_some_and(|first| is_pattern(items(first, "/anyOf")));
    let skips = [is_pattern(items(schema, "/anyOf")), first];
    validate_junctors(schema, skips, path, errors);
}

fn validate_type(schema: &Value, level: SchemaLevel, path: &str, errors: &mut Vec<FieldError>) {
    let flag = |keyword: &str| is_true(schema, &format!("/x-kubernetes-{keyword}"));
    let embedded = flag("embedded-resource");
    let preserves = flag("preserve-unknown-fields");
    let is_int_or_string = flag("int-or-string");
    for (keyword, is_set) in [("preserve-unknown-fields", preserves), ("embedded-resource", embedded)] {
        if is_int_or_string && is_set {
            let detail = "must be false if x-kubernetes-int-or-string is true";
            errors.push(FieldError::invalid(format!("{path}.x-kubernetes-{keyword}"), true, detail));
        }
    }
    let ty = text(schema, "/type");
    let field_path = format!("{path}.type");
    let missing = match level {
        SchemaLevel::Root => "must not be empty at the root",
        SchemaLevel::Item => "must not be empty for specified array items",
        SchemaLevel::Field => "must not be empty for specified object fields",
    };
    let embeds = "must be object if x-kubernetes-embedded-resource is true";
    match ty {
        "" if embedded => errors.push(FieldError::required(field_path, embeds)),
        "" if !is_int_or_string && !preserves => errors.push(FieldError::required(field_path, missing)),
        "" | "object" => {}
        ty if embedded => errors.push(FieldError::invalid(field_path, ty, embeds)),
        ty if level == SchemaLevel::Root => {
            errors.push(FieldError::invalid(field_path, ty, "must be object at the root"));
        }
        _ => {}
    }
    if embedded && !preserves && !has_keyword(schema, "properties") {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.push(FieldError::required(format!("{path}.properties"), detail));
    }
}

/// Validates the schemas of `apiVersion`, `kind` and `metadata`, which a CRD may restrict slightly but not
/// redefine.
fn validate_meta_properties(schema: &Value, level: SchemaLevel, path: &str, errors: &mut Vec<FieldError>) {
    for (name, required_type) in [("kind", "string"), ("apiVersion", "string"), ("metadata", "object")] {
        let Some((_, property)) = properties(schema).find(|(key, _)| *key == name) else { continue };
        let ty = text(property, "/type");
        let field_path = format!("{path}.properties[{name}]");
        if ty != required_type {
            errors.push(FieldError::invalid(
                format!("{field_path}.type"),
                ty,
                format!("must be {required_type}"),
            ));
        }
        let only_names = properties(property).all(|(name, _)| name == "name" || name == "generateName");
        let keywords = property.as_object().into_iter().flat_map(|map| map.keys());
        let mut others = keywords.filter(|keyword| {
            has_keyword(property, keyword) && !matches!(keyword.as_str(), "type" | "default")
        });
        let specifies_more = others.any(|keyword| keyword != "properties" || !only_names);
        if level == SchemaLevel::Root && name == "metadata" && specifies_more {
            let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
            errors.push(FieldError::forbidden(field_path, detail));
        }
    }
}

/// Validates a schema's logical junctors and its `pattern`. `skips` tells whether its `anyOf`, and the
/// `anyOf` of its first `allOf` entry, are just the int-or-string pattern.
fn validate_junctors(schema: &Value, skips: [bool; 2], path: &str, errors: &mut Vec<FieldError>) {
    for keyword in ["anyOf", "allOf", "oneOf"] {
        if keyword == "anyOf" && skips[0] {
            continue;
        }
        for (at, alternative) in items(schema, &format!("/{keyword}")).iter().enumerate() {
            let skips = keyword == "allOf" && at == 0 && skips[1];
            validate_junctor_branch(alternative, skips, &format!("{path}.{keyword}[{at}]"), errors);
        }
    }
    if let Some(not) = schema.get("not").filter(|not| not.is_object()) {
        validate_junctor_branch(not, false, &format!("{path}.not"), errors);
    }
    let pattern = text(schema, "/pattern");
    if !pattern.is_empty()
        && let Err(error) = Regex::new(pattern)
    {
        let detail = format!("must be a valid regular expression, but isn't: {error}");
        errors.push(FieldError::invalid(format!("{path}.pattern"), pattern, detail));
    }
}

/// The keywords forbidden inside `allOf`, `anyOf`, `oneOf` and `not`, each with the word, such as `empty` or
/// `undefined`, that its error message uses.
const FORBIDDEN_IN_JUNCTORS: [(&str, &str); 13] = [
    ("type", "empty"),
    ("additionalProperties", "undefined"),
    ("default", "undefined"),
    ("title", "empty"),
    ("description", "empty"),
    ("nullable", "false"),
    ("x-kubernetes-preserve-unknown-fields", "false"),
    ("x-kubernetes-embedded-resource", "false"),
    ("x-kubernetes-int-or-string", "false"),
    ("x-kubernetes-list-map-keys", "empty"),
    ("x-kubernetes-list-type", "undefined"),
    ("x-kubernetes-map-type", "undefined"),
    ("x-kubernetes-validations", "empty"),
];

fn validate_junctor_branch(schema: &Value, skips_any: bool, path: &str, errors: &mut Vec<FieldError>) {
    validate_junctors(schema, [skips_any, false], path, errors);
    if let Some(item) = schema.get("items").filter(|item| item.is_object()) {
        validate_junctor_branch(item, false, &format!("{path}.items"), errors);
    }
    for (name, schema) in properties(schema) {
        let field_path = format!("{path}.properties[{name}]");
        validate_junctor_branch(schema, false, &field_path, errors);
        if name == "metadata" {
            errors.push(FieldError::forbidden(field_path, "must not be specified in a nested context"));
        }
    }
    for (keyword, state) in FORBIDDEN_IN_JUNCTORS.iter().filter(|(keyword, _)| has_keyword(schema, keyword)) {
        errors.push(FieldError::forbidden(
            format!("{path}.{keyword}"),
            format!("must be {state} to be structural"),
        ));
    }
}

/// Validates that every field in the root schema's logical junctors is also specified outside them. Junctors
/// of nested schemas are not checked.
fn validate_completeness(
    schema: &Value,
    alternative: &Value,
    at: &str,
    from: &str,
    errors: &mut Vec<FieldError>,
) {
    for keyword in ["allOf", "anyOf", "oneOf"] {
        for (number, nested) in items(alternative, &format!("/{keyword}")).iter().enumerate() {
            validate_branch_is_specified(
                Some(schema),
                nested,
                at,
                &format!("{from}.{keyword}[{number}]"),
                errors,
            );
        }
    }
    if let Some(not) = alternative.get("not").filter(|not| not.is_object()) {
        validate_branch_is_specified(Some(schema), not, at, &format!("{from}.not"), errors);
    }
}

fn validate_branch_is_specified(
    schema: Option<&Value>,
    nested: &Value,
    at: &str,
    from: &str,
    errors: &mut Vec<FieldError>,
) {
    let Some(schema) = schema else {
        errors.push(FieldError::required(at, format!("because it is defined in {from}")));
        return;
    };
    validate_completeness(schema, nested, at, from, errors);
    if let Some(item) = nested.get("items").filter(|item| item.is_object()) {
        validate_branch_is_specified(
            schema.get("items"),
            item,
            &format!("{at}.items"),
            &format!("{from}.items"),
            errors,
        );
    }
    for (name, property) in properties(nested) {
        let specified = schema.get("properties").and_then(|properties| properties.get(name));
        let step = format!(".properties[{name}]");
        validate_branch_is_specified(
            specified,
            property,
            &format!("{at}{step}"),
            &format!("{from}{step}"),
            errors,
        );
    }
}
