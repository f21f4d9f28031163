//! Limits the Secrets that a ServiceAccount's pods may use, if the account has the
//! `kubernetes.io/enforce-mountable-secrets` annotation.
//!
//! As upstream, Secrets in volumes and in the environment of any container must be listed in the account's
//! `secrets`, and image pull secrets in its `imagePullSecrets`. Secrets in projected volumes are not checked.

use kube_api_schema::object::{list, meta, text};
use serde_json::Value;

use crate::policy::auth::{VertexType, visit_pod_references};

const ENFORCE_ANNOTATION: &str = "/metadata/annotations/kubernetes.io~1enforce-mountable-secrets";

/// Whether a pod references any Secret.
pub(super) fn uses_secrets(pod: &Value) -> bool {
    let mut found = false;
    visit_pod_references(&pod["spec"], &mut |vertex_type, _| found |= vertex_type == VertexType::Secret);
    found
}

/// Whether an account limits its pods to its own Secrets. The values are those that Go parses as true.
pub(super) fn is_enforced(account: &Value) -> bool {
    matches!(text(account, ENFORCE_ANNOTATION), "1" | "t" | "T" | "true" | "True" | "TRUE")
}

/// Returns upstream's denial message if a new pod uses a Secret that the account does not list.
pub(super) fn pod_denial(account: &Value, pod: &Value) -> Option<String> {
    for volume in list(pod, "/spec/volumes") {
        let secret = text(volume, "/secret/secretName");
        if is_forbidden(account, secret) {
            return Some(secret_denial(account, "volume with", secret));
        }
    }

    containers_denial(account, list(pod, "/spec/initContainers"), "init container")
        .or_else(|| containers_denial(account, list(pod, "/spec/containers"), "container"))
        .or_else(|| ephemeral_containers_denial(account, pod))
        .or_else(|| image_pull_secrets_denial(account, pod))
}

/// Returns upstream's denial message if an ephemeral container uses a Secret that the account does not list.
pub(super) fn ephemeral_containers_denial(account: &Value, pod: &Value) -> Option<String> {
    containers_denial(account, list(pod, "/spec/ephemeralContainers"), "ephemeral container")
}

fn containers_denial(account: &Value, containers: &[Value], container_type: &str) -> Option<String> {
    for container in containers {
        let name = text(container, "/name");

        for variable in list(container, "/env") {
            let secret = text(variable, "/valueFrom/secretKeyRef/name");
            if is_forbidden(account, secret) {
                let variable = text(variable, "/name");
                let location = format!("{container_type} {name} with envVar {variable} referencing");
                return Some(secret_denial(account, &location, secret));
            }
        }

        for source in list(container, "/envFrom") {
            let secret = text(source, "/secretRef/name");
            if is_forbidden(account, secret) {
                let location = format!("{container_type} {name} with envFrom referencing");
                return Some(secret_denial(account, &location, secret));
            }
        }
    }
    None
}

fn image_pull_secrets_denial(account: &Value, pod: &Value) -> Option<String> {
    for (index, reference) in list(pod, "/spec/imagePullSecrets").iter().enumerate() {
        let name = text(reference, "/name");
        if !contains_name(list(account, "/imagePullSecrets"), name) {
            return Some(format!(
                "imagePullSecrets[{index}].name={name:?} is not allowed because service account {} does not \
                 reference that imagePullSecret",
                meta(account, "name")
            ));
        }
    }
    None
}

/// Whether `secret` is missing from the account's `secrets`. An empty name refers to no Secret.
fn is_forbidden(account: &Value, secret: &str) -> bool {
    !secret.is_empty() && !contains_name(list(account, "/secrets"), secret)
}

fn contains_name(references: &[Value], name: &str) -> bool {
    references.iter().any(|reference| text(reference, "/name") == name)
}

fn secret_denial(account: &Value, location: &str, secret: &str) -> String {
    format!(
        "{location} secret.secretName={secret:?} is not allowed because service account {} does not reference \
         that secret",
        meta(account, "name")
    )
}
