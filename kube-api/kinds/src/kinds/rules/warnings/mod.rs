//! API warnings about deprecated fields, and about fields that do not have the effect they suggest.

mod files;
mod network;
mod placement;
mod pod;
mod ports;
#[cfg(test)]
mod tests;

use std::fmt::Display;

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

const STORAGE_CLASS: (&str, &str) = (
    "volume.beta.kubernetes.io/storage-class",
    "deprecated since v1.8; use \"storageClassName\" attribute instead",
);
const MOUNT_OPTIONS: (&str, &str) = (
    "volume.beta.kubernetes.io/mount-options",
    "deprecated since v1.31; use \"mountOptions\" attribute instead",
);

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
    let template = &object["spec"]["jobTemplate"]["spec"]["template"];
    pod::template_warnings(template, "spec.jobTemplate.spec.template")
}

pub(super) fn pod_template(object: &Value) -> Vec<String> {
    pod::template_warnings(&object["template"], "template")
}

pub(super) fn claim(object: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    warn_deprecated_annotations(&mut warnings, object, "", &[STORAGE_CLASS]);
    warn_claim_spec(&mut warnings, &object["spec"], "spec");
    warnings
}

pub(super) fn persistent_volume(object: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    warn_deprecated_annotations(&mut warnings, object, "", &[STORAGE_CLASS, MOUNT_OPTIONS]);

    if text(object, "/spec/persistentVolumeReclaimPolicy") == "Recycle" {
        warnings.push(
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended \
             approach is to use dynamic provisioning."
                .to_owned(),
        );
    }

    // Upstream does not warn about `flocker` and `quobyte` in a PersistentVolume.
    warn_removed_volume_sources(&mut warnings, &object["spec"], "spec", &["flocker", "quobyte"]);
    warnings
}

/// Warns if a TLS Secret's certificate or key is not PEM-encoded.
pub(super) fn secret(secret: &Value) -> Vec<String> {
    if secret["type"] != "kubernetes.io/tls" {
        return Vec::new();
    }

    let data = &secret["data"];
    if !contains_pem(&data["tls.crt"]) {
        vec!["tls: failed to find any PEM data in certificate input".to_owned()]
    } else if !contains_pem(&data["tls.key"]) {
        vec!["tls: failed to find any PEM data in key input".to_owned()]
    } else {
        Vec::new()
    }
}

/// Whether a Secret's base64 value has the start of a PEM block.
fn contains_pem(value: &Value) -> bool {
    let Ok(bytes) = STANDARD.decode(value.as_str().unwrap_or_default()) else { return false };
    String::from_utf8_lossy(&bytes).contains("-----BEGIN ")
}

/// Whether the object is new, or its controller has not yet observed its current generation.
fn is_new_or_unobserved(object: &Value) -> bool {
    if is_new(object) {
        return true;
    }

    let observed = object.at("/status/observedGeneration").and_then(Value::as_i64).unwrap_or_default();
    let generation = object.at("/metadata/generation").and_then(Value::as_i64).unwrap_or_default();
    observed > 0 && generation > observed
}

fn name_and_spec_warnings(object: &Value, spec_warnings: fn(&Value) -> Vec<String>) -> Vec<String> {
    let mut warnings = Vec::new();
    if is_new_or_unobserved(object) {
        warn_name(&mut warnings, object);
        warnings.extend(spec_warnings(object));
    }
    warnings
}

/// Warns if an object's name, which becomes part of pod names, is not a DNS label.
fn warn_name(warnings: &mut Vec<String>, object: &Value) {
    let messages = names::dns1123_label(text(object, "/metadata/name"));
    if !messages.is_empty() {
        warnings.push(format!(
            "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS \
             label is recommended: [{}]",
            messages.join(" ")
        ));
    }
}

/// Warns about each of the given deprecated annotations that the object has.
fn warn_deprecated_annotations(
    warnings: &mut Vec<String>,
    object: &Value,
    prefix: &str,
    deprecated: &[(&str, &str)],
) {
    let Some(annotations) = object.at("/metadata/annotations") else { return };
    for (key, message) in deprecated {
        if annotations.field(key).is_some() {
            warnings.push(format!("{prefix}metadata.annotations[{key}]: {message}"));
        }
    }
}

/// Warns about fractional storage sizes in a PVC spec.
fn warn_claim_spec(warnings: &mut Vec<String>, spec: &Value, path: &str) {
    for field in ["requests", "limits"] {
        if let Some(size) = spec["resources"][field]["storage"].as_str() {
            warn_fractional_bytes(warnings, size, format_args!("{path}.resources.{field}[storage]"));
        }
    }
}

/// Warns if a quantity is not a whole number of bytes.
fn warn_fractional_bytes(warnings: &mut Vec<String>, size: &str, path: impl Display) {
    if let Ok(size) = size.parse::<Quantity>()
        && size.is_fractional()
    {
        let size = size.to_string();
        warnings.push(format!("{path}: fractional byte value {size:?} is invalid, must be an integer"));
    }
}

/// Warns about the removed volume sources that one volume uses, apart from the `exempt` ones.
fn warn_removed_volume_sources(
    warnings: &mut Vec<String>,
    volume: &Value,
    path: impl Display,
    exempt: &[&str],
) {
    for (source, message) in &REMOVED_VOLUME_SOURCES {
        if volume.field(source).is_some() && !exempt.contains(source) {
            let name = if *source == "storageos" { "storageOS" } else { *source };
            warnings.push(format!("{path}.{name}: {message}"));
        }
    }
}
