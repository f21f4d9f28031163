//! API warnings about deprecated fields, and about fields that do not have the effect they suggest.

mod files;
mod network;
mod placement;
mod pod;
#[cfg(test)]
mod tests;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::names;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::{list, text};
use crate::kinds::validate::is_new;

pub(super) use network::{
    ENDPOINTS_DEPRECATION, endpoint_slice, endpoints, ingress, network_policy, node, service,
};
pub(super) use pod::{pod, workload, workload_spec};

/// Whether the object is new, or its controller has not yet observed its current generation.
fn is_new_or_unobserved(object: &Value) -> bool {
    let number = |pointer: &str| object.at(pointer).and_then(Value::as_i64).unwrap_or_default();
    let observed = number("/status/observedGeneration");
    is_new(object) || (observed > 0 && number("/metadata/generation") > observed)
}

/// Warns if an object's name, which becomes part of pod names, is not a DNS label.
fn name_warning(object: &Value) -> Option<String> {
    let messages = names::dns1123_label(text(object, "/metadata/name"));
    let listed = messages.join(" ");
    (!messages.is_empty()).then(|| {
        format!(
            "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS \
             label is recommended: [{listed}]"
        )
    })
}

pub(super) fn job(object: &Value) -> Vec<String> {
    name_and_spec_warnings(object, job_spec)
}

pub(super) fn job_spec(object: &Value) -> Vec<String> {
    pod::template_warnings(&object["spec"]["template"], "spec.template")
}

pub(super) fn cron_job(object: &Value) -> Vec<String> {
    name_and_spec_warnings(object, cron_job_spec)
}

pub(super) fn cron_job_spec(object: &Value) -> Vec<String> {
    pod::template_warnings(
        &object["spec"]["jobTemplate"]["spec"]["template"],
        "spec.jobTemplate.spec.template",
    )
}

fn name_and_spec_warnings(object: &Value, spec_warnings: fn(&Value) -> Vec<String>) -> Vec<String> {
    if !is_new_or_unobserved(object) {
        return Vec::new();
    }
    name_warning(object).into_iter().chain(spec_warnings(object)).collect()
}

const STORAGE_CLASS: (&str, &str) = (
    "volume.beta.kubernetes.io/storage-class",
    "deprecated since v1.8; use \"storageClassName\" attribute instead",
);
const MOUNT_OPTIONS: (&str, &str) = (
    "volume.beta.kubernetes.io/mount-options",
    "deprecated since v1.31; use \"mountOptions\" attribute instead",
);

/// Warns about each of the given deprecated annotations that the object has.
fn deprecated_annotations(object: &Value, path: &str, deprecated: &[(&str, &str)]) -> Vec<String> {
    let given = object.at("/metadata/annotations").unwrap_or(&Value::Null);
    let deprecated = deprecated.iter().filter(|(key, _)| given.field(key).is_some());
    deprecated.map(|(key, message)| format!("{path}metadata.annotations[{key}]: {message}")).collect()
}

pub(super) fn claim(object: &Value) -> Vec<String> {
    let mut warnings = deprecated_annotations(object, "", &[STORAGE_CLASS]);
    warnings.extend(object.field("spec").into_iter().flat_map(|spec| claim_spec_warnings(spec, "spec")));
    warnings
}

/// Warns about fractional storage sizes in a PVC spec.
fn claim_spec_warnings(spec: &Value, path: &str) -> Vec<String> {
    let lists = ["requests", "limits"].into_iter();
    let fractions = lists.filter_map(|list| {
        let size = spec.at(&format!("/resources/{list}/storage"))?;
        fractional_bytes_warning(size, &format!("{path}.resources.{list}[storage]"))
    });
    fractions.collect()
}

/// Warns if a quantity is not a whole number of bytes.
fn fractional_bytes_warning(size: &Value, path: &str) -> Option<String> {
    let size: Quantity = size.as_str()?.parse().ok()?;
    size.is_fractional().then(|| {
        format!("{path}: fractional byte value {:?} is invalid, must be an integer", size.to_string())
    })
}

/// The volume sources of pods and PVs that no longer work, each with its deprecation message.
const REMOVED_VOLUME_SOURCES: [(&str, &str); 9] = [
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

/// Warns about the removed volume sources that one volume uses.
fn removed_volume_source_warnings(volume: &Value, path: impl std::fmt::Display) -> Vec<String> {
    let named = |source: &str| if source == "storageos" { "storageOS" } else { source }.to_owned();
    let gone = REMOVED_VOLUME_SOURCES.iter().filter(|(source, _)| volume.field(source).is_some());
    gone.map(|(source, since)| format!("{path}.{}: {since}", named(source))).collect()
}

pub(super) fn persistent_volume(object: &Value) -> Vec<String> {
    let mut warnings = deprecated_annotations(object, "", &[STORAGE_CLASS, MOUNT_OPTIONS]);
    if text(object, "/spec/persistentVolumeReclaimPolicy") == "Recycle" {
        warnings.push(
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended \
             approach is to use dynamic provisioning."
                .to_owned(),
        );
    }
    warnings.extend(
        object.field("spec").into_iter().flat_map(|spec| removed_volume_source_warnings(spec, "spec")),
    );
    // Upstream does not warn about `flocker` and `quobyte` in a PersistentVolume.
    warnings.retain(|warning| !warning.starts_with("spec.flocker") && !warning.starts_with("spec.quobyte"));
    warnings
}

pub(super) fn pod_template(object: &Value) -> Vec<String> {
    pod::template_warnings(&object["template"], "template")
}

/// Warns if a TLS Secret's certificate or key is not PEM-encoded.
pub(super) fn secret(secret: &Value) -> Vec<String> {
    let is_pem = |key: &str| {
        let bytes = STANDARD.decode(secret["data"][key].as_str().unwrap_or_default()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).contains("-----BEGIN ")
    };
    let parts = [("tls.crt", "certificate"), ("tls.key", "key")];
    let wrong = parts.iter().find(|(key, _)| secret["type"] == "kubernetes.io/tls" && !is_pem(key));
    wrong.map(|(_, what)| format!("tls: failed to find any PEM data in {what} input")).into_iter().collect()
}
