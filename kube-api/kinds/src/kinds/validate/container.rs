//! Containers of every list of a pod.

use std::collections::{BTreeMap, BTreeSet};

use kube_api_schema::field::FieldError;
use serde_json::{Value, json};

use super::mounts::{devices, mounts};
use super::requirements::{Owner, requirements};
use super::{
    Errors, PROTOCOLS, Path, Reach, each, environment, has, items, names, number, pod_spec, probe, restart,
    security, text,
};

/// What containers are checked against: the rest of their pod.
pub(super) struct Pod<'v> {
    /// The volumes by name.
    pub(super) volumes: BTreeMap<&'v str, &'v Value>,
    /// The names of the pod's resource claims.
    pub(super) claims: BTreeSet<&'v str>,
    /// Seconds that the pod has to end, if they are known.
    pub(super) grace: Option<i64>,
    /// Whether its users are the node's.
    pub(super) host_users: bool,
    /// Whether it is a pod, and not the template of some.
    pub(super) is_pod: bool,
    /// Its `restartPolicy`.
    pub(super) restart_policy: &'v str,
}

/// What every container must look like.
fn container(errors: &mut Errors, container: &Value, path: &Path<'_>, pod: &Pod<'_>) {
    if errors.required(container, path, "name") {
        let name = text(container, "name");
        errors.format(path, "name", name, names::dns1123_label);
    }
    let image = text(container, "image");
    if image.is_empty() {
        errors.add(FieldError::required(path.to("image"), ""));
    } else if pod.is_pod && image.trim() != image {
        let detail = "must not have leading or trailing whitespace";
        errors.add(FieldError::invalid(path.to("image"), image, detail));
    }
    errors.one_of(container, path, "terminationMessagePolicy", &["File", "FallbackToLogsOnError"]);
    ports(errors, container, path);
    environment::variables(errors, container, path);
    environment::files(errors, container, path, pod);
    mounts(errors, container, path, pod);
    devices(errors, container, path, pod);
    errors.one_of(container, path, "imagePullPolicy", &["Always", "IfNotPresent", "Never"]);
    if let Some(resources) = container.field("resources") {
        requirements(errors, resources, &path.to("resources"), &Owner::Container(&pod.claims));
    }
    errors.one_of_if_given(container, path, "restartPolicy", &["Always", "Never", "OnFailure"]);
    resize_policy(errors, container, path, pod.restart_policy);
    security::container(errors, container, path, pod.host_users);
}

fn ports(errors: &mut Errors, container: &Value, path: &Path<'_>) {
    let mut seen = BTreeSet::new();
    for (path, port) in each(container, path, "ports") {
        let name = text(port, "name");
        if !name.is_empty() {
            let complaints = names::port_name(name);
            if complaints.is_empty() && !seen.insert(name) {
                errors.add(FieldError::duplicate(path.to("name"), name));
            }
            errors.complaints(&path.to("name"), name, complaints);
        }
        match number(port, "containerPort").unwrap_or_default() {
            0 => errors.add(FieldError::required(path.to("containerPort"), "")),
            n => errors.port(&path, "containerPort", n),
        }
        if let Some(n) = number(port, "hostPort").filter(|n| *n != 0) {
            errors.port(&path, "hostPort", n);
        }
        errors.one_of(port, &path, "protocol", PROTOCOLS);
    }
}

fn resize_policy(errors: &mut Errors, container: &Value, path: &Path<'_>, restart_policy: &str) {
    if container.field("resizePolicy").is_none() {
        return;
    }
    let list = path.to("resizePolicy");
    let mut seen = BTreeSet::new();
    for (path, policy) in each(container, path, "resizePolicy") {
        let (resource, restart) = (text(policy, "resourceName"), text(policy, "restartPolicy"));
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

pub(super) fn containers(errors: &mut Errors, spec: &Value, path: &Path<'_>, pod: &Pod<'_>) {
    if items(spec, "containers").is_empty() {
        errors.add(FieldError::required(path.to("containers"), ""));
    }
    let mut seen = BTreeSet::new();
    for key in ["containers", "initContainers", "ephemeralContainers"] {
        let before =
            if key == "ephemeralContainers" && has(spec, key) { seen.clone() } else { BTreeSet::new() };
        for (path, value) in each(spec, path, key) {
            container(errors, value, &path, pod);
            let name = text(value, "name");
            if !name.is_empty() && !seen.insert(name) {
                errors.add(FieldError::duplicate(path.to("name"), name));
            }
            match key {
                "containers" => {
                    probe::hooks_and_probes(errors, value, &path, pod.grace);
                    restart::rules(errors, value, &path);
                }
                "initContainers" => init_container(errors, value, &path, pod),
                _ => ephemeral_container(errors, value, &path, &before),
            }
        }
        if key == "containers" {
            pod_spec::host_ports(errors, items(spec, key), &path.to(key));
        }
    }
}

/// Only sidecars (`restartPolicy: Always`) among the init containers may have probes and hooks.
fn init_container(errors: &mut Errors, container: &Value, path: &Path<'_>, pod: &Pod<'_>) {
    restart::rules_of_init(errors, container, path);
    if text(container, "restartPolicy") == "Always" {
        return probe::hooks_and_probes(errors, container, path, pod.grace);
    }
    for key in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
        if container.field(key).is_some() {
            let detail = "may not be set for init containers without restartPolicy=Always";
            errors.add(FieldError::forbidden(path.to(key), detail));
        }
    }
}

/// What is put into a running pod to look around, into one of `others` maybe, gets nothing of its own.
fn ephemeral_container(errors: &mut Errors, container: &Value, path: &Path<'_>, others: &BTreeSet<&str>) {
    const DETAIL: &str = "cannot be set for an Ephemeral Container";
    let target = text(container, "targetContainerName");
    if !target.is_empty() && !others.contains(target) {
        errors.add(FieldError::not_found(path.to("targetContainerName"), target));
    }
    let own = "ports resources resizePolicy restartPolicy restartPolicyRules lifecycle livenessProbe readinessProbe startupProbe";
    for key in own.split(' ').filter(|key| has(container, key)) {
        if key != "resources" || container[key] != json!({}) {
            errors.add(FieldError::forbidden(path.to(key), DETAIL));
        }
    }
    for (path, mount) in each(container, path, "volumeMounts") {
        for key in ["subPath", "subPathExpr"].into_iter().filter(|key| !text(mount, key).is_empty()) {
            errors.add(FieldError::forbidden(path.to(key), DETAIL));
        }
    }
}
