//! Whether a schema is structural: every value has a type, and what combines alternatives says nothing about where values are.

use kube_api_compat::regexp::Regex;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde_json::{Value, json};

use super::schema::has;
use crate::crd::definition::{is_true, items};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Root,
    Item,
    Field,
}

/// What is missing, in the order of the complaints.
pub(super) fn validate(schema: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    structure(schema, Level::Root, path, &mut errors);
    complete(schema, schema, path, path, &mut errors);
    errors.sort_by_cached_key(ToString::to_string);
    errors
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    schema.get("properties").and_then(Value::as_object).into_iter().flatten()
}

fn structure(schema: &Value, level: Level, path: &str, errors: &mut Vec<FieldError>) {
    let is_embedded = is_true(schema, "/x-kubernetes-embedded-resource");
    let (ty, item) = (text(schema, "/type"), schema.get("items").filter(|item| item.is_object()));
    match item {
        Some(item) => structure(item, Level::Item, &format!("{path}.items"), errors),
        None if ty == "array" && !has(schema, "items") => {
            errors.push(FieldError::required(format!("{path}.items"), "must be specified"));
        }
        None => {}
    }
    for (name, schema) in properties(schema) {
        structure(schema, Level::Field, &format!("{path}.properties[{name}]"), errors);
    }
    if let Some(additional) = schema.get("additionalProperties").filter(|value| !value.is_null()) {
        let place = format!("{path}.additionalProperties");
        if level == Level::Root {
            errors.push(FieldError::forbidden(place.as_str(), "must not be used at the root"));
        }
        if is_embedded {
            let detail = "must not be used if x-kubernetes-embedded-resource is set";
            errors.push(FieldError::forbidden(place.as_str(), detail));
        }
        if additional.is_object() {
            structure(additional, Level::Field, &place, errors);
        }
    }
    typed(schema, level, path, errors);
    if level == Level::Root || is_embedded {
        meta(schema, level, path, errors);
    }
    let is_pattern = |any_of: &[Value]| *any_of == [json!({"type": "integer"}), json!({"type": "string"})];
    let first = items(schema, "/allOf").first().is_some_and(|first| is_pattern(items(first, "/anyOf")));
    let skips = [is_pattern(items(schema, "/anyOf")), first];
    combined(schema, skips, path, errors);
}

fn typed(schema: &Value, level: Level, path: &str, errors: &mut Vec<FieldError>) {
    let flag = |word: &str| is_true(schema, &format!("/x-kubernetes-{word}"));
    let (embedded, preserves) = (flag("embedded-resource"), flag("preserve-unknown-fields"));
    let is_int_or_string = flag("int-or-string");
    for (word, is_set) in [("preserve-unknown-fields", preserves), ("embedded-resource", embedded)] {
        if is_int_or_string && is_set {
            let detail = "must be false if x-kubernetes-int-or-string is true";
            errors.push(FieldError::invalid(format!("{path}.x-kubernetes-{word}"), true, detail));
        }
    }
    let (ty, place) = (text(schema, "/type"), format!("{path}.type"));
    let missing = match level {
        Level::Root => "must not be empty at the root",
        Level::Item => "must not be empty for specified array items",
        Level::Field => "must not be empty for specified object fields",
    };
    let embeds = "must be object if x-kubernetes-embedded-resource is true";
    match ty {
        "" if embedded => errors.push(FieldError::required(place, embeds)),
        "" if !is_int_or_string && !preserves => errors.push(FieldError::required(place, missing)),
        "" | "object" => {}
        ty if embedded => errors.push(FieldError::invalid(place, ty, embeds)),
        ty if level == Level::Root => {
            errors.push(FieldError::invalid(place, ty, "must be object at the root"));
        }
        _ => {}
    }
    if embedded && !preserves && !has(schema, "properties") {
        let detail = "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.push(FieldError::required(format!("{path}.properties"), detail));
    }
}

