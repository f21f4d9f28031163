//! Validates ConfigMaps, Secrets, Leases, ControllerRevisions, Namespaces and StorageVersionMigrations.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::check::FieldConstraint::{
    AtLeast, Immutable, NotNegative, Object, Required, Since, Update, When, With,
};
use super::{ErrorList, FieldPath, FieldRule, entries, formats, is_true, names, text};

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

/// The maximum total size of a ConfigMap's or Secret's data, in bytes.
const MAX_DATA_BYTES: usize = 1024 * 1024;
const DATA: FieldPath<'static> = FieldPath::new("data");
const SERVICE_ACCOUNT_ANNOTATION: &str = "kubernetes.io/service-account.name";

pub(super) fn finalizer_name_errors(name: &str) -> Vec<String> {
    let is_known = name.contains('/') || matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
    formats::error_unless(is_known, "name is neither a standard finalizer name nor is it fully qualified")
}

fn validate_namespace_finalizer(errors: &mut ErrorList, name: &Value, path: &FieldPath<'_>) {
    let name = name.as_str().unwrap_or_default();
    let path = &path.without_subscript();
    errors.add_invalid(path, name, names::label_key(name));
    errors.add_invalid(path, name, finalizer_name_errors(name));
}

/// Returns the number of bytes in a base64 value, without decoding it.
fn decoded_size(value: &Value) -> usize {
    let encoded = value.as_str().unwrap_or_default();
    let padding = encoded.bytes().rev().take_while(|byte| *byte == b'=').count();
    (encoded.len() / 4 * 3).saturating_sub(padding)
}

fn validate_config_map(config_map: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let mut total_bytes = 0;

    for (key, value) in entries(config_map, "data") {
        errors.add_invalid(&DATA.key(key), key, names::config_key(key));
        if config_map["binaryData"].get(key).is_some() {
            errors.invalid(&DATA.key(key), key, "duplicate of key present in binaryData");
        }
        total_bytes += value.as_str().map_or(0, str::len);
    }
    for (key, value) in entries(config_map, "binaryData") {
        errors.add_invalid(&FieldPath::new("binaryData").key(key), key, names::config_key(key));
        total_bytes += decoded_size(value);
    }

    // The limit covers both fields, so the error names neither.
    if total_bytes > MAX_DATA_BYTES {
        errors.add(FieldError::too_long("[]", MAX_DATA_BYTES));
    }
    errors.0
}

/// Validates that an immutable ConfigMap or Secret keeps its data and its `immutable` flag.
fn validate_immutable_data(new: &Value, old: &Value) -> Vec<FieldError> {
    if !is_true(old, "immutable") {
        return Vec::new();
    }
    ["immutable", "data", "binaryData"]
        .into_iter()
        .filter(|field| new[*field] != old[*field])
        .map(|field| FieldError::forbidden(field, "field is immutable when `immutable` is set"))
        .collect()
}

fn validate_secret(secret: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();

    let mut total_bytes = 0;
    for (key, value) in entries(secret, "data") {
        errors.add_invalid(&DATA.key(key), key, names::config_key(key));
        total_bytes += decoded_size(value);
    }
    if total_bytes > MAX_DATA_BYTES {
        errors.add(FieldError::too_long("data", MAX_DATA_BYTES));
    }

    validate_secret_type(&mut errors, secret);
    errors.0
}

/// Validates that a Secret of a built-in type has the keys or annotations that the type needs.
fn validate_secret_type(errors: &mut ErrorList, secret: &Value) {
    let data = &secret["data"];
    match text(secret, "type") {
        "kubernetes.io/dockercfg" => validate_docker_config(errors, data, ".dockercfg"),
        "kubernetes.io/dockerconfigjson" => validate_docker_config(errors, data, ".dockerconfigjson"),
        "kubernetes.io/tls" => {
            require_key(errors, data, "tls.crt");
            require_key(errors, data, "tls.key");
        }
        "kubernetes.io/ssh-auth" if data.get("ssh-privatekey").is_none_or(|key| key == "") => {
            errors.add(FieldError::required("data[ssh-privatekey]", ""));
        }
        "kubernetes.io/basic-auth" if data.get("username").is_none() && data.get("password").is_none() => {
            errors.add(FieldError::required("data[username]", ""));
            errors.add(FieldError::required("data[password]", ""));
        }
        "kubernetes.io/service-account-token" if service_account_name(secret).is_empty() => {
            errors
                .add(FieldError::required(format!("metadata.annotations[{SERVICE_ACCOUNT_ANNOTATION}]"), ""));
        }
        _ => {}
    }
}

fn service_account_name(secret: &Value) -> &str {
    text(&secret["metadata"]["annotations"], SERVICE_ACCOUNT_ANNOTATION)
}

fn require_key(errors: &mut ErrorList, data: &Value, key: &str) {
    if data.get(key).is_none() {
        errors.add(FieldError::required(DATA.key(key), ""));
    }
}

fn validate_docker_config(errors: &mut ErrorList, data: &Value, key: &str) {
    require_key(errors, data, key);
    if let Some(encoded) = data[key].as_str()
        && let Ok(bytes) = STANDARD.decode(encoded)
        && let Some(detail) = json_object_error(&bytes)
    {
        errors.add(FieldError::invalid(DATA.key(key), "<secret contents redacted>", detail));
    }
}

/// Returns the error message if `bytes` is not a JSON object. Errors at the start of the input use Go's wording.
fn json_object_error(bytes: &[u8]) -> Option<String> {
    let error = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(bytes).err()?;

    let text = String::from_utf8_lossy(bytes);
    let text = text.trim_start();
    let literal = match text.chars().next() {
        None => return Some("unexpected end of JSON input".to_owned()),
        Some('n') => "null",
        Some('t') => "true",
        Some('f') => "false",
        Some('{' | '[' | '"' | '-' | '0'..='9') => return Some(error.to_string()),
        Some(first) => return Some(format!("invalid character '{first}' looking for beginning of value")),
    };

    match text.trim_end() {
        // Go decodes `null` into an empty map.
        "null" => None,
        "true" | "false" => {
            Some("json: cannot unmarshal bool into Go value of type map[string]interface {}".to_owned())
        }
        _ => Some(literal_error(text, literal).unwrap_or_else(|| error.to_string())),
    }
}

/// Returns Go's error message for the first character in which `text` differs from a JSON literal.
fn literal_error(text: &str, literal: &str) -> Option<String> {
    // Go's scanner reads the end of the input as a space.
    let (found, expected) =
        text.chars().chain([' ']).zip(literal.chars()).find(|(found, expected)| found != expected)?;
    Some(format!("invalid character '{found}' in literal {literal} (expecting '{expected}')"))
}
