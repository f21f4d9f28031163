//! Config maps, secrets, leases, revisions, namespaces.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde_json::{Map, Value};

use super::check::Check::{AtLeast, Immutable, NotNegative, Object, Required, Since, Update, When, With};
use super::{Errors, Line, Path, Reach, formats, is_true, names, text};

pub(super) const CONFIG_MAP: &[Line] = &[("", Object(config_map)), ("", Update(sealed))];
pub(super) const SECRET: &[Line] = &[("", Object(secret)), ("type", Immutable), ("", Update(sealed))];
pub(super) const MIGRATION: &[Line] =
    &[("spec!", Since(Level::V1_37, &[("resource!.resource", Required("")), ("", Immutable)]))];

pub(super) const LEASE: &[Line] = &[
    ("spec.leaseDurationSeconds", AtLeast(1, "must be greater than 0")),
    ("spec.leaseTransitions", NotNegative),
];
pub(super) const REVISION: &[Line] = &[
    ("data", When(Value::is_null, &[("", Required("data is mandatory"))])),
    ("data", Immutable),
    ("revision", NotNegative),
];
pub(super) const NAMESPACE: &[Line] = &[("spec.finalizers[]", With(keeper))];

pub(super) fn finalizer(name: &str) -> Vec<String> {
    let is_known = name.contains('/') || matches!(name, "kubernetes" | "orphan" | "foregroundDeletion");
    formats::complaint(is_known, "name is neither a standard finalizer name nor is it fully qualified")
}

fn keeper(errors: &mut Errors, name: &Value, path: &Path<'_>) {
    let name = name.as_str().unwrap_or_default();
    errors.complaints(&path.list(), name, [names::label_key(name), finalizer(name)].concat());
}

/// What the data of a config map or secret may add up to.
const MAX_DATA: usize = 1024 * 1024;

fn entries<'v>(object: &'v Value, key: &str) -> impl Iterator<Item = (&'v String, &'v Value)> {
    object.get(key).and_then(Value::as_object).into_iter().flatten()
}

/// Bytes of a value as they are without the base64.
fn size(value: &Value, encoded: bool) -> usize {
    let text = value.as_str().unwrap_or_default();
    if !encoded {
        return text.len();
    }
    let padding = text.bytes().rev().take_while(|b| *b == b'=').count();
    (text.len() / 4 * 3).saturating_sub(padding)
}

fn config_map(object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let mut total = 0;
    for (field, encoded) in [("data", false), ("binaryData", true)] {
        for (key, value) in entries(object, field) {
            let path = Path::new(field).key(key);
            errors.complaints(&path, key, names::config_key(key));
            if !encoded && object.get("binaryData").and_then(|b| b.get(key)).is_some() {
                errors.add(FieldError::invalid(path, key.as_str(), "duplicate of key present in binaryData"));
            }
            total += size(value, encoded);
        }
    }
    if total > MAX_DATA {
        errors.add(FieldError::too_long("[]", MAX_DATA));
    }
    errors.0
}

/// The data of an immutable config map or secret stays, and so does its being immutable.
fn sealed(new: &Value, old: &Value) -> Vec<FieldError> {
    let fields = ["immutable", "data", "binaryData"].into_iter();
    let changed = fields.filter(|field| is_true(old, "immutable") && new[*field] != old[*field]);
    changed.map(|field| FieldError::forbidden(field, "field is immutable when `immutable` is set")).collect()
}

/// Types of secrets and the keys they must have.
const SECRET_KEYS: &[(&str, &[&str])] = &[
    ("kubernetes.io/dockercfg", &[".dockercfg"]),
    ("kubernetes.io/dockerconfigjson", &[".dockerconfigjson"]),
    ("kubernetes.io/ssh-auth", &["ssh-privatekey"]),
    ("kubernetes.io/tls", &["tls.crt", "tls.key"]),
];

fn secret(object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    let mut total = 0;
    for (key, value) in entries(object, "data") {
        errors.complaints(&Path::new("data").key(key), key, names::config_key(key));
        total += size(value, true);
    }
    if total > MAX_DATA {
        errors.add(FieldError::too_long("data", MAX_DATA));
    }
    let empty = Map::new();
    let data = object.get("data").and_then(Value::as_object).unwrap_or(&empty);
    let ty = text(object, "type");
    for key in SECRET_KEYS.iter().filter(|(t, _)| *t == ty).flat_map(|(_, keys)| *keys) {
        if data.get(*key).is_none_or(|value| *key == "ssh-privatekey" && value == "") {
            errors.add(FieldError::required(format!("data[{key}]"), ""));
        }
    }
    for key in [".dockercfg", ".dockerconfigjson"] {
        let needed = SECRET_KEYS.iter().any(|(t, keys)| *t == ty && keys.contains(&key));
        let value = data.get(key).and_then(Value::as_str).filter(|_| needed);
        if let Some(detail) = value.and_then(not_an_object) {
            let shown = "<secret contents redacted>";
            errors.add(FieldError::invalid(format!("data[{key}]"), shown, detail));
        }
    }
    if ty == "kubernetes.io/basic-auth" && !data.contains_key("username") && !data.contains_key("password") {
        errors.add(FieldError::required("data[username]", ""));
        errors.add(FieldError::required("data[password]", ""));
    }
    let account = "kubernetes.io/service-account.name";
    let named = object.at("/metadata/annotations").map_or("", |a| text(a, account));
    if ty == "kubernetes.io/service-account-token" && named.is_empty() {
        errors.add(FieldError::required(format!("metadata.annotations[{account}]"), ""));
    }
    errors.0
}

/// Why base64 text is no JSON object, in Go's words as far as they are about its beginning.
fn not_an_object(encoded: &str) -> Option<String> {
    let bytes = STANDARD.decode(encoded).ok()?;
    let error = serde_json::from_slice::<Map<String, Value>>(&bytes).err()?;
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
