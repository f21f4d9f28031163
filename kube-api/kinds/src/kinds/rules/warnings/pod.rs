//! Warnings for pods and pod templates.

use std::collections::{BTreeMap, BTreeSet};

use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use serde_json::Value;

use super::placement::scheduling_warnings;
use super::{
    claim_spec_warnings, deprecated_annotations, files, fractional_bytes_warning, is_new_or_unobserved, list,
    name_warning, network, removed_volume_source_warnings, text,
};
use crate::kinds::validate::annotations::{
    APP_ARMOR_ANNOTATION_PREFIX, POD_SECCOMP_ANNOTATION, SECCOMP_ANNOTATION_PREFIX,
    app_armor_profile_from_annotation,
};
use crate::kinds::validate::path::FieldPath;
use crate::kinds::validate::{each, is_new};

/// Returns the warnings for a pod, on create only: most pod updates come from controllers rather than users.
pub(in crate::kinds::rules) fn pod(object: &Value) -> Vec<String> {
    if !is_new(object) {
        return Vec::new();
    }
    let messages = names::dns1123_label(text(object, "/metadata/name"));
    let mut warnings = Vec::new();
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
    let named = !matches!(text(object, "/kind"), "DaemonSet" | "StatefulSet");
    name_warning(object).filter(|_| named).into_iter().chain(workload_spec(object)).collect()
}

pub(in crate::kinds::rules) fn workload_spec(object: &Value) -> Vec<String> {
    let mut warnings = template_warnings(&object["spec"]["template"], "spec.template");
    // Only a StatefulSet passes validation with a negative `revisionHistoryLimit`.
    if object["spec"]["revisionHistoryLimit"].as_i64().is_some_and(i64::is_negative) {
        let advice = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.push(format!("spec.revisionHistoryLimit: {advice}"));
    }
    for (at, claim) in list(object, "/spec/volumeClaimTemplates").iter().enumerate() {
        let spec = claim.field("spec").into_iter();
        warnings.extend(
            spec.flat_map(|spec| claim_spec_warnings(spec, &format!("spec.volumeClaimTemplates[{at}]"))),
        );
    }
    warnings
}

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

/// Returns the warnings for a pod or pod template; `path` is empty for a pod.
pub(super) fn template_warnings(pod: &Value, path: &str) -> Vec<String> {
    let prefix = if path.is_empty() { String::new() } else { format!("{path}.") };
    let spec = pod.field("spec").unwrap_or(&Value::Null);
    let at = format!("{prefix}spec");
    let mut warnings = scheduling_warnings(spec, &at);
    warnings.extend(deprecated_annotations(pod, &prefix, &NON_FUNCTIONAL_ANNOTATIONS));
    for (index, volume) in list(spec, "/volumes").iter().enumerate() {
        warnings.extend(removed_volume_source_warnings(volume, format_args!("{at}.volumes[{index}]")));
        files::warn_overlapping_paths(&mut warnings, volume);
        if let Some(claim) = volume.at("/ephemeral/volumeClaimTemplate/spec") {
            let path = format!("{at}.volumes[{index}].ephemeral.volumeClaimTemplate.spec");
            warnings.extend(claim_spec_warnings(claim, &path));
        }
    }
    warn_host_aliases_and_dns(&mut warnings, spec, &FieldPath::new(&at));
    warnings.extend(pull_secret_warnings(spec, &at));
    warnings.extend(security_profile_warnings(pod, spec, &prefix));
    for (container, path) in containers(spec) {
        warn_container(&mut warnings, container, &|| format!("{at}.{path}"));
    }
    warn_duplicate_ports(&mut warnings, spec, &at);
    if spec.field("terminationGracePeriodSeconds").and_then(Value::as_i64).is_some_and(|seconds| seconds < 0)
    {
        warnings.push(format!(
            "{at}.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"
        ));
    }
    warnings
}

/// Iterates over a pod's containers with their field paths, in start order.
fn containers(spec: &Value) -> impl Iterator<Item = (&Value, ContainerFieldPath)> {
    ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(move |key| {
        let list = spec.field(key).and_then(Value::as_array).into_iter().flatten();
        list.enumerate().map(move |(at, container)| (container, ContainerFieldPath(key, at)))
    })
}

/// A container's list name and index, formatted as a field path only if there is a warning.
#[derive(Clone, Copy)]
struct ContainerFieldPath(&'static str, usize);

impl std::fmt::Display for ContainerFieldPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}[{}]", self.0, self.1)
    }
}

fn warn_host_aliases_and_dns(warnings: &mut Vec<String>, spec: &Value, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (path, alias) in
        each(spec, path, "hostAliases").filter(|(_, alias)| !seen.insert(alias["ip"].as_str()))
    {
        warnings.push(format!("{path}.ip: duplicate ip {}", alias["ip"]));
    }
    network::warn_addresses(warnings, spec, path, "dnsConfig.nameservers");
    network::warn_addresses(warnings, spec, path, "hostAliases.ip");
}

fn pull_secret_warnings(spec: &Value, path: &str) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let secrets = list(spec, "/imagePullSecrets").iter().enumerate();
    let wrong = secrets.filter_map(|(at, secret)| {
        let name = text(secret, "/name");
        let what = match (name.is_empty(), seen.insert(name)) {
            (true, _) => "invalid empty",
            (false, false) => "duplicate",
            (false, true) => return None,
        };
        Some(format!("{path}.imagePullSecrets[{at}].name: {what} name {name:?}"))
    });
    wrong.collect()
}

