//! Warnings for pods and pod templates.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use serde_json::Value;

use super::placement::scheduling_warnings;
use super::{
    files, is_new_or_unobserved, list, network, ports, text, warn_claim_spec, warn_deprecated_annotations,
    warn_fractional_bytes, warn_name, warn_removed_volume_sources,
};
use crate::kinds::rules::pod::CONTAINER_LISTS;
use crate::kinds::validate::annotations::{
    APP_ARMOR_ANNOTATION_PREFIX, POD_SECCOMP_ANNOTATION, SECCOMP_ANNOTATION_PREFIX,
    app_armor_profile_from_annotation,
};
use crate::kinds::validate::path::FieldPath;
use crate::kinds::validate::{each, is_new};

/// The pod annotations that no longer have any effect, each with its warning.
const NON_FUNCTIONAL_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    ("security.alpha.kubernetes.io/sysctls", "non-functional in v1.11+; use the \"sysctls\" field instead"),
    (
        "security.alpha.kubernetes.io/unsafe-sysctls",
        "non-functional in v1.11+; use the \"sysctls\" field instead",
    ),
];

/// Returns the warnings for a pod, on create only: most pod updates come from controllers rather than users.
pub(in crate::kinds::rules) fn pod(object: &Value) -> Vec<String> {
    if !is_new(object) {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    let messages = names::dns1123_label(text(object, "/metadata/name"));
    if !messages.is_empty() {
        let listed = messages.join(" ");
        warnings.push(format!(
            "metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label \
             is recommended: [{listed}]"
        ));
    }

    warnings.extend(template_warnings(object, ""));
    warnings
}

/// Returns the warnings for a workload that runs replicas of `spec.template`.
pub(in crate::kinds::rules) fn workload(object: &Value) -> Vec<String> {
    if !is_new_or_unobserved(object) {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    if !matches!(text(object, "/kind"), "DaemonSet" | "StatefulSet") {
        warn_name(&mut warnings, object);
    }
    warnings.extend(workload_spec(object));
    warnings
}

pub(in crate::kinds::rules) fn workload_spec(object: &Value) -> Vec<String> {
    let mut warnings = template_warnings(&object["spec"]["template"], "spec.template");

    // Only a StatefulSet passes validation with a negative `revisionHistoryLimit`.
    if object["spec"]["revisionHistoryLimit"].as_i64().is_some_and(i64::is_negative) {
        let advice = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.push(format!("spec.revisionHistoryLimit: {advice}"));
    }

    for (index, claim) in list(object, "/spec/volumeClaimTemplates").iter().enumerate() {
        warn_claim_spec(&mut warnings, &claim["spec"], &format!("spec.volumeClaimTemplates[{index}]"));
    }
    warnings
}

/// Returns the warnings for a pod or pod template; `path` is empty for a pod.
pub(super) fn template_warnings(pod: &Value, path: &str) -> Vec<String> {
    let prefix = if path.is_empty() { String::new() } else { format!("{path}.") };
    let spec = pod.field("spec").unwrap_or(&Value::Null);
    let spec_path = format!("{prefix}spec");

    let mut warnings = scheduling_warnings(spec, &spec_path);
    warn_deprecated_annotations(&mut warnings, pod, &prefix, &NON_FUNCTIONAL_ANNOTATIONS);
    warn_volumes(&mut warnings, spec, &spec_path);
    warn_host_aliases_and_dns(&mut warnings, spec, &FieldPath::new(&spec_path));
    warn_pull_secrets(&mut warnings, spec, &spec_path);
    warn_security_annotations(&mut warnings, pod, spec, &prefix);

    for (container, path) in containers(spec, &spec_path) {
        warn_fractional_resources(&mut warnings, container, path);
        warn_hidden_variables(&mut warnings, container, path);
    }
    ports::warn_duplicates(&mut warnings, spec, &spec_path);

    if spec.field("terminationGracePeriodSeconds").and_then(Value::as_i64).is_some_and(i64::is_negative) {
        warnings.push(format!(
            "{spec_path}.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be \
             treated as 1"
        ));
    }
    warnings
}

/// Iterates over a pod's containers with their field paths, in start order.
pub(super) fn containers<'v>(
    spec: &'v Value,
    spec_path: &'v str,
) -> impl Iterator<Item = (&'v Value, ContainerPath<'v>)> {
    CONTAINER_LISTS.into_iter().flat_map(move |list| {
        let containers = spec.field(list).and_then(Value::as_array).into_iter().flatten();
        containers
            .enumerate()
            .map(move |(index, container)| (container, ContainerPath { spec_path, list, index }))
    })
}

/// A container's field path, which is formatted only if there is a warning.
#[derive(Clone, Copy)]
pub(super) struct ContainerPath<'p> {
    spec_path: &'p str,
    list: &'static str,
    index: usize,
}

impl Display for ContainerPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}[{}]", self.spec_path, self.list, self.index)
    }
}

fn warn_volumes(warnings: &mut Vec<String>, spec: &Value, path: &str) {
    for (index, volume) in list(spec, "/volumes").iter().enumerate() {
        warn_removed_volume_sources(warnings, volume, format_args!("{path}.volumes[{index}]"), &[]);
        files::warn_overlapping_paths(warnings, volume);

        if let Some(claim) = volume.at("/ephemeral/volumeClaimTemplate/spec") {
            let path = format!("{path}.volumes[{index}].ephemeral.volumeClaimTemplate.spec");
            warn_claim_spec(warnings, claim, &path);
        }
    }
}

