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

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_schema::schema::{Definition, builtin};
use serde_json::{Map, Value, json};

use super::JsonPath;
use super::definition::{is_condition_true, is_true, items, storage_version, versions};
use super::values::is_known_format;

pub(crate) use stored_rules::is_valid_with_stored_rules;

const DEFAULT_WEBHOOK_PORT: u16 = 443;

/// Sets a CRD's defaults.
pub fn default(crd: &mut Value) {
    let kind = text(crd, "/spec/names/kind").to_owned();
    let spec = field_mut(crd, "spec");
    if !kind.is_empty()
        && let Some(Value::Object(names)) = spec.get_mut("names")
    {
        default_name(names, "singular", kind.to_lowercase());
        default_name(names, "listKind", format!("{kind}List"));
    }

    let conversion = spec.entry("conversion").or_insert(Value::Null);
    if conversion.is_null() {
        *conversion = json!({"strategy": "None"});
    }
    if let Some(Value::Object(service)) = conversion.pointer_mut("/webhook/clientConfig/service") {
        service.entry("port").or_insert_with(|| DEFAULT_WEBHOOK_PORT.into());
    }
}

fn default_name(names: &mut Map<String, Value>, key: &str, default: String) {
    if names.get(key).and_then(Value::as_str).is_none_or(str::is_empty) {
        names.insert(key.to_owned(), default.into());
    }
}

/// Adds the current storage version to `status.storedVersions`.
pub(crate) fn record_stored_version(crd: &mut Value) {
    let Some(version) = storage_version(crd) else { return };
    let name = version["name"].clone();

    match field_mut(crd, "status").entry("storedVersions").or_insert(Value::Null) {
        Value::Array(stored_versions) if stored_versions.contains(&name) => {}
        Value::Array(stored_versions) => stored_versions.push(name),
        other => *other = json!([name]),
    }
}

/// Normalizes the schemas under `items` and `additionalProperties`, which decoding skips because these fields
/// may also hold an array or a boolean.
///
/// This is the CRD's hook for [`KindRules::prune`](crate::kinds::KindRules::prune), which returns the paths of
/// unknown fields. It reports none, so the result is always empty.
pub fn normalize_schemas(crd: &mut Value) -> Vec<String> {
    const SCHEMA_PROPS: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";

    if let Some(schema_props) = builtin(Level::V1_35, SCHEMA_PROPS)
        && let Some(Value::Array(versions)) = crd.pointer_mut("/spec/versions")
    {
        for version in versions {
            if let Some(schema) = version.pointer_mut("/schema/openAPIV3Schema") {
                normalize_nested_schemas(&schema_props, schema);
            }
        }
    }
    Vec::new()
}

fn normalize_nested_schemas(schema_props: &Definition, schema: &mut Value) {
    let Value::Object(map) = schema else { return };
    for (key, value) in map {
        match (key.as_str(), value) {
            ("items" | "additionalProperties", schema @ Value::Object(_)) => {
                schema_props.coerce(schema);
                normalize_nested_schemas(schema_props, schema);
            }
            ("not", schema) => normalize_nested_schemas(schema_props, schema),
            ("properties", Value::Object(schemas)) => {
                for schema in schemas.values_mut() {
                    normalize_nested_schemas(schema_props, schema);
                }
            }
            ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => {
                for schema in schemas {
                    normalize_nested_schemas(schema_props, schema);
                }
            }
            _ => {}
        }
    }
}

/// Validates a CRD.
pub fn validate(crd: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    names::validate_object_name(crd, &mut errors);

    let spec = &crd["spec"];
    names::validate_group(text(spec, "/group"), &mut errors);
    validate_enum("spec.scope", text(spec, "/scope"), &["Cluster", "Namespaced"], &mut errors);
    version::validate_versions(spec, &mut errors);
    names::validate_required(spec, &mut errors);
    names::validate(&spec["names"], "spec.names", &mut errors);
    version::validate_shared_fields(spec, &mut errors);
    conversion::validate(&spec["conversion"], &mut errors);

    names::validate(&crd["status"]["acceptedNames"], "status.acceptedNames", &mut errors);
    validate_stored_versions(crd, &mut errors);
    approval::validate(crd, &mut errors);

    if is_true(spec, "/preserveUnknownFields") {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.push(FieldError::invalid("spec.preserveUnknownFields", true, detail));
    }
    errors
}

/// Validates that a CRD update changes no immutable field.
pub(crate) fn validate_update(new: &Value, old: &Value) -> Vec<FieldError> {
    // Stored objects depend on the scope and the kind, but only an established CRD can have any.
    let immutable: &[&str] = if is_condition_true(old, "Established") {
        &["scope", "names/kind", "group", "names/plural"]
    } else {
        &["group", "names/plural"]
    };

    let mut errors = Vec::new();
    for field in immutable {
        let pointer = format!("/spec/{field}");
        let value = new.at(&pointer);
        if value != old.at(&pointer) {
            let path = format!("spec.{}", field.replace('/', "."));
            errors.push(FieldError::invalid(path, value.cloned().unwrap_or_default(), "field is immutable"));
        }
    }
    errors
}

/// Returns a warning for each unrecognized string format in a CRD's schemas, and each column that is not shown.
pub fn warnings(crd: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for version in versions(crd) {
        if let Some(schema) = version.at("/schema/openAPIV3Schema") {
            schema::visit_schemas(schema, &mut |schema| warn_unknown_format(schema, &mut warnings));
        }

        for column in items(version, "/additionalPrinterColumns") {
            let path = text(column, "/jsonPath");
            if JsonPath::parse(path).is_none() {
                warnings.push(format!("the printer column with the invalid JSONPath {path:?} is not shown"));
            }
        }
    }
    warnings
}

fn warn_unknown_format(schema: &Value, warnings: &mut Vec<String>) {
    let format = text(schema, "/format");
    if text(schema, "/type") != "string" || is_known_format(format) {
        return;
    }

    let warning = format!("unrecognized format {format:?}");
    if !warnings.contains(&warning) {
        warnings.push(warning);
    }
}

/// Validates that `value` is one of `allowed`.
fn validate_enum(path: &str, value: &str, allowed: &[&str], errors: &mut Vec<FieldError>) {
    if value.is_empty() {
        errors.push(FieldError::required(path, ""));
    } else if !allowed.contains(&value) {
        errors.push(FieldError::not_supported(path, value, allowed));
    }
}

/// Validates that every version in `status.storedVersions` is still in `spec.versions`.
fn validate_stored_versions(crd: &Value, errors: &mut Vec<FieldError>) {
    const PATH: &str = "status.storedVersions";

    let stored = items(crd, "/status/storedVersions");
    if stored.is_empty() {
        errors.push(FieldError::invalid(PATH, Value::Null, "must have at least one stored version"));
    }

    for (at, name) in stored.iter().enumerate() {
        if versions(crd).iter().any(|version| version.get("name") == Some(name)) {
            continue;
        }

        let version = name.as_str().unwrap_or_default();
        let detail = format!(
            "missing from spec.versions; {version} was previously a storage version, and must remain in \
             spec.versions until a storage migration ensures no data remains persisted in {version} and removes \
             {version} from status.storedVersions"
        );
        errors.push(FieldError::invalid(format!("{PATH}[{at}]"), version, detail));
    }
}