/// Warns about the deprecated seccomp and AppArmor annotations.
fn security_profile_warnings(pod: &Value, spec: &Value, prefix: &str) -> Vec<String> {
    const SECCOMP_WARNING: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
    const APP_ARMOR_WARNING: &str = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
    let Some(annotations) = pod.at("/metadata/annotations").and_then(Value::as_object) else {
        return Vec::new();
    };
    let field = |holder: &Value, field: &str| holder.at(&format!("/securityContext/{field}")).cloned();
    let of = |name: &str| containers(spec).map(|(c, _)| c).find(|c| text(c, "/name") == name);
    let mut warnings = Vec::new();
    for (key, value) in annotations {
        let wrong = if key == POD_SECCOMP_ANNOTATION {
            field(spec, "seccompProfile").is_none().then_some(SECCOMP_WARNING)
        } else if let Some(container) = key.strip_prefix(SECCOMP_ANNOTATION_PREFIX).and_then(of) {
            field(container, "seccompProfile").is_none().then_some(SECCOMP_WARNING)
        } else if let Some(container) = key.strip_prefix(APP_ARMOR_ANNOTATION_PREFIX).and_then(of) {
            let named = app_armor_profile_from_annotation(value.as_str().unwrap_or_default());
            let own = field(container, "appArmorProfile");
            let of_pod = named.is_some() && named == field(spec, "appArmorProfile");
            // On a pod, the server has just copied the AppArmor annotation into `appArmorProfile`, so an
            // equal profile does not count as set by the user.
            let given = if prefix.is_empty() { own.is_some() && own != named } else { own.is_some() };
            (!given && !of_pod).then_some(APP_ARMOR_WARNING)
        } else {
            None
        };
        warnings.extend(wrong.map(|message| format!("{prefix}metadata.annotations[{key}]: {message}")));
    }
    warnings
}

fn warn_container(warnings: &mut Vec<String>, container: &Value, path: &dyn Fn() -> String) {
    for resource in ["memory", "ephemeral-storage"] {
        for key in ["limits", "requests"] {
            let amount =
                container.field("resources").and_then(|resources| resources.field(key)?.field(resource));
            let Some(amount) =
                amount.filter(|amount| amount.as_str().is_some_and(|text| !is_integer_quantity(text)))
            else {
                continue;
            };
            warnings
                .extend(fractional_bytes_warning(amount, &format!("{}.resources.{key}[{resource}]", path())));
        }
    }
    let variables = list(container, "/env");
    if variables.len() < 2 {
        return;
    }
    let mut seen = BTreeSet::new();
    for (at, variable) in variables.iter().enumerate() {
        let name = text(variable, "/name");
        if seen.insert(name) {
            continue;
        }
        let value = text(variable, "/value");
        let before = format!("$({name})");
        if variable.field("valueFrom").is_some() || value == before || !value.contains(&before) {
            warnings.push(format!(
                "{}.env[{at}]: hides previous definition of {name:?}, which may be dropped when using apply",
                path()
            ));
        }
    }
}

/// Whether a quantity is certainly an integer. A fast path that covers nearly all quantities.
fn is_integer_quantity(amount: &str) -> bool {
    !amount.contains(['m', 'u', 'n', '.', 'e'])
}

/// The maximum number of duplicate port warnings, and of equal ports compared with each other.
const MAX_PORT_WARNINGS: usize = 100;

/// Warns about ports or port names that are duplicated within or across containers.
fn warn_duplicate_ports(warnings: &mut Vec<String>, spec: &Value, path: &str) {
    let ports: Vec<_> = containers(spec)
        .flat_map(|(container, container_path)| {
            list(container, "/ports").iter().enumerate().map(move |(at, port)| (port, container_path, at))
        })
        .collect();
    if ports.len() < 2 {
        return;
    }
    let at = |(_, container_path, at): &(&Value, ContainerFieldPath, usize)| {
        format!("{path}.{container_path}.ports[{at}]")
    };
    let mut by_number_and_protocol = BTreeMap::new();
    let mut names = BTreeMap::new();
    for (index, here) in ports.iter().enumerate() {
        if warnings.len() >= MAX_PORT_WARNINGS {
            return;
        }
        let port = here.0;
        let number = port.field("containerPort").and_then(Value::as_i64);
        let others: &mut Vec<usize> =
            by_number_and_protocol.entry((number, text(port, "/protocol"))).or_default();
        for other in others.iter().filter_map(|other| ports.get(*other)) {
            let how = port_conflict(port, other.0).into_iter();
            warnings.extend(how.map(|how| format!("{}: {how} port definition with {}", at(here), at(other))));
        }
        if others.len() < MAX_PORT_WARNINGS {
            others.push(index);
        }
        let name = text(port, "/name");
        if name.is_empty() {
            continue;
        }
        let first = *names.entry(name).or_insert(index);
        if let Some(first) = ports.get(first).filter(|_| first != index) {
            let here = at(here);
            let first = at(first);
            warnings.push(format!(
                "{here}: duplicate port name {name:?} with {first}, services and probes that select ports by name will \
                 use {first}"
            ));
        }
    }
}

/// Describes how two ports with the same number and protocol conflict, if they do.
fn port_conflict(port: &Value, other: &Value) -> Option<&'static str> {
    let [(address, host_port), (other_address, other_host_port)] = [port, other].map(|port| {
        let given = |key: &str| port.field(key).filter(|value| **value != 0 && **value != "");
        (given("hostIP"), given("hostPort"))
    });
    if address == other_address && host_port == other_host_port {
        Some("duplicate")
    } else if host_port.is_none() || other_host_port.is_none() {
        Some("overlapping")
    } else if host_port == other_host_port && address.is_none() != other_address.is_none() {
        Some("dangerously ambiguous")
    } else {
        None
    }
}
