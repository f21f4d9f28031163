//! Environments of containers.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::downward::{FIELDS, field_reference, resource_reference};
use super::formats::{self, Format};
use super::{Errors, Path, Reach, container, each, has, names, text};

/// Variables, and sources of many.
pub(super) fn variables(errors: &mut Errors, container: &Value, path: &Path<'_>) {
    for (path, variable) in each(container, path, "env") {
        if errors.required(variable, &path, "name") {
            errors.format(&path, "name", text(variable, "name"), names::env_name);
        }
        if let Some(source) = variable.field("valueFrom") {
            value_from(errors, variable, source, &path.to("valueFrom"));
        }
    }
    for (path, source) in each(container, path, "envFrom") {
        env_from(errors, source, &path);
    }
}

fn value_from(errors: &mut Errors, variable: &Value, source: &Value, path: &Path<'_>) {
    const SOURCES: [&str; 5] =
        ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"];
    let given = SOURCES.iter().filter(|key| source.get(**key).is_some()).count();
    if let Some(reference) = source.field("fieldRef") {
        field_reference(errors, reference, &path.to("fieldRef"), FIELDS);
    }
    if let Some(reference) = source.field("resourceFieldRef") {
        resource_reference(errors, reference, &path.to("resourceFieldRef"), false);
    }
    for key in ["configMapKeyRef", "secretKeyRef"] {
        if let Some(reference) = source.field(key) {
            key_reference(errors, reference, &path.to(key));
        }
    }
    if let Some(reference) = source.field("fileKeyRef") {
        file_reference(errors, reference, &path.to("fileKeyRef"));
    }
    let detail = match given {
        0 => {
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
        }
        _ if !text(variable, "value").is_empty() => "may not be specified when `value` is not empty",
        1 => return,
        _ => "may not have more than one field specified at a time",
    };
    errors.add(FieldError::invalid(path, "", detail));
}

fn key_reference(errors: &mut Errors, reference: &Value, path: &Path<'_>) {
    errors.format(path, "name", text(reference, "name"), names::dns1123_subdomain);
    if errors.required(reference, path, "key") {
        errors.format(path, "key", text(reference, "key"), names::config_key);
    }
}

fn file_reference(errors: &mut Errors, reference: &Value, path: &Path<'_>) {
    let checks: [(&str, Format); 3] =
        [("key", names::env_name), ("volumeName", names::dns1123_label), ("path", formats::no_backsteps)];
    for (key, format) in checks {
        if errors.required(reference, path, key) {
            errors.format(path, key, text(reference, key), format);
        }
    }
}

fn env_from(errors: &mut Errors, source: &Value, path: &Path<'_>) {
    let prefix = text(source, "prefix");
    if !prefix.is_empty() {
        errors.format(path, "prefix", prefix, names::env_name);
    }
    let mut given = 0;
    for key in ["configMapRef", "secretRef"] {
        let Some(reference) = source.field(key) else { continue };
        given += 1;
        let path = path.to(key);
        if errors.required(reference, &path, "name") {
            errors.format(&path, "name", text(reference, "name"), names::dns1123_subdomain);
        }
    }
    // Upstream names the list here, and not the element.
    let list = path.list();
    match given {
        0 => errors.add(FieldError::invalid(list, "", "must specify one of: `configMapRef` or `secretRef`")),
        1 => {}
        _ => {
            errors.add(FieldError::invalid(list, "", "may not have more than one field specified at a time"));
        }
    }
}

/// Files with variables lie where an init container can have written them.
pub(super) fn files(errors: &mut Errors, holder: &Value, path: &Path<'_>, pod: &container::Pod<'_>) {
    for (path, variable) in each(holder, path, "env") {
        let Some(name) = variable["valueFrom"]["fileKeyRef"]["volumeName"].as_str() else { continue };
        let path = path.to("valueFrom.fileKeyRef.volumeName");
        match pod.volumes.get(name) {
            Some(volume) => errors.must(
                &path,
                name,
                has(volume, "emptyDir"),
                "referenced volume must be of type emptyDir",
            ),
            None => errors.add(FieldError::not_found(path, name)),
        }
    }
}
