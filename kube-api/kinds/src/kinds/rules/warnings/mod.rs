//! What clients are warned about: fields that go away or mean less than they seem to.
//!
//! Objects are written far more often than people write them: controllers and node agents report on them all the time. So
//! whoever only reports is spared the search, see [`is_news`].

mod files;
mod network;
mod placement;
mod pod;
#[cfg(test)]
mod tests;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::names;
use kube_api_schema::pointer::Reach;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::{list, text};
use crate::kinds::validate::is_new;

pub(super) use network::{ENDPOINTS, endpoint_slice, endpoints, ingress, network_policy, node, service};
pub(super) use pod::{pod, template};

/// Whether the object is new, or nobody has acted on its specification yet.
fn is_news(object: &Value) -> bool {
    let number = |pointer: &str| object.at(pointer).and_then(Value::as_i64).unwrap_or_default();
    let seen = number("/status/observedGeneration");
    is_new(object) || (seen > 0 && number("/metadata/generation") > seen)
}

/// Names that pods get a part of.
fn name(object: &Value) -> Option<String> {
    let complaints = names::dns1123_label(text(object, "/metadata/name"));
    let listed = complaints.join(" ");
    (!complaints.is_empty()).then(|| {
        format!(
            "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS \
             label is recommended: [{listed}]"
        )
    })
}

pub(super) fn job(object: &Value) -> Vec<String> {
    if is_news(object) { named(object, "spec.template") } else { Vec::new() }
}

pub(super) fn cron_job(object: &Value) -> Vec<String> {
    if is_news(object) { named(object, "spec.jobTemplate.spec.template") } else { Vec::new() }
}

/// About the name and the template at this path.
fn named(object: &Value, path: &str) -> Vec<String> {
    let template = object.at(&format!("/{}", path.replace('.', "/"))).unwrap_or(&Value::Null);
    name(object).into_iter().chain(pod::of_template(template, path)).collect()
}

const STORAGE_CLASS: (&str, &str) = (
    "volume.beta.kubernetes.io/storage-class",
    "deprecated since v1.8; use \"storageClassName\" attribute instead",
);
const MOUNT_OPTIONS: (&str, &str) = (
    "volume.beta.kubernetes.io/mount-options",
    "deprecated since v1.31; use \"mountOptions\" attribute instead",
);

/// Annotations that something else took the place of.
fn annotations(object: &Value, path: &str, known: &[(&str, &str)]) -> Vec<String> {
    let given = object.at("/metadata/annotations").unwrap_or(&Value::Null);
    let known = known.iter().filter(|(key, _)| given.field(key).is_some());
    known.map(|(key, message)| format!("{path}metadata.annotations[{key}]: {message}")).collect()
}

pub(super) fn claim(object: &Value) -> Vec<String> {
    let mut found = annotations(object, "", &[STORAGE_CLASS]);
    found.extend(object.field("spec").into_iter().flat_map(|spec| claim_spec(spec, "spec")));
    found
}

/// Sizes of volumes are whole bytes.
fn claim_spec(spec: &Value, path: &str) -> Vec<String> {
    let lists = ["requests", "limits"].into_iter();
    let fractions = lists.filter_map(|list| {
        let size = spec.at(&format!("/resources/{list}/storage"))?;
        fraction(size, &format!("{path}.resources.{list}[storage]"))
    });
    fractions.collect()
}

/// A size that is no whole number of bytes.
fn fraction(size: &Value, path: &str) -> Option<String> {
    let size: Quantity = size.as_str()?.parse().ok()?;
    size.is_fractional().then(|| {
        format!("{path}: fractional byte value {:?} is invalid, must be an integer", size.to_string())
    })
}

/// Sources of volumes that nothing mounts any more: in a persistent volume, in a pod, and since when.
const GONE: [(&str, &str); 9] = [
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// The sources of one volume that are gone.
fn gone(volume: &Value, path: impl std::fmt::Display) -> Vec<String> {
    let named = |source: &str| if source == "storageos" { "storageOS" } else { source }.to_owned();
    let gone = GONE.iter().filter(|(source, _)| volume.field(source).is_some());
    gone.map(|(source, since)| format!("{path}.{}: {since}", named(source))).collect()
}

pub(super) fn persistent_volume(object: &Value) -> Vec<String> {
    let mut found = annotations(object, "", &[STORAGE_CLASS, MOUNT_OPTIONS]);
    if text(object, "/spec/persistentVolumeReclaimPolicy") == "Recycle" {
        found.push(
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended \
             approach is to use dynamic provisioning."
                .to_owned(),
        );
    }
    found.extend(object.field("spec").into_iter().flat_map(|spec| gone(spec, "spec")));
    // Upstream says nothing about these two here.
    found.retain(|warning| !warning.starts_with("spec.flocker") && !warning.starts_with("spec.quobyte"));
    found
}

pub(super) fn lone_template(object: &Value) -> Vec<String> {
    pod::of_template(&object["template"], "template")
}

/// A certificate or a key that is not even written as one.
pub(super) fn secret(secret: &Value) -> Vec<String> {
    let is_pem = |key: &str| {
        let bytes = STANDARD.decode(secret["data"][key].as_str().unwrap_or_default()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains("-----BEGIN ")
    };
    let parts = [("tls.crt", "certificate"), ("tls.key", "key")];
    let wrong = parts.iter().find(|(key, _)| secret["type"] == "kubernetes.io/tls" && !is_pem(key));
    wrong.map(|(_, what)| format!("tls: failed to find any PEM data in {what} input")).into_iter().collect()
}
