//! CRD defaulting and validation, with upstream's error messages and field paths. Fields that are equal in
//! all versions are reported at the top of the spec, as upstream does: `spec.validation` rather than
//! `spec.versions[0].schema`.

pub(super) mod approval;
mod conversion;
mod defaults;
mod names;
mod schema;
mod stored_rules;
mod structural;
mod version;

#[cfg(test)]
mod tests;

use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::schema::{Definition, builtin};
use serde_json::{Value, json};

use super::definition::{is_condition_true, is_true, items, versions};

pub(crate) use stored_rules::is_valid_with_stored_rules;

/// Sets a CRD's defaults.
pub fn default(crd: &mut Value) {
    let kind = text(crd, "/spec/names/kind").to_owned();
    let spec = field_mut(crd, "spec");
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

/// Adds the current storage version to `status.storedVersions`.
pub(crate) fn record_stored_version(crd: &mut Value) {
    let stored = versions(crd).iter().find(|version| is_true(version, "/storage"));
    let Some(name) = stored.map(|version| version["name"].clone()) else { return };
    let stored_versions = field_mut(crd, "status").entry("storedVersions").or_insert(Value::Null);
    match stored_versions {
        Value::Array(stored_versions) if stored_versions.contains(&name) => {}
        Value::Array(stored_versions) => stored_versions.push(name),
        other => *other = json!([name]),
    }
}

/// Normalizes the schemas under `items` and `additionalProperties`, which decoding skips because these fields
/// may also hold an array or a boolean.
pub fn normalize_schemas(crd: &mut Value) -> Vec<String> {
    let name = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";
    if let Some(properties) = builtin(kube_api_schema::Level::V1_35, name) {
        let versions = crd.pointer_mut("/spec/versions").and_then(Value::as_array_mut);
        for version in versions.into_iter().flatten() {
            if let Some(schema) = version.pointer_mut("/schema/openAPIV3Schema") {
                normalize_nested_schemas(&properties, schema);
            }
        }
    }
    Vec::new()
}

fn normalize_nested_schemas(properties: &Definition, schema: &mut Value) {
    let Value::Object(map) = schema else { return };
    for (key, value) in map {
        match (key.as_str(), value) {
            ("items" | "additionalProperties", schema @ Value::Object(_)) => {
                properties.coerce(schema);
                normalize_nested_schemas(properties, schema);
            }
            ("not", schema) => normalize_nested_schemas(properties, schema),
            ("properties", Value::Object(schemas)) => {
                schemas.values_mut().for_each(|schema| normalize_nested_schemas(properties, schema));
            }
            ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => {
                schemas.iter_mut().for_each(|schema| normalize_nested_schemas(properties, schema));
            }
            _ => {}
        }
    }
}

/// Validates a CRD.
pub fn validate(crd: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let empty = Value::Null;
    let spec = crd.get("spec").unwrap_or(&empty);
    errors.extend(names::validate_object_name(crd));
    errors.extend(names::validate_group(text(spec, "/group")));
    errors.extend(validate_enum("spec.scope", text(spec, "/scope"), &["Cluster", "Namespaced"]));
    errors.extend(version::validate_versions(spec));
    errors.extend(names::validate_required(spec));
    errors.extend(names::validate(spec.get("names").unwrap_or(&empty), "spec.names"));
    errors.extend(version::validate_shared_fields(spec));
    errors.extend(conversion::validate(spec));
    let accepted = crd.at("/status/acceptedNames").unwrap_or(&empty);
    errors.extend(names::validate(accepted, "status.acceptedNames"));
    errors.extend(validate_stored_versions(crd));
    errors.extend(approval::validate(crd));
    if is_true(spec, "/preserveUnknownFields") {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.push(FieldError::invalid("spec.preserveUnknownFields", true, detail));
    }
    errors
}

/// Validates that a CRD update changes no immutable field.
pub(crate) fn validate_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let immutable: &[&str] = if is_condition_true(old, "Established") {
        &["scope", "names/kind", "group", "names/plural"]
    } else {
        &["group", "names/plural"]
    };
    let changed = immutable.iter().filter_map(|key| {
        let [new_value, old_value] = [new, old].map(|crd| crd.at(&format!("/spec/{key}")));
        let value = new_value.cloned().unwrap_or_default();
        let path = format!("spec.{}", key.replace('/', "."));
        (new_value != old_value).then(|| FieldError::invalid(path, value, "field is immutable"))
    });
    changed.collect()
}

/// Returns a warning for each unrecognized string format in a CRD's schemas, and each column that is not shown.
pub fn warnings(crd: &Value) -> Vec<String> {
    let mut found = Vec::new();
    for version in versions(crd) {
        if let Some(schema) = version.at("/schema/openAPIV3Schema") {
            schema::visit_schemas(schema, &mut |schema| {
                let format = text(schema, "/format");
                if text(schema, "/type") == "string" && !super::values::is_known_format(format) {
                    let warning = format!("unrecognized format {format:?}");
                    if !found.contains(&warning) {
                        found.push(warning);
                    }
                }
            });
        }

        let paths =
            items(version, "/additionalPrinterColumns").iter().map(|column| text(column, "/jsonPath"));
        let invalid = paths.filter(|path| super::JsonPath::parse(path).is_none());
        found.extend(
            invalid.map(|path| format!("the printer column with the invalid JSONPath {path:?} is not shown")),
        );
    }
    found
}

/// Validates that `value` is one of `allowed`.
fn validate_enum(path: &str, value: &str, allowed: &[&str]) -> Option<FieldError> {
    match value {
        "" => Some(FieldError::required(path, "")),
        value if allowed.contains(&value) => None,
        value => Some(FieldError::not_supported(path, value, allowed)),
    }
}

/// Validates that every version in `status.storedVersions` is still in `spec.versions`.
fn validate_stored_versions(crd: &Value) -> Vec<FieldError> {
    const PATH: &str = "status.storedVersions";
    let stored = items(crd, "/status/storedVersions");
    if stored.is_empty() {
        return vec![FieldError::invalid(PATH, Value::Null, "must have at least one stored version")];
    }
    let missing = stored
        .iter()
        .enumerate()
        .filter(|(_, name)| !versions(crd).iter().any(|version| version.get("name") == Some(name)));
    let to_error = |(at, name): (usize, &Value)| {
        let version = name.as_str().unwrap_or_default();
        let detail = format!(
            "missing from spec.versions; {version} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {version} and removes {version} from status.storedVersions"
        );
        FieldError::invalid(format!("{PATH}[{at}]"), version, detail)
    };
    missing.map(to_error).collect()
}
