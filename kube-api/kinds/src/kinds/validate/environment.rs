//! Validates containers' environment variables.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::downward::{DownwardTarget, validate_field_ref, validate_resource_field_ref};
use super::{ErrorList, FieldPath, JsonLookupExt, container, each, formats, has, names, text};

/// Validates a container's `env` and `envFrom`.
pub(super) fn validate_env(errors: &mut ErrorList, container: &Value, path: &FieldPath<'_>) {
    for (path, variable) in each(container, path, "env") {
        errors.required_format(variable, &path, "name", names::env_name);
        if let Some(source) = variable.field("valueFrom") {
            validate_value_from(errors, variable, source, &path.child("valueFrom"));
        }
    }
    for (path, source) in each(container, path, "envFrom") {
        validate_env_from(errors, source, &path);
    }
}

fn validate_value_from(errors: &mut ErrorList, variable: &Value, source: &Value, path: &FieldPath<'_>) {
    const SOURCES: [&str; 5] =
        ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"];

    if let Some(reference) = source.field("fieldRef") {
        validate_field_ref(errors, reference, &path.child("fieldRef"), DownwardTarget::Env);
    }
    if let Some(reference) = source.field("resourceFieldRef") {
        validate_resource_field_ref(errors, reference, &path.child("resourceFieldRef"), DownwardTarget::Env);
    }
    for key in ["configMapKeyRef", "secretKeyRef"] {
        if let Some(reference) = source.field(key) {
            validate_key_ref(errors, reference, &path.child(key));
        }
    }
    if let Some(reference) = source.field("fileKeyRef") {
        validate_file_key_ref(errors, reference, &path.child("fileKeyRef"));
    }

    let source_count = SOURCES.iter().filter(|key| source.get(**key).is_some()).count();
    if source_count == 0 {
        let detail = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`";
        errors.invalid(path, "", detail);
    } else if !text(variable, "value").is_empty() {
        errors.invalid(path, "", "may not be specified when `value` is not empty");
    } else if source_count > 1 {
        errors.invalid(path, "", "may not have more than one field specified at a time");
    }
}

fn validate_key_ref(errors: &mut ErrorList, reference: &Value, path: &FieldPath<'_>) {
    errors.check_format(path, "name", text(reference, "name"), names::dns1123_subdomain);
    errors.required_format(reference, path, "key", names::config_key);
}

fn validate_file_key_ref(errors: &mut ErrorList, reference: &Value, path: &FieldPath<'_>) {
    errors.required_format(reference, path, "key", names::env_name);
    errors.required_format(reference, path, "volumeName", names::dns1123_label);
    errors.required_format(reference, path, "path", formats::no_backsteps);
}

fn validate_env_from(errors: &mut ErrorList, source: &Value, path: &FieldPath<'_>) {
    let prefix = text(source, "prefix");
    if !prefix.is_empty() {
        errors.check_format(path, "prefix", prefix, names::env_name);
    }

    let mut source_count = 0;
    for key in ["configMapRef", "secretRef"] {
        if let Some(reference) = source.field(key) {
            source_count += 1;
            errors.required_format(reference, &path.child(key), "name", name_prefix_errors);
        }
    }

    // Upstream reports this environment variable error on the list's field path, without the item's index.
    let list = path.without_subscript();
    match source_count {
        0 => errors.add(FieldError::invalid(list, "", "must specify one of: `configMapRef` or `secretRef`")),
        1 => {}
        _ => {
            errors.add(FieldError::invalid(list, "", "may not have more than one field specified at a time"));
        }
    }
}

/// Validates that each `fileKeyRef` names an `emptyDir` volume, which an init container can write to.
pub(super) fn validate_file_key_ref_volumes(
    errors: &mut ErrorList,
    holder: &Value,
    path: &FieldPath<'_>,
    pod: &container::ContainerValidationContext<'_>,
) {
    for (path, variable) in each(holder, path, "env") {
        let Some(name) = variable["valueFrom"]["fileKeyRef"]["volumeName"].as_str() else { continue };
        let path = path.child("valueFrom.fileKeyRef.volumeName");
        match pod.volumes.get(name) {
            Some(volume) => errors.ensure(
                &path,
                name,
                has(volume, "emptyDir"),
                "referenced volume must be of type emptyDir",
            ),
            None => errors.add(FieldError::not_found(path, name)),
        }
    }
}

/// Validates the name of an `envFrom` source. Upstream checks it as a name prefix, which may end in a dash.
fn name_prefix_errors(name: &str) -> Vec<String> {
    match name.strip_suffix('-').filter(|stem| !stem.is_empty()) {
        Some(stem) => names::dns1123_subdomain(&format!("{stem}a")),
        None => names::dns1123_subdomain(name),
    }
}
