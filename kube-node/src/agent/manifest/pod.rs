//! Converts a manifest to a static pod on this node. Does no I/O.

use k8s_openapi::api::core::v1::{Pod, Toleration};
use kube_api_values::yaml::Document;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{
    error::{FieldError, ManifestError},
    validate,
};
use crate::{
    Error, Result,
    pod::{mirror, plan::DEFAULT_GRACE_SECONDS},
};

/// The number of bytes of a pod's SHA-256 hash that make up its UID.
const UID_BYTES: usize = 16;

/// The part of a `List` or `PodList` that matters here.
#[derive(serde::Deserialize)]
struct ManifestPodList {
    items: Vec<Pod>,
}

/// Parses the pods in a YAML or JSON manifest. Each document is a pod or a list of pods.
pub(super) fn read(text: &str, path: &str, node: &str) -> Result<Vec<Pod>, ManifestError> {
    let mut pods = Vec::new();
    for document in Document::all(text)? {
        for pod in decode(&document)? {
            pods.push(to_static_pod(pod, mirror::FILE_SOURCE, path, node)?);
        }
    }
    Ok(pods)
}

/// Converts a pod supplied by the embedding application to a static pod.
pub(in crate::agent) fn embedded_static_pod(pod: Pod, node: &str) -> Result<Pod> {
    to_static_pod(pod, mirror::PROCESS_SOURCE, "", node).map_err(|error| Error::Invalid(error.to_string()))
}

fn decode(document: &Document) -> Result<Vec<Pod>, ManifestError> {
    // The kind is checked first, so that a manifest of another kind gets advice instead of a decoding error.
    let object: Value = document.decode()?;
    let is_list = matches!(object.get("kind").and_then(Value::as_str), Some("List" | "PodList"));
    if is_list && let Some(Value::Array(items)) = object.get("items") {
        for item in items {
            check_pod_kind(item)?;
        }
        let list: ManifestPodList = document.decode_as_json()?;
        return Ok(list.items);
    }

    check_pod_kind(&object)?;
    Ok(vec![document.decode_as_json()?])
}

/// Rejects an object that says it is anything but a pod. It may omit its `kind` and `apiVersion`.
fn check_pod_kind(object: &Value) -> Result<(), FieldError> {
    let kind = object.get("kind").and_then(Value::as_str).unwrap_or_default();
    if !matches!(kind, "" | "Pod") {
        let detail = format!(
            "{kind:?} is invalid for a static pod, expected \"Pod\": \
             apply other kinds with kubectl, or move the file to the cluster's addons directory"
        );
        return Err(FieldError::new("kind", detail));
    }

    let version = object.get("apiVersion").and_then(Value::as_str).unwrap_or_default();
    if !matches!(version, "" | "v1") {
        let detail = format!("{version:?} is invalid for a static pod, expected \"v1\"");
        return Err(FieldError::new("apiVersion", detail));
    }
    Ok(())
}

/// Validates a pod, applies the defaults, and derives its UID from its content.
fn to_static_pod(mut pod: Pod, source: &str, path: &str, node: &str) -> Result<Pod, ManifestError> {
    validate::check(&pod)?;
    apply_defaults(&mut pod, node);

    let content = serde_json::to_string(&pod)?;
    let digest = Sha256::digest(format!("{node}\0{path}\0{content}"));
    let hash = hex::encode(&digest[..UID_BYTES]);

    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(mirror::SOURCE_ANNOTATION.to_owned(), source.to_owned());
    annotations.insert(mirror::HASH_ANNOTATION.to_owned(), hash.clone());

    // A manifest may be a copy from `kubectl get -o yaml`. It must not count as a mirror pod, and its UID is
    // overridden, because a changed manifest must yield a different pod.
    annotations.remove(mirror::MIRROR_ANNOTATION);
    pod.metadata.uid = Some(hash);
    Ok(pod)
}

/// Applies the static pod defaults of the upstream kubelet, such as the node name as a name suffix and a toleration
/// for all `NoExecute` taints.
fn apply_defaults(pod: &mut Pod, node: &str) {
    let spec = pod.spec.get_or_insert_default();
    spec.node_name = Some(node.to_owned());

    let tolerate_no_execute = Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    };
    let tolerations = spec.tolerations.get_or_insert_default();
    if !tolerations.contains(&tolerate_no_execute) {
        tolerations.push(tolerate_no_execute);
    }

    // Default the grace period as the API server would. It also applies when the manifest is removed.
    let grace = *spec.termination_grace_period_seconds.get_or_insert(DEFAULT_GRACE_SECONDS);
    pod.metadata.deletion_grace_period_seconds = Some(grace);

    let name = pod.metadata.name.as_deref().unwrap_or_default();
    pod.metadata.name = Some(format!("{name}-{}", node.to_lowercase()));
    pod.metadata.namespace.get_or_insert_with(|| "default".to_owned());
    pod.status = None;
}