fn warn_host_aliases_and_dns(warnings: &mut Vec<String>, spec: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (path, alias) in each(spec, path, "hostAliases") {
        let is_first = seen.insert(alias["ip"].as_str());
        if !is_first {
            warnings.push(format!("{path}.ip: duplicate ip {}", alias["ip"]));
        }
    }

    network::warn_addresses(warnings, spec, path, "dnsConfig.nameservers");
    network::warn_addresses(warnings, spec, path, "hostAliases.ip");
}

fn warn_pull_secrets(warnings: &mut Vec<String>, spec: &Value, path: &str) {
    let mut seen = BTreeSet::new();
    for (index, secret) in list(spec, "/imagePullSecrets").iter().enumerate() {
        let name = text(secret, "/name");
        let is_first = seen.insert(name);
        if name.is_empty() {
            warnings.push(format!("{path}.imagePullSecrets[{index}].name: invalid empty name {name:?}"));
        } else if !is_first {
            warnings.push(format!("{path}.imagePullSecrets[{index}].name: duplicate name {name:?}"));
        }
    }
}

/// Warns about the deprecated seccomp and AppArmor annotations, unless the field that replaces them is set too.
fn warn_security_annotations(warnings: &mut Vec<String>, pod: &Value, spec: &Value, prefix: &str) {
    const SECCOMP_WARNING: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
    const APP_ARMOR_WARNING: &str = "deprecated since v1.30; use the \"appArmorProfile\" field instead";

    let Some(Value::Object(annotations)) = pod.at("/metadata/annotations") else { return };
    let is_template = !prefix.is_empty();

    for (key, value) in annotations {
        let seccomp_target = if key == POD_SECCOMP_ANNOTATION {
            Some(spec)
        } else {
            annotated_container(spec, key, SECCOMP_ANNOTATION_PREFIX)
        };

        let message = if seccomp_target.is_some_and(|target| !has_seccomp_profile(target)) {
            SECCOMP_WARNING
        } else if let Some(container) = annotated_container(spec, key, APP_ARMOR_ANNOTATION_PREFIX)
            && !has_app_armor_profile(spec, container, value, is_template)
        {
            APP_ARMOR_WARNING
        } else {
            continue;
        };
        warnings.push(format!("{prefix}metadata.annotations[{key}]: {message}"));
    }
}

/// Returns the container whose name follows `key_prefix` in an annotation's key.
fn annotated_container<'v>(spec: &'v Value, key: &str, key_prefix: &str) -> Option<&'v Value> {
    let name = key.strip_prefix(key_prefix)?;
    containers(spec, "").map(|(container, _)| container).find(|container| text(container, "/name") == name)
}

fn has_seccomp_profile(spec_or_container: &Value) -> bool {
    spec_or_container.at("/securityContext/seccompProfile").is_some()
}

/// Whether the user has set an `appArmorProfile` that takes the place of a container's annotation.
fn has_app_armor_profile(spec: &Value, container: &Value, annotation: &Value, is_template: bool) -> bool {
    const PROFILE: &str = "/securityContext/appArmorProfile";

    let annotated = app_armor_profile_from_annotation(annotation.as_str().unwrap_or_default());
    if annotated.is_some() && annotated.as_ref() == spec.at(PROFILE) {
        return true;
    }

    // On a pod, the server has just copied the AppArmor annotation into `appArmorProfile`, so an
    // equal profile does not count as set by the user.
    let Some(own) = container.at(PROFILE) else { return false };
    is_template || Some(own) != annotated.as_ref()
}

fn warn_fractional_resources(warnings: &mut Vec<String>, container: &Value, path: ContainerPath<'_>) {
    let Some(resources) = container.field("resources") else { return };
    for resource in ["memory", "ephemeral-storage"] {
        for key in ["limits", "requests"] {
            if let Some(amounts) = resources.field(key)
                && let Some(Value::String(amount)) = amounts.field(resource)
                && !is_integer_quantity(amount)
            {
                warn_fractional_bytes(warnings, amount, format_args!("{path}.resources.{key}[{resource}]"));
            }
        }
    }
}

/// Whether a quantity is certainly an integer. A fast path that covers nearly all quantities.
fn is_integer_quantity(amount: &str) -> bool {
    !amount.contains(['m', 'u', 'n', '.', 'e'])
}

/// Warns about environment variables that are defined twice.
fn warn_hidden_variables(warnings: &mut Vec<String>, container: &Value, path: ContainerPath<'_>) {
    let variables = list(container, "/env");
    if variables.len() < 2 {
        return;
    }

    let mut seen = BTreeSet::new();
    for (index, variable) in variables.iter().enumerate() {
        let name = text(variable, "/name");
        if seen.insert(name) {
            continue;
        }

        // A value such as `$(PATH):/bin` builds on the previous definition rather than hiding it.
        let value = text(variable, "/value");
        let reference = format!("$({name})");
        let extends_previous = value.contains(&reference) && value != reference;
        if variable.field("valueFrom").is_some() || !extends_previous {
            warnings.push(format!(
                "{path}.env[{index}]: hides previous definition of {name:?}, which may be dropped when using apply"
            ));
        }
    }
}
