//! Where containers find the volumes of their pod.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::container::Pod;
use super::{Errors, Path, Reach, each, formats, is_true, items, text};

pub(super) fn mounts(errors: &mut Errors, container: &Value, path: &Path<'_>, pod: &Pod<'_>) {
    let [names, places] = ["name", "devicePath"].map(|key| texts(container, "volumeDevices", key));
    let mut paths = BTreeSet::new();
    for (here, mount) in each(container, path, "volumeMounts") {
        let (name, target) = (text(mount, "name"), text(mount, "mountPath"));
        errors.required(mount, &here, "name");
        if !pod.volumes.contains_key(name) {
            errors.add(FieldError::not_found(here.to("name"), name));
        }
        errors.required(mount, &here, "mountPath");
        if !paths.insert(target) {
            errors.add(FieldError::invalid(here.to("mountPath"), target, "must be unique"));
        }
        if names.contains(name) {
            let detail = "must not already exist in volumeDevices";
            errors.add(FieldError::invalid(here.to("name"), name, detail));
        }
        if places.contains(target) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.add(FieldError::invalid(here.to("mountPath"), target, detail));
        }
        sub_path(errors, mount, &here, path);
        propagation(errors, mount, path, container);
    }
}

/// Some complaints name the list of mounts, and not the mount, in upstream, too.
fn sub_path(errors: &mut Errors, mount: &Value, here: &Path<'_>, container: &Path<'_>) {
    let (plain, expanded) = (text(mount, "subPath"), text(mount, "subPathExpr"));

    if !plain.is_empty() {
        errors.complaints(&container.to("volumeMounts.subPath"), plain, formats::descending(plain));
    }
    if !expanded.is_empty() {
        if !plain.is_empty() {
            let detail = "subPathExpr and subPath are mutually exclusive";
            errors.add(FieldError::invalid(here.to("subPathExpr"), expanded, detail));
        }
        let complaints = formats::descending(expanded);
        errors.complaints(&container.to("volumeMounts.subPathExpr"), expanded, complaints);
    }
}

fn propagation(errors: &mut Errors, mount: &Value, container_path: &Path<'_>, container: &Value) {
    let (mode, recursive) = (text(mount, "mountPropagation"), text(mount, "recursiveReadOnly"));

    let list = container_path.to("volumeMounts");
    errors.one_of_if_given(mount, &list, "mountPropagation", &["Bidirectional", "HostToContainer", "None"]);
    let privileged = container.at("/securityContext/privileged") == Some(&Value::Bool(true));
    if mode == "Bidirectional" && !privileged {
        let detail = "Bidirectional mount propagation is available only to privileged containers";
        errors.add(FieldError::forbidden(list.to("mountPropagation"), detail));
    }
    let modes = &["Disabled", "Enabled", "IfPossible"];
    errors.one_of_if_given(mount, &list, "recursiveReadOnly", modes);
    if !matches!(recursive, "Enabled" | "IfPossible") {
        return;
    }
    let mut refuse = |detail: &str| {
        errors.add(FieldError::forbidden(list.to("recursiveReadOnly"), detail));
    };
    if !is_true(mount, "readOnly") {
        refuse("may only be specified when readOnly is true");
    }
    if !matches!(mode, "" | "None") {
        refuse("may only be specified when mountPropagation is None or not specified");
    }
}

/// Volumes that containers get as devices, without a file system.
pub(super) fn devices(errors: &mut Errors, container: &Value, path: &Path<'_>, pod: &Pod<'_>) {
    if items(container, "volumeDevices").is_empty() {
        return;
    }
    let [mounted, places] = ["name", "mountPath"].map(|key| texts(container, "volumeMounts", key));
    let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
    for (path, device) in each(container, path, "volumeDevices") {
        let (name, target) = (text(device, "name"), text(device, "devicePath"));
        let (named, placed) = (path.to("name"), path.to("devicePath"));
        errors.required(device, &path, "name");
        errors.required(device, &path, "devicePath");
        let volume = pod.volumes.get(name);
        if volume.is_none() {
            errors.add(FieldError::not_found(named, name));
        }
        let a_claim =
            |volume: &&Value| volume.field("persistentVolumeClaim").or(volume.field("ephemeral")).is_some();
        let faults = [
            (!name.is_empty() && !names.insert(name), &named, name, "must be unique"),
            (
                volume.is_some_and(|volume| !a_claim(volume)),
                &named,
                name,
                "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode",
            ),
            (!paths.insert(target), &placed, target, "must be unique"),
            (!formats::no_backsteps(target).is_empty(), &placed, target, "can not contain backsteps ('..')"),
            (mounted.contains(name), &named, name, "must not already exist in volumeMounts"),
            (places.contains(target), &placed, target, "must not already exist as a path in volumeMounts"),
        ];
        for (_, path, value, detail) in faults.into_iter().filter(|(wrong, ..)| *wrong) {
            errors.add(FieldError::invalid(path, value, detail));
        }
    }
}

/// A field of every element of a list.
fn texts<'v>(container: &'v Value, list: &str, key: &str) -> BTreeSet<&'v str> {
    items(container, list).iter().map(|element| text(element, key)).collect()
}
