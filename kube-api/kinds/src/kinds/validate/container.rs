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
        for (value, supported) in
            [(resource, ["cpu", "memory"]), (restart, ["NotRequired", "RestartContainer"])]
        {
            if value.is_empty() {
                errors.add(FieldError::required(list, ""));
            } else if !supported.contains(&value) {
                errors.add(FieldError::not_supported(list, value, &supported));
            }
        }
        if restart_policy == "Never" && restart != "NotRequired" {
            let detail = "must be 'NotRequired' when `restartPolicy` is 'Never'";
            errors.add(FieldError::invalid(list, restart, detail));
        }
    }
}

pub(super) fn validate_containers(
    errors: &mut ErrorList,
    spec: &Value,
    path: &FieldPath<'_>,
    pod: &ContainerValidationContext<'_>,
) {
    if items(spec, "containers").is_empty() {
        errors.add(FieldError::required(path.child("containers"), ""));
    }
    let mut seen = BTreeSet::new();
    for key in ["containers", "initContainers", "ephemeralContainers"] {
        let before =
            if key == "ephemeralContainers" && has(spec, key) { seen.clone() } else { BTreeSet::new() };
        for (path, value) in each(spec, path, key) {
            validate_container_common(errors, value, &path, pod);
            let name = text(value, "name");
            if !name.is_empty() && !seen.insert(name) {
                errors.add(FieldError::duplicate(path.child("name"), name));
            }
            match key {
                "containers" => {
                    probe::validate_hooks_and_probes(errors, value, &path, pod.grace_period);
                    restart::validate_restart_rules(errors, value, &path);
                }
                "initContainers" => validate_init_container(errors, value, &path, pod),
                _ => validate_ephemeral_container(errors, value, &path, &before),
            }
        }
        if key == "containers" {
            pod_spec::validate_host_ports(errors, items(spec, key), &path.child(key));
        }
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
    let forbidden_fields = "ports resources resizePolicy restartPolicy restartPolicyRules lifecycle livenessProbe readinessProbe startupProbe";
    for key in forbidden_fields.split(' ').filter(|key| has(container, key)) {
        if key != "resources" || container[key] != json!({}) {
            errors.add(FieldError::forbidden(path.child(key), DETAIL));
        }
    }
    for (path, mount) in each(container, path, "volumeMounts") {
        for key in ["subPath", "subPathExpr"].into_iter().filter(|key| !text(mount, key).is_empty()) {
            errors.add(FieldError::forbidden(path.child(key), DETAIL));
        }
    }
}
