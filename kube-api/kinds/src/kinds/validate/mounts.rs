//! Validates a container's `volumeMounts` and `volumeDevices`.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::container::ContainerValidationContext;
use super::{ErrorList, FieldPath, JsonLookupExt, each, formats, is_true, items, text};

pub(super) fn validate_volume_mounts(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    pod: &ContainerValidationContext<'_>,
) {
    let device_names = field_values(container, "volumeDevices", "name");
    let device_paths = field_values(container, "volumeDevices", "devicePath");

    let mut paths = BTreeSet::new();
    for (mount_path, mount) in each(container, path, "volumeMounts") {
        let name = text(mount, "name");
        errors.required(mount, &mount_path, "name");
        if !pod.volumes.contains_key(name) {
            errors.add(FieldError::not_found(mount_path.child("name"), name));
        }

        let target = text(mount, "mountPath");
        errors.required(mount, &mount_path, "mountPath");
        if !paths.insert(target) {
            errors.add(FieldError::invalid(mount_path.child("mountPath"), target, "must be unique"));
        }

        if device_names.contains(name) {
            let detail = "must not already exist in volumeDevices";
            errors.add(FieldError::invalid(mount_path.child("name"), name, detail));
        }
        if device_paths.contains(target) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.add(FieldError::invalid(mount_path.child("mountPath"), target, detail));
        }
        validate_sub_path(errors, mount, &mount_path, path);
        validate_propagation(errors, mount, path, container);
    }
}

/// Validates `subPath` and `subPathExpr`. As upstream, some errors have the path of the list rather than of
/// the mount.
fn validate_sub_path(
    errors: &mut ErrorList,
    mount: &Value,
    mount_path: &FieldPath<'_>,
    container: &FieldPath<'_>,
) {
    let plain = text(mount, "subPath");
    let expanded = text(mount, "subPathExpr");

    if !plain.is_empty() {
        errors.add_invalid(&container.child("volumeMounts.subPath"), plain, formats::descending_path(plain));
    }
    if !expanded.is_empty() {
        if !plain.is_empty() {
            let detail = "subPathExpr and subPath are mutually exclusive";
            errors.add(FieldError::invalid(mount_path.child("subPathExpr"), expanded, detail));
        }
        let messages = formats::descending_path(expanded);
        errors.add_invalid(&container.child("volumeMounts.subPathExpr"), expanded, messages);
    }
}

fn validate_propagation(
    errors: &mut ErrorList,
    mount: &Value,
    container_path: &FieldPath<'_>,
    container: &Value,
) {
    let mode = text(mount, "mountPropagation");
    let recursive = text(mount, "recursiveReadOnly");

    let list = container_path.child("volumeMounts");
    errors.one_of_if_set(mount, &list, "mountPropagation", &["Bidirectional", "HostToContainer", "None"]);
    let privileged = container.at("/securityContext/privileged") == Some(&Value::Bool(true));
    if mode == "Bidirectional" && !privileged {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.add(FieldError::forbidden(list.child("mountPropagation"), detail));
    }
    let modes = &["Disabled", "Enabled", "IfPossible"];
    errors.one_of_if_set(mount, &list, "recursiveReadOnly", modes);
    if !matches!(recursive, "Enabled" | "IfPossible") {
        return;
    }

    let path = list.child("recursiveReadOnly");
    if !is_true(mount, "readOnly") {
        errors.add(FieldError::forbidden(path, "may only be specified when readOnly is true"));
    }
    if !matches!(mode, "" | "None") {
        let detail = "may only be specified when mountPropagation is None or not specified";
        errors.add(FieldError::forbidden(path, detail));
    }
}

/// Validates a container's `volumeDevices`: volumes attached as raw block devices.
pub(super) fn validate_volume_devices(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    pod: &ContainerValidationContext<'_>,
) {
    if items(container, "volumeDevices").is_empty() {
        return;
    }
    let mount_names = field_values(container, "volumeMounts", "name");
    let mount_paths = field_values(container, "volumeMounts", "mountPath");

    let mut names = BTreeSet::new();
    let mut paths = BTreeSet::new();
    for (path, device) in each(container, path, "volumeDevices") {
        errors.required(device, &path, "name");
        errors.required(device, &path, "devicePath");

        let name = text(device, "name");
        let name_field = &path.child("name");
        let volume = pod.volumes.get(name);
        if volume.is_none() {
            errors.add(FieldError::not_found(name_field, name));
        }
        if !name.is_empty() && !names.insert(name) {
            errors.invalid(name_field, name, "must be unique");
        }
        if volume.is_some_and(|volume| !is_backed_by_claim(volume)) {
            let detail =
                "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
            errors.invalid(name_field, name, detail);
        }

        let target = text(device, "devicePath");
        let path_field = &path.child("devicePath");
        if !paths.insert(target) {
            errors.invalid(path_field, target, "must be unique");
        }
        if !formats::no_backsteps(target).is_empty() {
            errors.invalid(path_field, target, "can not contain backsteps ('..')");
        }

        if mount_names.contains(name) {
            errors.invalid(name_field, name, "must not already exist in volumeMounts");
        }
        if mount_paths.contains(target) {
            errors.invalid(path_field, target, "must not already exist as a path in volumeMounts");
        }
    }
}

fn is_backed_by_claim(volume: &Value) -> bool {
    volume.field("persistentVolumeClaim").is_some() || volume.field("ephemeral").is_some()
}

/// Collects the string field `key` of every item in a list.
fn field_values<'v>(container: &'v Value, list: &str, key: &str) -> BTreeSet<&'v str> {
    items(container, list).iter().map(|element| text(element, key)).collect()
}
