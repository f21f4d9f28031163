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

    let mut mount_paths = BTreeSet::new();
    for (path, mount) in each(container, path, "volumeMounts") {
        let name = text(mount, "name");
        errors.required(mount, &path, "name");
        if !pod.volumes.contains_key(name) {
            errors.add(FieldError::not_found(path.child("name"), name));
        }

        let mount_path = text(mount, "mountPath");
        errors.required(mount, &path, "mountPath");
        if !mount_paths.insert(mount_path) {
            errors.add(FieldError::invalid(path.child("mountPath"), mount_path, "must be unique"));
        }

        if device_names.contains(name) {
            let detail = "must not already exist in volumeDevices";
            errors.add(FieldError::invalid(path.child("name"), name, detail));
        }
        if device_paths.contains(mount_path) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.add(FieldError::invalid(path.child("mountPath"), mount_path, detail));
        }

        validate_sub_path(errors, mount, &path);

        // These errors have the path of the list, without the index of the mount.
        let list = path.without_subscript();
        validate_propagation(errors, mount, &list, container);
        validate_recursive_read_only(errors, mount, &list);
    }
}

/// Validates `subPath` and `subPathExpr`. As upstream, some errors have the path of the list rather than of
/// the mount.
fn validate_sub_path(errors: &mut ErrorList, mount: &Value, path: &FieldPath<'_>) {
    let sub_path = text(mount, "subPath");
    let expression = text(mount, "subPathExpr");
    let list = path.without_subscript();

    if !sub_path.is_empty() {
        errors.check_format(&list, "subPath", sub_path, formats::descending_path);
    }
    if !expression.is_empty() {
        if !sub_path.is_empty() {
            let detail = "subPathExpr and subPath are mutually exclusive";
            errors.add(FieldError::invalid(path.child("subPathExpr"), expression, detail));
        }
        errors.check_format(&list, "subPathExpr", expression, formats::descending_path);
    }
}

fn validate_propagation(errors: &mut ErrorList, mount: &Value, list: &FieldPath<'_>, container: &Value) {
    errors.one_of_if_set(mount, list, "mountPropagation", &["Bidirectional", "HostToContainer", "None"]);

    if text(mount, "mountPropagation") == "Bidirectional"
        && !is_true(&container["securityContext"], "privileged")
    {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.add(FieldError::forbidden(list.child("mountPropagation"), detail));
    }
}

/// Validates `recursiveReadOnly`, which needs a read-only mount without propagation.
fn validate_recursive_read_only(errors: &mut ErrorList, mount: &Value, list: &FieldPath<'_>) {
    errors.one_of_if_set(mount, list, "recursiveReadOnly", &["Disabled", "Enabled", "IfPossible"]);
    if !matches!(text(mount, "recursiveReadOnly"), "Enabled" | "IfPossible") {
        return;
    }

    let path = list.child("recursiveReadOnly");
    if !is_true(mount, "readOnly") {
        errors.add(FieldError::forbidden(path, "may only be specified when readOnly is true"));
    }
    if !matches!(text(mount, "mountPropagation"), "" | "None") {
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
