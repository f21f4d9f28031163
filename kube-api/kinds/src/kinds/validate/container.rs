//! Validates a pod's regular, init and ephemeral containers.

use std::collections::{BTreeMap, BTreeSet};

use kube_api_schema::field::FieldError;
use serde_json::{Value, json};

use super::mounts::{validate_volume_devices, validate_volume_mounts};
use super::requirements::{ResourceRequirementsLevel, validate_resource_requirements};
use super::{
    ErrorList, FieldPath, JsonLookupExt, PROTOCOLS, each, environment, has, items, names, number, pod_spec,
    probe, restart, security, text,
};

/// The pod-level information that container validation needs.
pub(super) struct ContainerValidationContext<'v> {
    /// The pod's volumes by name.
    pub(super) volumes: BTreeMap<&'v str, &'v Value>,
    /// The names of the pod's resource claims.
    pub(super) claims: BTreeSet<&'v str>,
    /// The pod's `terminationGracePeriodSeconds`, if set.
    pub(super) grace_period: Option<i64>,
    /// The pod's `hostUsers`: whether it uses the host's user namespace.
    pub(super) host_users: bool,
    /// Whether this is a pod rather than a pod template.
    pub(super) is_pod: bool,
    /// The pod's `restartPolicy`.
    pub(super) restart_policy: &'v str,
}

/// The fields of a pod spec that list containers.
pub(super) const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];

const FORBIDDEN_EPHEMERAL_FIELDS: [&str; 9] = [
    "ports",
    "resources",
    "resizePolicy",
    "restartPolicy",
    "restartPolicyRules",
    "lifecycle",
    "livenessProbe",
    "readinessProbe",
    "startupProbe",
];

/// Iterates over the init, regular and ephemeral containers of a pod spec, with their field paths.
pub(super) fn all_containers<'v, 'p>(
    spec: &'v Value,
    path: &'p FieldPath<'p>,
) -> impl Iterator<Item = (FieldPath<'p>, &'v Value)> {
    CONTAINER_LISTS.into_iter().flat_map(move |list| each(spec, path, list))
}

/// Validates the fields that all types of container share.
fn validate_container_common(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    pod: &ContainerValidationContext<'_>,
) {
    if errors.required(container, path, "name") {
        let name = text(container, "name");
        errors.check_format(path, "name", name, names::dns1123_label);
    }
    let image = text(container, "image");
    if image.is_empty() {
        errors.add(FieldError::required(path.child("image"), ""));
    } else if pod.is_pod && image.trim() != image {
        let detail = "must not have leading or trailing whitespace";
        errors.add(FieldError::invalid(path.child("image"), image, detail));
    }
    errors.one_of(container, path, "terminationMessagePolicy", &["File", "FallbackToLogsOnError"]);
    validate_ports(errors, container, path);
    environment::validate_env(errors, container, path);
    environment::validate_file_key_ref_volumes(errors, container, path, pod);
    validate_volume_mounts(errors, container, path, pod);
    validate_volume_devices(errors, container, path, pod);
    errors.one_of(container, path, "imagePullPolicy", &["Always", "IfNotPresent", "Never"]);
    if let Some(resources) = container.field("resources") {
        validate_resource_requirements(
            errors,
            resources,
            &path.child("resources"),
            &ResourceRequirementsLevel::Container(&pod.claims),
        );
    }
    errors.one_of_if_set(container, path, "restartPolicy", &["Always", "Never", "OnFailure"]);
    validate_resize_policy(errors, container, path, pod.restart_policy);
    security::validate_container_security_context(errors, container, path, pod.host_users);
}

fn validate_ports(errors: &mut ErrorList, container: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (path, port) in each(container, path, "ports") {
        let name = text(port, "name");
        if !name.is_empty() {
            let messages = names::port_name(name);
            if messages.is_empty() && !seen.insert(name) {
                errors.add(FieldError::duplicate(path.child("name"), name));
            }
            errors.add_invalid(&path.child("name"), name, messages);
        }
        match number(port, "containerPort").unwrap_or_default() {
            0 => errors.add(FieldError::required(path.child("containerPort"), "")),
            n => errors.check_port(&path, "containerPort", n),
        }
        if let Some(n) = number(port, "hostPort").filter(|n| *n != 0) {
            errors.check_port(&path, "hostPort", n);
        }
        errors.one_of(port, &path, "protocol", PROTOCOLS);
    }
}

