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
    let [names, device_paths] =
        ["name", "devicePath"].map(|key| field_values(container, "volumeDevices", key));
    let mut paths = BTreeSet::new();
    for (mount_path, mount) in each(container, path, "volumeMounts") {
        let name = text(mount, "name");
        let target = text(mount, "mountPath");
        errors.required(mount, &mount_path, "name");
        if !pod.volumes.contains_key(name) {
            errors.add(FieldError::not_found(mount_path.child("name"), name));
        }
        errors.required(mount, &mount_path, "mountPath");
        if !paths.insert(target) {
            errors.add(FieldError::invalid(mount_path.child("mountPath"), target, "must be unique"));
        }
        if names.contains(name) {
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
    let mut reject = |detail: &str| {
        errors.add(FieldError::forbidden(list.child("recursiveReadOnly"), detail));
    };
    if !is_true(mount, "readOnly") {
        reject("may only be specified when readOnly is true");
    }
    if !matches!(mode, "" | "None") {
        reject("may only be specified when mountPropagation is None or not specified");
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
    let [mounted, mount_paths] =
        ["name", "mountPath"].map(|key| field_values(container, "volumeMounts", key));
    let mut names = BTreeSet::new();
    let mut paths = BTreeSet::new();
    for (path, device) in each(container, path, "volumeDevices") {
        let name = text(device, "name");
        let target = text(device, "devicePath");
        let name_field = path.child("name");
        let path_field = path.child("devicePath");
        errors.required(device, &path, "name");
        errors.required(device, &path, "devicePath");
        let volume = pod.volumes.get(name);
        if volume.is_none() {
            errors.add(FieldError::not_found(name_field, name));
        }
        let is_claim =
            |volume: &&Value| volume.field("persistentVolumeClaim").or(volume.field("ephemeral")).is_some();
        let cases = [
            (!name.is_empty() && !names.insert(name), &name_field, name, "must be unique"),
            (
                volume.is_some_and(|volume| !is_claim(volume)),
                &name_field,
                name,
                "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode",
            ),
            (!paths.insert(target), &path_field, target, "must be unique"),
            (
                !formats::no_backsteps(target).is_empty(),
                &path_field,
                target,
                "can not contain backsteps ('..')",
            ),
            (mounted.contains(name), &name_field, name, "must not already exist in volumeMounts"),
            (
                mount_paths.contains(target),
                &path_field,
                target,
                "must not already exist as a path in volumeMounts",
            ),
        ];
        for (_, path, value, detail) in cases.into_iter().filter(|(wrong, ..)| *wrong) {
            errors.add(FieldError::invalid(path, value, detail));
        }
    }
}

/// Collects the string field `key` of every item in a list.
fn field_values<'v>(container: &'v Value, list: &str, key: &str) -> BTreeSet<&'v str> {
    items(container, list).iter().map(|element| text(element, key)).collect()
}
