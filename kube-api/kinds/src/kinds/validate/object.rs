//! Validates ConfigMaps, Secrets, Leases, ControllerRevisions, Namespaces and StorageVersionMigrations.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::check::FieldConstraint::{
    AtLeast, Immutable, NotNegative, Object, Required, Since, Update, When, With,
};
use super::{ErrorList, FieldPath, FieldRule, JsonLookupExt, formats, is_true, names, text};

pub(super) const CONFIG_MAP: &[FieldRule] =
    &[("", Object(validate_config_map)), ("", Update(validate_immutable_data))];
pub(super) const SECRET: &[FieldRule] =
    &[("", Object(validate_secret)), ("type", Immutable), ("", Update(validate_immutable_data))];
pub(super) const STORAGE_VERSION_MIGRATION: &[FieldRule] =
    &[("spec!", Since(Level::V1_37, &[("resource!.resource", Required("")), ("", Immutable)]))];

pub(super) const LEASE: &[FieldRule] = &[
    ("spec.leaseDurationSeconds", AtLeast(1, "must be greater than 0")),
    ("spec.leaseTransitions", NotNegative),
];
pub(super) const CONTROLLER_REVISION: &[FieldRule] = &[
    ("data", When(Value::is_null, &[("", Required("data is mandatory"))])),
    ("data", Immutable),
    ("revision", NotNegative),
];
pub(super) const NAMESPACE: &[FieldRule] = &[("spec.finalizers[]", With(validate_namespace_finalizer))];

pub(super) fn finalizer_name_errors(name: &str) -> Vec<String> {
    let is_known = name.contains('/') || matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
    formats::error_unless(is_known, "name is neither a standard finalizer name nor is it fully qualified")
}

fn validate_namespace_finalizer(errors: &mut ErrorList, name: &Value, path: &FieldPath<'_>) {
    let name = name.as_str().unwrap_or_default();
    errors.add_invalid(
        &path.without_subscript(),
        name,
        [names::label_key(name), finalizer_name_errors(name)].concat(),
    );
}

/// The maximum total size of a ConfigMap's or Secret's data, in bytes.
const MAX_DATA_BYTES: usize = 1024 * 1024;

fn entries<'v>(object: &'v Value, key: &str) -> impl Iterator<Item = (&'v String, &'v Value)> {
    object.get(key).and_then(Value::as_object).into_iter().flatten()
}

/// Returns a value's size in bytes, after base64 decoding if it is `encoded`.
fn data_size(value: &Value, encoded: bool) -> usize {
    let text = value.as_str().unwrap_or_default();
    if !encoded {
        return text.len();
    }
    let padding = text.bytes().rev().take_while(|b| *b == b'=').count();
    (text.len() / 4 * 3).saturating_sub(padding)
}

fn validate_config_map(object: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let mut total = 0;
    for (field, encoded) in [("data", false), ("binaryData", true)] {
        for (key, value) in entries(object, field) {
            let path = FieldPath::new(field).key(key);
            errors.add_invalid(&path, key, names::config_key(key));
            if !encoded && object.get("binaryData").and_then(|b| b.get(key)).is_some() {
                errors.add(FieldError::invalid(path, key.as_str(), "duplicate of key present in binaryData"));
            }
            total += data_size(value, encoded);
        }
    }
    if total > MAX_DATA_BYTES {
        errors.add(FieldError::too_long("[]", MAX_DATA_BYTES));
    }
    errors.0
}

/// Validates that an immutable ConfigMap or Secret keeps its data and its `immutable` flag.
fn validate_immutable_data(new: &Value, old: &Value) -> Vec<FieldError> {
    let fields = ["immutable", "data", "binaryData"].into_iter();
    let changed = fields.filter(|field| is_true(old, "immutable") && new[*field] != old[*field]);
    changed.map(|field| FieldError::forbidden(field, "field is immutable when `immutable` is set")).collect()
}

/// The Secret types with their required keys.
const REQUIRED_SECRET_KEYS: &[(&str, &[&str])] = &[
    ("kubernetes.io/dockercfg", &[".dockercfg"]),
    ("kubernetes.io/dockerconfigjson", &[".dockerconfigjson"]),
    ("kubernetes.io/ssh-auth", &["ssh-privatekey"]),
    ("kubernetes.io/tls", &["tls.crt", "tls.key"]),
];

fn validate_secret(object: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let mut total = 0;
    for (key, value) in entries(object, "data") {
        errors.add_invalid(&FieldPath::new("data").key(key), key, names::config_key(key));
        total += data_size(value, true);
    }
    if total > MAX_DATA_BYTES {
        errors.add(FieldError::too_long("data", MAX_DATA_BYTES));
    }
    let empty = Map::new();
    let data = object.get("data").and_then(Value::as_object).unwrap_or(&empty);
    let ty = text(object, "type");
    for key in REQUIRED_SECRET_KEYS.iter().filter(|(t, _)| *t == ty).flat_map(|(_, keys)| *keys) {
        if data.get(*key).is_none_or(|value| *key == "ssh-privatekey" && value == "") {
            errors.add(FieldError::required(format!("data[{key}]"), ""));
        }
    }
    for key in [".dockercfg", ".dockerconfigjson"] {
        let needed = REQUIRED_SECRET_KEYS.iter().any(|(t, keys)| *t == ty && keys.contains(&key));
        let value = data.get(key).and_then(Value::as_str).filter(|_| needed);
        if let Some(detail) = value.and_then(json_object_error) {
            let shown = "<secret contents redacted>";
            errors.add(FieldError::invalid(format!("data[{key}]"), shown, detail));
        }
    }
    if ty == "kubernetes.io/basic-auth" && !data.contains_key("username") && !data.contains_key("password") {
        errors.add(FieldError::required("data[username]", ""));
        errors.add(FieldError::required("data[password]", ""));
    }
    let account = "kubernetes.io/service-account.name";
    let account_name = object.at("/metadata/annotations").map_or("", |a| text(a, account));
    if ty == "kubernetes.io/service-account-token" && account_name.is_empty() {
        errors.add(FieldError::required(format!("metadata.annotations[{account}]"), ""));
    }
    errors.0
}

/// Returns the error if base64 text is not a JSON object. Errors at the start of the input use Go's wording.
fn json_object_error(encoded: &str) -> Option<String> {
    let bytes = STANDARD.decode(encoded).ok()?;
    let error = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(&bytes).err()?;
    let text = String::from_utf8_lossy(&bytes);
    let text = text.trim_start();
    let Some(first) = text.chars().next() else { return Some("unexpected end of JSON input".to_owned()) };
    let literal = ["null", "true", "false"].into_iter().find(|literal| literal.starts_with(first));
    let Some(literal) = literal else {
        let begins = matches!(first, '{' | '[' | '"' | '-' | '0'..='9');
        let beginning = format!("invalid character '{first}' looking for beginning of value");
        return Some(if begins { error.to_string() } else { beginning });
    };
    let differs = text.chars().zip(literal.chars()).find(|(found, expected)| found != expected);
    differs.map(|(found, expected)| {
        format!("invalid character '{found}' in literal {literal} (expecting '{expected}')")
    })
}