fn validate_resize_policy(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    restart_policy: &str,
) {
    if container.field("resizePolicy").is_none() {
        return;
    }
    let list = path.child("resizePolicy");
    let mut seen = BTreeSet::new();
    for (path, policy) in each(container, path, "resizePolicy") {
        let resource = text(policy, "resourceName");
        let restart = text(policy, "restartPolicy");
        if !seen.insert(resource) {
            errors.add(FieldError::duplicate(path, resource));
        }

        validate_resize_value(errors, resource, &list, &["cpu", "memory"]);
        validate_resize_value(errors, restart, &list, &["NotRequired", "RestartContainer"]);
        if restart_policy == "Never" && restart != "NotRequired" {
            let detail = "must be 'NotRequired' when `restartPolicy` is 'Never'";
            errors.add(FieldError::invalid(list, restart, detail));
        }
    }
}

/// Requires one of the `supported` values in a resize policy. Errors have the path of the whole list.
fn validate_resize_value(errors: &mut ErrorList, value: &str, list: &FieldPath<'_>, supported: &[&str]) {
    if value.is_empty() {
        errors.add(FieldError::required(list, ""));
    } else {
        errors.check_supported(list, value, supported);
    }
}

/// Validates the regular, init and ephemeral containers of a pod spec, in that order.
pub(super) fn validate_containers(
    errors: &mut ErrorList,
    spec: &Value,
    path: &FieldPath<'_>,
    pod: &ContainerValidationContext<'_>,
) {
    // Names must be unique across all three lists.
    let mut seen = BTreeSet::new();

    errors.require_items(spec, path, "containers", "");
    for (path, container) in each(spec, path, "containers") {
        validate_container_common(errors, container, &path, pod);
        validate_unique_name(errors, container, &path, &mut seen);
        probe::validate_hooks_and_probes(errors, container, &path, pod.grace_period);
        restart::validate_restart_rules(errors, container, &path);
    }
    pod_spec::validate_host_ports(errors, items(spec, "containers"), &path.child("containers"));

    for (path, container) in each(spec, path, "initContainers") {
        validate_container_common(errors, container, &path, pod);
        validate_unique_name(errors, container, &path, &mut seen);
        validate_init_container(errors, container, &path, pod);
    }

    if has(spec, "ephemeralContainers") {
        // An ephemeral container cannot target another ephemeral container.
        let targets = seen.clone();
        for (path, container) in each(spec, path, "ephemeralContainers") {
            validate_container_common(errors, container, &path, pod);
            validate_unique_name(errors, container, &path, &mut seen);
            validate_ephemeral_container(errors, container, &path, &targets);
        }
    }
}

fn validate_unique_name<'v>(
    errors: &mut ErrorList,
    container: &'v Value,
    path: &FieldPath<'_>,
    seen: &mut BTreeSet<&'v str>,
) {
    let name = text(container, "name");
    if !name.is_empty() && !seen.insert(name) {
        errors.add(FieldError::duplicate(path.child("name"), name));
    }
}

/// Validates an init container. Only sidecars (`restartPolicy: Always`) may have probes and lifecycle hooks.
fn validate_init_container(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    pod: &ContainerValidationContext<'_>,
) {
    restart::validate_restart_rules(errors, container, path);
    // Init containers start one after the other, so their host ports are compared only within a container.
    pod_spec::validate_host_ports(errors, std::slice::from_ref(container), &path.without_subscript());
    if text(container, "restartPolicy") == "Always" {
        return probe::validate_hooks_and_probes(errors, container, path, pod.grace_period);
    }
    for key in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
        if container.field(key).is_some() {
            let detail = "may not be set for init containers without restartPolicy=Always";
            errors.add(FieldError::forbidden(path.child(key), detail));
        }
    }
}

/// Validates an ephemeral container, which may target one of `others` but may not have ports, resources,
/// probes or hooks.
fn validate_ephemeral_container(
    errors: &mut ErrorList,
    container: &Value,
    path: &FieldPath<'_>,
    others: &BTreeSet<&str>,
) {
    const DETAIL: &str = "cannot be set for an Ephemeral Container";
    let target = text(container, "targetContainerName");
    if !target.is_empty() && !others.contains(target) {
        errors.add(FieldError::not_found(path.child("targetContainerName"), target));
    }

    for key in FORBIDDEN_EPHEMERAL_FIELDS {
        // `resources` is not a pointer upstream, so Go clients send an empty object when it is unset.
        let is_empty_resources = key == "resources" && container[key] == json!({});
        if has(container, key) && !is_empty_resources {
            errors.add(FieldError::forbidden(path.child(key), DETAIL));
        }
    }

    for (path, mount) in each(container, path, "volumeMounts") {
        for key in ["subPath", "subPathExpr"] {
            if !text(mount, key).is_empty() {
                errors.add(FieldError::forbidden(path.child(key), DETAIL));
            }
        }
    }
}
