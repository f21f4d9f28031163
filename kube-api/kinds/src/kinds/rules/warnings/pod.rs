//! Pods and their templates.

use std::collections::{BTreeMap, BTreeSet};

use kube_api_schema::names;
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::placement::placement;
use super::{annotations, claim_spec, files, fraction, gone, is_news, list, name, network, text};
use crate::kinds::validate::annotations::{APP_ARMOR, SECCOMP, SECCOMP_OF_POD, app_armor_of};
use crate::kinds::validate::path::Path;
use crate::kinds::validate::{each, is_new};

/// People rarely change a pod, others do all the time: only new ones are looked at.
pub(in crate::kinds::rules) fn pod(object: &Value) -> Vec<String> {
    if !is_new(object) {
        return Vec::new();
    }
    let complaints = names::dns1123_label(text(object, "/metadata/name"));
    let mut found = Vec::new();
    if !complaints.is_empty() {
        let listed = complaints.join(" ");
        found.push(format!(
            "metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label \
             is recommended: [{listed}]"
        ));
    }
    found.extend(of_template(object, ""));
    found
}

/// Whatever keeps replicas of `spec.template`.
pub(in crate::kinds::rules) fn template(object: &Value) -> Vec<String> {
    if !is_news(object) {
        return Vec::new();
    }
    let named = !matches!(text(object, "/kind"), "DaemonSet" | "StatefulSet");
    let mut found: Vec<String> = name(object).filter(|_| named).into_iter().collect();
    found.extend(object.at("/spec/template").into_iter().flat_map(|t| of_template(t, "spec.template")));
    // Only stateful sets get this far with one.
    if object["spec"]["revisionHistoryLimit"].as_i64().is_some_and(i64::is_negative) {
        let advice = "a negative value retains all historical revisions; a value >= 0 is recommended";
        found.push(format!("spec.revisionHistoryLimit: {advice}"));
    }
    for (at, claim) in list(object, "/spec/volumeClaimTemplates").iter().enumerate() {
        let spec = claim.field("spec").into_iter();
        found.extend(spec.flat_map(|spec| claim_spec(spec, &format!("spec.volumeClaimTemplates[{at}]"))));
    }
    found
}

/// Annotations without effect.
const DEAD: [(&str, &str); 3] = [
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

/// A pod or a template; `path` is empty for a pod.
pub(super) fn of_template(pod: &Value, path: &str) -> Vec<String> {
    let prefix = if path.is_empty() { String::new() } else { format!("{path}.") };
    let spec = pod.field("spec").unwrap_or(&Value::Null);
    let at = format!("{prefix}spec");
    let mut found = placement(spec, &at);
    found.extend(annotations(pod, &prefix, &DEAD));
    for (place, volume) in list(spec, "/volumes").iter().enumerate() {
        found.extend(gone(volume, format_args!("{at}.volumes[{place}]")));
        files::overlaps(&mut found, volume);
        if let Some(claim) = volume.at("/ephemeral/volumeClaimTemplate/spec") {
            let path = format!("{at}.volumes[{place}].ephemeral.volumeClaimTemplate.spec");
            found.extend(claim_spec(claim, &path));
        }
    }
    hosts(&mut found, spec, &Path::new(&at));
    found.extend(pull_secrets(spec, &at));
    found.extend(profiles(pod, spec, &prefix));
    for (container, path) in containers(spec) {
        of_container(&mut found, container, &|| format!("{at}.{path}"));
    }
    ports(&mut found, spec, &at);
    if spec.field("terminationGracePeriodSeconds").and_then(Value::as_i64).is_some_and(|seconds| seconds < 0)
    {
        found.push(format!(
            "{at}.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"
        ));
    }
    found
}

/// The containers with their places, in the order in which they come to run.
fn containers(spec: &Value) -> impl Iterator<Item = (&Value, Place)> {
    ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(move |key| {
        let list = spec.field(key).and_then(Value::as_array).into_iter().flatten();
        list.enumerate().map(move |(at, container)| (container, Place(key, at)))
    })
}

/// Written down only when there is something to say.
#[derive(Clone, Copy)]
struct Place(&'static str, usize);

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}[{}]", self.0, self.1)
    }
}

fn hosts(found: &mut Vec<String>, spec: &Value, path: &Path<'_>) {
    let mut seen = BTreeSet::new();
    for (path, alias) in
        each(spec, path, "hostAliases").filter(|(_, alias)| !seen.insert(alias["ip"].as_str()))
    {
        found.push(format!("{path}.ip: duplicate ip {}", alias["ip"]));
    }
    network::addresses(found, spec, path, "dnsConfig.nameservers");
    network::addresses(found, spec, path, "hostAliases.ip");
}

