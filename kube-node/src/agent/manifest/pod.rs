//! From a manifest to a pod of this node. Pure.

use k8s_openapi::api::core::v1::{Pod, Toleration};
use kube_api_compat::yaml::Document;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::validate::check;
use crate::{Error, Result, pod::mirror};

/// The pods that a file (YAML or JSON) describes: one a document, or the items of a list.
pub(super) fn read(text: &str, path: &str, node: &str) -> Result<Vec<Pod>, String> {
    let mut pods = Vec::new();
    for document in Document::all(text).map_err(|error| error.to_string())? {
        for pod in decode(&document)? {
            pods.push(finish(pod, mirror::FILE, path, node)?);
        }
    }
    Ok(pods)
}

/// A static pod that the program around the kubelet describes.
pub(in crate::agent) fn given(pod: Pod, node: &str) -> Result<Pod> {
    finish(pod, mirror::PROCESS, "", node).map_err(Error::Invalid)
}

fn decode(document: &Document) -> Result<Vec<Pod>, String> {
    #[derive(serde::Deserialize)]
    struct List {
        items: Vec<Pod>,
    }
    let object: Value = document.decode().map_err(|error| error.to_string())?;
    let pods = match (object.get("kind").and_then(Value::as_str), object.get("items")) {
        (Some("List" | "PodList"), Some(Value::Array(items))) => {
            items.iter().try_for_each(is_pod)?;
            document.decode_as_json().map(|List { items }| items)
        }
        _ => {
            is_pod(&object)?;
            document.decode_as_json().map(|pod| vec![pod])
        }
    };
    pods.map_err(|error| error.to_string())
}

fn is_pod(object: &Value) -> Result<(), String> {
    for (field, wanted) in [("apiVersion", "v1"), ("kind", "Pod")] {
        let found = object.get(field).and_then(Value::as_str).unwrap_or_default();
        if !found.is_empty() && found != wanted {
            return Err(format!("{field}: {found:?} is invalid for a static pod, expected {wanted:?}"));
        }
    }
    Ok(())
}

/// The pod with what upstream's kubelet adds: the node in its name, an uid that changes with its content, and that it is never evicted by a
/// taint.
fn finish(mut pod: Pod, source: &str, place: &str, node: &str) -> Result<Pod, String> {
    check(&serde_json::to_value(&pod).map_err(|error| error.to_string())?)?;
    let (Some(spec), Some(name)) = (&mut pod.spec, &pod.metadata.name) else {
        return Err("a pod needs a name and a spec".to_owned());
    };
    spec.node_name = Some(node.to_owned());
    let always = Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    };
    let tolerations = spec.tolerations.get_or_insert_default();
    if !tolerations.contains(&always) {
        tolerations.push(always);
    }
    // What an API server would have filled in, and what a removed file leaves to its pod.
    let grace = *spec.termination_grace_period_seconds.get_or_insert(30);
    pod.metadata.name = Some(format!("{name}-{}", node.to_lowercase()));
    pod.metadata.namespace.get_or_insert_with(|| "default".to_owned());
    pod.metadata.deletion_grace_period_seconds = Some(grace);
    pod.status = None;
    let content = serde_json::to_string(&pod).map_err(|error| error.to_string())?;
    let hash = Sha256::digest(format!("{node}\0{place}\0{content}"));
    let hash = hash.iter().take(16).fold(String::new(), |text, byte| text + &format!("{byte:02x}"));
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(mirror::SOURCE.to_owned(), source.to_owned());
    annotations.insert(mirror::HASH.to_owned(), hash.clone());
    annotations.remove(mirror::MIRROR);
    // Not the one that a manifest may have from `kubectl get -o yaml`: changed, it is another pod.
    pod.metadata.uid = Some(hash);
    Ok(pod)
}
