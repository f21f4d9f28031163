//! Validates that a schema is structural: every value has a type, and the logical junctors (`allOf`, `anyOf`,
//! `oneOf` and `not`) hold only value validations.

use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use kube_api_values::regexp::Regex;
use serde_json::{Value, json};

use super::schema::has_keyword;
use crate::crd::definition::{is_true, items};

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SchemaLevel {
    Root,
    Item,
    Field,
}

/// The `anyOf` lists of a schema that are exempt from the ban on `type` in junctors, because they only spell out
/// "integer or string".
#[derive(Clone, Copy, Default)]
struct ExemptAnyOf {
    /// The schema's own `anyOf`.
    own: bool,
    /// The `anyOf` in the first entry of the schema's `allOf`.
    in_first_all_of: bool,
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
    schema["properties"].as_object().into_iter().flatten()
}

/// Returns the value of a keyword if it is a schema, rather than a boolean or a list.
fn subschema<'s>(schema: &'s Value, keyword: &str) -> Option<&'s Value> {
    schema.get(keyword).filter(|value| value.is_object())
}

fn validate_invariants(schema: &Value, level: SchemaLevel, path: &str, errors: &mut Vec<FieldError>) {
    if let Some(item) = subschema(schema, "items") {
        validate_invariants(item, SchemaLevel::Item, &format!("{path}.items"), errors);
    } else if schema["type"] == "array" && !has_keyword(schema, "items") {
        errors.push(FieldError::required(format!("{path}.items"), "must be specified"));
    }

    for (name, property) in properties(schema) {
        validate_invariants(property, SchemaLevel::Field, &format!("{path}.properties[{name}]"), errors);
    }

    let is_embedded = is_true(schema, "/x-kubernetes-embedded-resource");
    let additional = &schema["additionalProperties"];
    if !additional.is_null() {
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

    let exempt = ExemptAnyOf {
        own: has_int_or_string_any_of(schema),
        in_first_all_of: items(schema, "/allOf").first().is_some_and(has_int_or_string_any_of),
    };
    validate_junctors(schema, exempt, path, errors);
}

fn has_int_or_string_any_of(schema: &Value) -> bool {
    *items(schema, "/anyOf") == [json!({"type": "integer"}), json!({"type": "string"})]
}

fn validate_type(schema: &Value, level: SchemaLevel, path: &str, errors: &mut Vec<FieldError>) {
    const EMBEDDED_MUST_BE_OBJECT: &str = "must be object if x-kubernetes-embedded-resource is true";

    let is_embedded = is_true(schema, "/x-kubernetes-embedded-resource");
    let preserves_unknown = is_true(schema, "/x-kubernetes-preserve-unknown-fields");
    let is_int_or_string = is_true(schema, "/x-kubernetes-int-or-string");

    if is_int_or_string {
        let detail = "must be false if x-kubernetes-int-or-string is true";
        if preserves_unknown {
            errors.push(FieldError::invalid(
                format!("{path}.x-kubernetes-preserve-unknown-fields"),
                true,
                detail,
            ));
        }
        if is_embedded {
            errors.push(FieldError::invalid(format!("{path}.x-kubernetes-embedded-resource"), true, detail));
        }
    }

    let type_path = format!("{path}.type");
    match text(schema, "/type") {
        "" if is_embedded => errors.push(FieldError::required(type_path, EMBEDDED_MUST_BE_OBJECT)),
        "" if !is_int_or_string && !preserves_unknown => {
            let detail = match level {
                SchemaLevel::Root => "must not be empty at the root",
                SchemaLevel::Item => "must not be empty for specified array items",
                SchemaLevel::Field => "must not be empty for specified object fields",
            };
            errors.push(FieldError::required(type_path, detail));
        }
        "" | "object" => {}
        ty if is_embedded => errors.push(FieldError::invalid(type_path, ty, EMBEDDED_MUST_BE_OBJECT)),
        ty if level == SchemaLevel::Root => {
            errors.push(FieldError::invalid(type_path, ty, "must be object at the root"));
        }
        _ => {}
    }

    if is_embedded && !preserves_unknown && !has_keyword(schema, "properties") {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.push(FieldError::required(format!("{path}.properties"), detail));
    }
}

/// Validates the schemas of `apiVersion`, `kind` and `metadata`, which a CRD may restrict slightly but not
/// redefine.
fn validate_meta_properties(schema: &Value, level: SchemaLevel, path: &str, errors: &mut Vec<FieldError>) {
    for name in ["kind", "apiVersion", "metadata"] {
        let Some(property) = schema["properties"].get(name) else { continue };
        let field_path = format!("{path}.properties[{name}]");

        let ty = text(property, "/type");
        let required_type = if name == "metadata" { "object" } else { "string" };
        if ty != required_type {
            let detail = format!("must be {required_type}");
            errors.push(FieldError::invalid(format!("{field_path}.type"), ty, detail));
        }

        if level == SchemaLevel::Root && name == "metadata" && !restricts_only_names(property) {
            let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
            errors.push(FieldError::forbidden(field_path, detail));
        }
    }
}

/// Whether the schema of `metadata` restricts nothing but `name` and `generateName`.
fn restricts_only_names(metadata: &Value) -> bool {
    let Value::Object(keywords) = metadata else { return true };
    keywords.keys().all(|keyword| match keyword.as_str() {
        "type" | "default" => true,
        "properties" => properties(metadata).all(|(name, _)| name == "name" || name == "generateName"),
        other => !has_keyword(metadata, other),
    })
}

/// Validates a schema's logical junctors and its `pattern`.
fn validate_junctors(schema: &Value, exempt: ExemptAnyOf, path: &str, errors: &mut Vec<FieldError>) {
    for keyword in ["anyOf", "allOf", "oneOf"] {
        if keyword == "anyOf" && exempt.own {
            continue;
        }

        for (at, branch) in items(schema, &format!("/{keyword}")).iter().enumerate() {
            let is_first_all_of = keyword == "allOf" && at == 0;
            let exempt =
                ExemptAnyOf { own: is_first_all_of && exempt.in_first_all_of, in_first_all_of: false };
            validate_junctor_branch(branch, exempt, &format!("{path}.{keyword}[{at}]"), errors);
        }
    }
    if let Some(not) = subschema(schema, "not") {
        validate_junctor_branch(not, ExemptAnyOf::default(), &format!("{path}.not"), errors);
    }

    let pattern = text(schema, "/pattern");
    if !pattern.is_empty()
        && let Err(error) = Regex::new(pattern)
    {
        let detail = format!("must be a valid regular expression, but isn't: {error}");
        errors.push(FieldError::invalid(format!("{path}.pattern"), pattern, detail));
    }
}

/// Validates that a schema inside a junctor holds only value validations.
fn validate_junctor_branch(schema: &Value, exempt: ExemptAnyOf, path: &str, errors: &mut Vec<FieldError>) {
    validate_junctors(schema, exempt, path, errors);
    if let Some(item) = subschema(schema, "items") {
        validate_junctor_branch(item, ExemptAnyOf::default(), &format!("{path}.items"), errors);
    }

    for (name, property) in properties(schema) {
        let field_path = format!("{path}.properties[{name}]");
        validate_junctor_branch(property, ExemptAnyOf::default(), &field_path, errors);
        if name == "metadata" {
            errors.push(FieldError::forbidden(field_path, "must not be specified in a nested context"));
        }
    }

    for (keyword, state) in FORBIDDEN_IN_JUNCTORS {
        if has_keyword(schema, keyword) {
            let detail = format!("must be {state} to be structural");
            errors.push(FieldError::forbidden(format!("{path}.{keyword}"), detail));
        }
    }
}

/// Validates that `schema` specifies every field that the junctors of `branch` mention. It starts with the root
/// schema as both, so junctors of nested schemas are not checked.
fn validate_completeness(
    schema: &Value,
    branch: &Value,
    schema_path: &str,
    branch_path: &str,
    errors: &mut Vec<FieldError>,
) {
    for keyword in ["allOf", "anyOf", "oneOf"] {
        for (at, nested) in items(branch, &format!("/{keyword}")).iter().enumerate() {
            let nested_path = format!("{branch_path}.{keyword}[{at}]");
            validate_branch_is_specified(Some(schema), nested, schema_path, &nested_path, errors);
        }
    }
    if let Some(not) = subschema(branch, "not") {
        validate_branch_is_specified(Some(schema), not, schema_path, &format!("{branch_path}.not"), errors);
    }
}

/// Validates that a schema inside a junctor has a counterpart outside it, and so do its items and properties.
fn validate_branch_is_specified(
    schema: Option<&Value>,
    branch: &Value,
    schema_path: &str,
    branch_path: &str,
    errors: &mut Vec<FieldError>,
) {
    let Some(schema) = schema else {
        errors.push(FieldError::required(schema_path, format!("because it is defined in {branch_path}")));
        return;
    };
    validate_completeness(schema, branch, schema_path, branch_path, errors);

    if let Some(item) = subschema(branch, "items") {
        let schema_path = format!("{schema_path}.items");
        let branch_path = format!("{branch_path}.items");
        validate_branch_is_specified(schema.get("items"), item, &schema_path, &branch_path, errors);
    }

    for (name, property) in properties(branch) {
        let specified = schema["properties"].get(name);
        let schema_path = format!("{schema_path}.properties[{name}]");
        let branch_path = format!("{branch_path}.properties[{name}]");
        validate_branch_is_specified(specified, property, &schema_path, &branch_path, errors);
    }
}
