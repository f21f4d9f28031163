//! Whether a definition makes sense, in upstream's words and under the paths that it names: what all versions have in common it shows
//! in the specification itself, as `spec.validation` and not `spec.versions[0].schema`.

pub(super) mod approval;
mod conversion;
mod defaults;
mod names;
mod schema;
mod structural;
mod version;

#[cfg(test)]
mod tests;

use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, text};
use kube_api_schema::pointer::Reach;
use kube_api_schema::schema::{Definition, builtin};
use serde_json::{Value, json};

use super::definition::{is_in_condition, is_true, items, versions};

/// Fills in what a definition leaves out.
pub fn default(definition: &mut Value) {
    let kind = text(definition, "/spec/names/kind").to_owned();
    let spec = field_mut(definition, "spec");
    if let Some(names) = spec.get_mut("names").and_then(Value::as_object_mut) {
        let mut fill = |key: &str, name: String| {
            if names.get(key).and_then(Value::as_str).unwrap_or_default().is_empty() && !name.is_empty() {
                names.insert(key.to_owned(), name.into());
            }
        };
        fill("singular", kind.to_lowercase());
        fill("listKind", if kind.is_empty() { kind } else { format!("{kind}List") });
    }
    let conversion = spec.entry("conversion").or_insert(Value::Null);
    if conversion.is_null() {
        *conversion = json!({"strategy": "None"});
    }
    if let Some(Value::Object(service)) = conversion.pointer_mut("/webhook/clientConfig/service") {
        service.entry("port").or_insert_with(|| 443.into());
    }
}

/// Notes the version that objects are stored in from now on.
pub(crate) fn note_stored(definition: &mut Value) {
    let stored = versions(definition).iter().find(|version| is_true(version, "/storage"));
    let Some(name) = stored.map(|version| version["name"].clone()) else { return };
    let known = field_mut(definition, "status").entry("storedVersions").or_insert(Value::Null);
    match known {
        Value::Array(known) if known.contains(&name) => {}
        Value::Array(known) => known.push(name),
        other => *other = json!([name]),
    }
}

/// Brings the schemas below `items` and `additionalProperties` into shape, which may be something else than schemas.
pub fn shape(definition: &mut Value) -> Vec<String> {
    let name = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";
    if let Some(properties) = builtin(name) {
        let versions = definition.pointer_mut("/spec/versions").and_then(Value::as_array_mut);
        for version in versions.into_iter().flatten() {
            if let Some(schema) = version.pointer_mut("/schema/openAPIV3Schema") {
                nested(&properties, schema);
            }
        }
    }
    Vec::new()
}

fn nested(properties: &Definition, schema: &mut Value) {
    let Value::Object(map) = schema else { return };
    for (key, value) in map {
        match (key.as_str(), value) {
            ("items" | "additionalProperties", schema @ Value::Object(_)) => {
                properties.mend(schema);
                nested(properties, schema);
            }
            ("not", schema) => nested(properties, schema),
            ("properties", Value::Object(schemas)) => {
                schemas.values_mut().for_each(|schema| nested(properties, schema));
            }
            ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => {
                schemas.iter_mut().for_each(|schema| nested(properties, schema));
            }
            _ => {}
        }
    }
}

/// What is wrong with a definition.
pub fn validate(definition: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let empty = Value::Null;
    let spec = definition.get("spec").unwrap_or(&empty);
    errors.extend(names::own(definition));
    errors.extend(names::group(text(spec, "/group")));
    errors.extend(one_of("spec.scope", text(spec, "/scope"), &["Cluster", "Namespaced"]));
    errors.extend(version::all(spec));
    errors.extend(names::required(spec));
    errors.extend(names::validate(spec.get("names").unwrap_or(&empty), "spec.names"));
    errors.extend(version::shared(spec));
    errors.extend(conversion::validate(spec));
    let accepted = definition.at("/status/acceptedNames").unwrap_or(&empty);
    errors.extend(names::validate(accepted, "status.acceptedNames"));
    errors.extend(stored_versions(definition));
    errors.extend(approval::validate(definition));
    if is_true(spec, "/preserveUnknownFields") {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.push(FieldError::invalid("spec.preserveUnknownFields", true, detail));
    }
    errors
}

/// What is wrong with changing a definition.
pub(crate) fn validate_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let fixed: &[&str] = if is_in_condition(old, "Established") {
        &["scope", "names/kind", "group", "names/plural"]
    } else {
        &["group", "names/plural"]
    };
    let changed = fixed.iter().filter_map(|key| {
        let [now, then] = [new, old].map(|definition| definition.at(&format!("/spec/{key}")));
        let value = now.cloned().unwrap_or_default();
        let path = format!("spec.{}", key.replace('/', "."));
        (now != then).then(|| FieldError::invalid(path, value, "field is immutable"))
    });
    changed.collect()
}

/// Formats of texts that nobody checks.
pub fn warnings(definition: &Value) -> Vec<String> {
    let mut found = Vec::new();
    for version in versions(definition) {
        if let Some(schema) = version.at("/schema/openAPIV3Schema") {
            schema::each(schema, &mut |schema| {
                let format = text(schema, "/format");
                if text(schema, "/type") == "string" && !super::values::is_known_format(format) {
                    let warning = format!("unrecognized format {format:?}");
                    if !found.contains(&warning) {
                        found.push(warning);
                    }
                }
            });
        }
    }
    found
}

/// A text that must be one of these.
fn one_of(path: &str, value: &str, known: &[&str]) -> Option<FieldError> {
    match value {
        "" => Some(FieldError::required(path, "")),
        value if known.contains(&value) => None,
        value => Some(FieldError::not_supported(path, value, known)),
    }
}

/// Versions in which objects may be stored must stay.
fn stored_versions(definition: &Value) -> Vec<FieldError> {
    const PATH: &str = "status.storedVersions";
    let stored = items(definition, "/status/storedVersions");
    if stored.is_empty() {
        return vec![FieldError::invalid(PATH, Value::Null, "must have at least one stored version")];
    }
    let missing = stored
        .iter()
        .enumerate()
        .filter(|(_, name)| !versions(definition).iter().any(|version| version.get("name") == Some(name)));
    let complaint = |(at, name): (usize, &Value)| {
        let version = name.as_str().unwrap_or_default();
        let detail = format!(
            "missing from spec.versions; {version} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {version} and removes {version} from status.storedVersions"
        );
        FieldError::invalid(format!("{PATH}[{at}]"), version, detail)
    };
    missing.map(complaint).collect()
}