/// What every object has can be restricted a little, and not described anew.
fn meta(schema: &Value, level: Level, path: &str, errors: &mut Vec<FieldError>) {
    for (name, wanted) in [("kind", "string"), ("apiVersion", "string"), ("metadata", "object")] {
        let Some((_, property)) = properties(schema).find(|(known, _)| *known == name) else { continue };
        let (ty, place) = (text(property, "/type"), format!("{path}.properties[{name}]"));
        if ty != wanted {
            errors.push(FieldError::invalid(format!("{place}.type"), ty, format!("must be {wanted}")));
        }
        let names_alone = properties(property).all(|(name, _)| name == "name" || name == "generateName");
        let words = property.as_object().into_iter().flat_map(|map| map.keys());
        let mut others =
            words.filter(|word| has(property, word) && !matches!(word.as_str(), "type" | "default"));
        let says_more = others.any(|word| word != "properties" || !names_alone);
        if level == Level::Root && name == "metadata" && says_more {
            let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
            errors.push(FieldError::forbidden(place, detail));
        }
    }
}

/// The alternatives of a schema; `skips`: whether `anyOf`, and that of the first of `allOf`, only say that it is a number or a text.
fn combined(schema: &Value, skips: [bool; 2], path: &str, errors: &mut Vec<FieldError>) {
    for word in ["anyOf", "allOf", "oneOf"] {
        if word == "anyOf" && skips[0] {
            continue;
        }
        for (at, alternative) in items(schema, &format!("/{word}")).iter().enumerate() {
            let skips = word == "allOf" && at == 0 && skips[1];
            nested(alternative, skips, &format!("{path}.{word}[{at}]"), errors);
        }
    }
    if let Some(not) = schema.get("not").filter(|not| not.is_object()) {
        nested(not, false, &format!("{path}.not"), errors);
    }
    let pattern = text(schema, "/pattern");
    if !pattern.is_empty()
        && let Err(error) = Regex::new(pattern)
    {
        let detail = format!("must be a valid regular expression, but isn't: {error}");
        errors.push(FieldError::invalid(format!("{path}.pattern"), pattern, detail));
    }
}

/// What an alternative must not say, and what it would have to be.
const FORBIDDEN: [(&str, &str); 13] = [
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

fn nested(schema: &Value, skips_any: bool, path: &str, errors: &mut Vec<FieldError>) {
    combined(schema, [skips_any, false], path, errors);
    if let Some(item) = schema.get("items").filter(|item| item.is_object()) {
        nested(item, false, &format!("{path}.items"), errors);
    }
    for (name, schema) in properties(schema) {
        let place = format!("{path}.properties[{name}]");
        nested(schema, false, &place, errors);
        if name == "metadata" {
            errors.push(FieldError::forbidden(place, "must not be specified in a nested context"));
        }
    }
    for (word, state) in FORBIDDEN.iter().filter(|(word, _)| has(schema, word)) {
        errors.push(FieldError::forbidden(
            format!("{path}.{word}"),
            format!("must be {state} to be structural"),
        ));
    }
}

/// What the alternatives of the whole object speak of must be described outside of them, too. Those further down are not looked at.
fn complete(schema: &Value, alternative: &Value, at: &str, from: &str, errors: &mut Vec<FieldError>) {
    for word in ["allOf", "anyOf", "oneOf"] {
        for (number, nested) in items(alternative, &format!("/{word}")).iter().enumerate() {
            covered(Some(schema), nested, at, &format!("{from}.{word}[{number}]"), errors);
        }
    }
    if let Some(not) = alternative.get("not").filter(|not| not.is_object()) {
        covered(Some(schema), not, at, &format!("{from}.not"), errors);
    }
}

fn covered(schema: Option<&Value>, nested: &Value, at: &str, from: &str, errors: &mut Vec<FieldError>) {
    let Some(schema) = schema else {
        errors.push(FieldError::required(at, format!("because it is defined in {from}")));
        return;
    };
    complete(schema, nested, at, from, errors);
    if let Some(item) = nested.get("items").filter(|item| item.is_object()) {
        covered(schema.get("items"), item, &format!("{at}.items"), &format!("{from}.items"), errors);
    }
    for (name, property) in properties(nested) {
        let known = schema.get("properties").and_then(|properties| properties.get(name));
        let step = format!(".properties[{name}]");
        covered(known, property, &format!("{at}{step}"), &format!("{from}{step}"), errors);
    }
}
