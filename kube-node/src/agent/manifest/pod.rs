//! Converts a manifest to a static pod on this node. Does no I/O.

use k8s_openapi::api::core::v1::{Pod, Toleration};
use kube_api_values::yaml::Document;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::validate::check;
use crate::{Error, Result, pod::mirror};

/// Parses the pods in a YAML or JSON manifest. Each document is a pod or a list of pods.
pub(super) fn read(text: &str, path: &str, node: &str) -> Result<Vec<Pod>, String> {
    let mut pods = Vec::new();
    for document in Document::all(text).map_err(|error| error.to_string())? {
        for pod in decode(&document)? {
            pods.push(apply_defaults(pod, mirror::FILE_SOURCE, path, node)?);
        }
    }
    Ok(pods)
}

/// Converts a pod supplied by the embedding application to a static pod.
pub(in crate::agent) fn embedded_static_pod(pod: Pod, node: &str) -> Result<Pod> {
    apply_defaults(pod, mirror::PROCESS_SOURCE, "", node).map_err(Error::Invalid)
}

fn decode(document: &Document) -> Result<Vec<Pod>, String> {
    #[derive(serde::Deserialize)]
    struct ManifestPodList {
        items: Vec<Pod>,
    }
    let object: Value = document.decode().map_err(|error| error.to_string())?;
    let pods = match (object.get("kind").and_then(Value::as_str), object.get("items")) {
        (Some("List" | "PodList"), Some(Value::Array(items))) => {
            items.iter().try_for_each(check_pod_kind)?;
            document.decode_as_json().map(|ManifestPodList { items }| items)
        }
        _ => {
            check_pod_kind(&object)?;
            document.decode_as_json().map(|pod| vec![pod])
        }
    };
    pods.map_err(|error| error.to_string())
}

fn check_pod_kind(object: &Value) -> Result<(), String> {
    let other_kinds = ": apply other kinds with kubectl, or move the file to the cluster's addons directory";

    for (field, expected, advice) in [("kind", "Pod", other_kinds), ("apiVersion", "v1", "")] {
        let found = object.get(field).and_then(Value::as_str).unwrap_or_default();
        if !found.is_empty() && found != expected {
            return Err(format!(
                "{field}: {found:?} is invalid for a static pod, expected {expected:?}{advice}"
            ));
        }
    }
    Ok(())
}

/// Applies the static pod defaults of the upstream kubelet: the node name as a name suffix, a UID derived
/// from the content, and a toleration for all `NoExecute` taints.
fn apply_defaults(mut pod: Pod, source: &str, path: &str, node: &str) -> Result<Pod, String> {
    check(&serde_json::to_value(&pod).map_err(|error| error.to_string())?)?;
    let (Some(spec), Some(name)) = (&mut pod.spec, &pod.metadata.name) else {
        return Err("a pod needs a name and a spec".to_owned());
    };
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
    let grace = *spec.termination_grace_period_seconds.get_or_insert(30);
    pod.metadata.name = Some(format!("{name}-{}", node.to_lowercase()));
    pod.metadata.namespace.get_or_insert_with(|| "default".to_owned());
    pod.metadata.deletion_grace_period_seconds = Some(grace);
    pod.status = None;
    let content = serde_json::to_string(&pod).map_err(|error| error.to_string())?;
    let hash = Sha256::digest(format!("{node}\0{path}\0{content}"));
    let hash = hex::encode(&hash[..16]);
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(mirror::SOURCE_ANNOTATION.to_owned(), source.to_owned());
    annotations.insert(mirror::HASH_ANNOTATION.to_owned(), hash.clone());
    annotations.remove(mirror::MIRROR_ANNOTATION);
    // Override any UID copied from `kubectl get -o yaml`, because a changed manifest must yield a different pod.
    pod.metadata.uid = Some(hash);
    Ok(pod)
}