fn pull_secrets(spec: &Value, path: &str) -> Vec<String> {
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

/// Annotations that named profiles.
fn profiles(pod: &Value, spec: &Value, prefix: &str) -> Vec<String> {
    const UNREAD: &str = "non-functional in v1.27+; use the \"seccompProfile\" field instead";
    const OLD: &str = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
    let Some(annotations) = pod.at("/metadata/annotations").and_then(Value::as_object) else {
        return Vec::new();
    };
    let field = |holder: &Value, field: &str| holder.at(&format!("/securityContext/{field}")).cloned();
    let of = |name: &str| containers(spec).map(|(c, _)| c).find(|c| text(c, "/name") == name);
    let mut found = Vec::new();
    for (key, value) in annotations {
        let wrong = if key == SECCOMP_OF_POD {
            field(spec, "seccompProfile").is_none().then_some(UNREAD)
        } else if let Some(container) = key.strip_prefix(SECCOMP).and_then(of) {
            field(container, "seccompProfile").is_none().then_some(UNREAD)
        } else if let Some(container) = key.strip_prefix(APP_ARMOR).and_then(of) {
            let (named, own) =
                (app_armor_of(value.as_str().unwrap_or_default()), field(container, "appArmorProfile"));
            let of_pod = named.is_some() && named == field(spec, "appArmorProfile");
            // The server has just given a pod the field that the annotation means.
            let given = if prefix.is_empty() { own.is_some() && own != named } else { own.is_some() };
            (!given && !of_pod).then_some(OLD)
        } else {
            None
        };
        found.extend(wrong.map(|message| format!("{prefix}metadata.annotations[{key}]: {message}")));
    }
    found
}

fn of_container(found: &mut Vec<String>, container: &Value, path: &dyn Fn() -> String) {
    for resource in ["memory", "ephemeral-storage"] {
        for key in ["limits", "requests"] {
            let amount =
                container.field("resources").and_then(|resources| resources.field(key)?.field(resource));
            let Some(amount) = amount.filter(|amount| amount.as_str().is_some_and(|text| !is_plain(text)))
            else {
                continue;
            };
            found.extend(fraction(amount, &format!("{}.resources.{key}[{resource}]", path())));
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
        let (value, before) = (text(variable, "/value"), format!("$({name})"));
        if variable.field("valueFrom").is_some() || value == before || !value.contains(&before) {
            found.push(format!(
                "{}.env[{at}]: hides previous definition of {name:?}, which may be dropped when using apply",
                path()
            ));
        }
    }
}

/// Whether an amount is a whole number for sure, as nearly all are.
fn is_plain(amount: &str) -> bool {
    !amount.contains(['m', 'u', 'n', '.', 'e'])
}

/// More warnings than anybody reads, and more ports than containers share.
const MOST: usize = 100;

/// Ports that several containers have, or one container has twice.
fn ports(found: &mut Vec<String>, spec: &Value, path: &str) {
    let ports: Vec<_> = containers(spec)
        .flat_map(|(container, place)| {
            list(container, "/ports").iter().enumerate().map(move |(at, port)| (port, place, at))
        })
        .collect();
    if ports.len() < 2 {
        return;
    }
    let at = |(_, place, at): &(&Value, Place, usize)| format!("{path}.{place}.ports[{at}]");
    let (mut alike, mut names) = (BTreeMap::new(), BTreeMap::new());
    for (index, here) in ports.iter().enumerate() {
        if found.len() >= MOST {
            return;
        }
        let port = here.0;
        let number = port.field("containerPort").and_then(Value::as_i64);
        let others: &mut Vec<usize> = alike.entry((number, text(port, "/protocol"))).or_default();
        for other in others.iter().filter_map(|other| ports.get(*other)) {
            let how = conflict(port, other.0).into_iter();
            found.extend(how.map(|how| format!("{}: {how} port definition with {}", at(here), at(other))));
        }
        if others.len() < MOST {
            others.push(index);
        }
        let name = text(port, "/name");
        if name.is_empty() {
            continue;
        }
        let first = *names.entry(name).or_insert(index);
        if let Some(first) = ports.get(first).filter(|_| first != index) {
            let (here, first) = (at(here), at(first));
            found.push(format!(
                "{here}: duplicate port name {name:?} with {first}, services and probes that select ports by name will \
                 use {first}"
            ));
        }
    }
}

/// How two ports with the same number and protocol are in each other's way.
fn conflict(port: &Value, other: &Value) -> Option<&'static str> {
    let [(address, on_host), (other_address, other_on_host)] = [port, other].map(|port| {
        let given = |key: &str| port.field(key).filter(|value| **value != 0 && **value != "");
        (given("hostIP"), given("hostPort"))
    });
    if address == other_address && on_host == other_on_host {
        Some("duplicate")
    } else if on_host.is_none() || other_on_host.is_none() {
        Some("overlapping")
    } else if on_host == other_on_host && address.is_none() != other_address.is_none() {
        Some("dangerously ambiguous")
    } else {
        None
    }
}
