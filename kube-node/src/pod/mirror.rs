//! Mirror pods, which represent static pods in the API server. Does no I/O.

use k8s_openapi::{
    api::core::v1::{Node, Pod},
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};

/// The annotation that records a pod's config source.
pub(crate) const SOURCE_ANNOTATION: &str = "kubernetes.io/config.source";
/// The annotation that holds the hash of a static pod's content.
pub(crate) const HASH_ANNOTATION: &str = "kubernetes.io/config.hash";
/// The annotation that marks an API pod as the mirror of the static pod with this hash.
pub(crate) const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
/// The annotation that records when this kubelet first saw a static pod.
pub(crate) const SEEN_ANNOTATION: &str = "kubernetes.io/config.seen";
/// The config source of static pods from manifest files.
pub(crate) const FILE_SOURCE: &str = "file";
/// The config source of static pods supplied by the embedding application.
pub(crate) const PROCESS_SOURCE: &str = "process";

/// The action needed to reconcile one mirror pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MirrorAction {
    Nothing,
    Create,
    Delete,
}

fn annotation<'a>(pod: &'a Pod, key: &str) -> Option<&'a str> {
    pod.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Returns whether a pod is a static pod. The config source annotation is stripped from API server pods on
/// arrival, so they cannot pose as static.
pub(crate) fn is_static(pod: &Pod) -> bool {
    matches!(annotation(pod, SOURCE_ANNOTATION), Some(FILE_SOURCE | PROCESS_SOURCE))
}

/// Returns whether a pod is a control plane component that runs from a manifest file, and so in a pod cgroup.
pub(crate) fn is_static_control_plane(pod: &Pod) -> bool {
    let tier = pod.metadata.labels.as_ref().and_then(|labels| labels.get("tier"));
    annotation(pod, SOURCE_ANNOTATION) == Some(FILE_SOURCE)
        && tier.is_some_and(|tier| tier == "control-plane")
}

/// Returns whether an API server pod is a mirror pod.
pub(crate) fn is_mirror(pod: &Pod) -> bool {
    annotation(pod, MIRROR_ANNOTATION).is_some()
}

/// Returns the UID of the static pod that a mirror pod represents.
pub(crate) fn static_uid(mirror: &Pod) -> Option<&str> {
    annotation(mirror, MIRROR_ANNOTATION)
}

/// Removes a config source annotation that would make an API server pod look like a static pod.
pub(crate) fn without_source(mut pod: Pod) -> Pod {
    if is_static(&pod)
        && let Some(annotations) = &mut pod.metadata.annotations
    {
        annotations.remove(SOURCE_ANNOTATION);
    }
    pod
}

/// Returns the next action that makes the mirror pod match the static pod, or removes it if there is no static pod.
pub(crate) fn next_mirror_action(static_pod: Option<&Pod>, mirror: Option<&Pod>) -> MirrorAction {
    match (static_pod, mirror) {
        (None, None) => MirrorAction::Nothing,
        (Some(_), None) => MirrorAction::Create,
        (None, Some(_)) => MirrorAction::Delete,
        (Some(static_pod), Some(mirror)) => {
            let is_outdated =
                annotation(static_pod, HASH_ANNOTATION) != annotation(mirror, MIRROR_ANNOTATION);
            // Deleting a mirror pod does not delete the static pod, so finish the deletion and let a new
            // mirror replace it.
            let is_deleted = mirror.metadata.deletion_timestamp.is_some();
            if is_outdated || is_deleted { MirrorAction::Delete } else { MirrorAction::Nothing }
        }
    }
}

/// Builds the mirror pod of a static pod, with the Node as its owner.
pub(crate) fn build_mirror_pod(pod: &Pod, node: &Node) -> Pod {
    let mut mirror = pod.clone();
    let hash = annotation(pod, HASH_ANNOTATION).unwrap_or_default().to_owned();
    let meta = &mut mirror.metadata;
    meta.annotations.get_or_insert_default().insert(MIRROR_ANNOTATION.to_owned(), hash);
    meta.uid = None;
    meta.deletion_grace_period_seconds = None;
    meta.owner_references = Some(vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Node".to_owned(),
        name: node.metadata.name.clone().unwrap_or_default(),
        uid: node.metadata.uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: None,
    }]);
    mirror.status = None;
    mirror
}

/// Returns the static pod with the status and resourceVersion of its mirror pod.
pub(crate) fn with_mirror_status(pod: &Pod, mirror: Option<&Pod>) -> Pod {
    let mut pod = pod.clone();
    pod.status = mirror.and_then(|mirror| mirror.status.clone());
    pod.metadata.resource_version = mirror.and_then(|mirror| mirror.metadata.resource_version.clone());
    pod
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn mirror_pod_is_created_and_deleted_with_static_pod() {
        let pod = |hash: &str| -> Pod {
            let annotations = json!({SOURCE_ANNOTATION: FILE_SOURCE, HASH_ANNOTATION: hash});
            let meta = json!({"name": "a", "uid": "u", "annotations": annotations});
            serde_json::from_value(json!({"metadata": meta})).unwrap()
        };
        let node: Node = serde_json::from_value(json!({"metadata": {"name": "n", "uid": "nu"}})).unwrap();
        let mirror_pod = build_mirror_pod(&pod("1"), &node);
        assert_eq!(mirror_pod.metadata.uid, None);
        assert_eq!(mirror_pod.metadata.owner_references.as_ref().unwrap()[0].uid, "nu");
        assert!(is_mirror(&mirror_pod) && !is_mirror(&pod("1")) && is_static(&pod("1")));
        let mut terminating = mirror_pod.clone();
        terminating.metadata.deletion_timestamp =
            serde_json::from_value(json!("2026-01-01T00:00:00Z")).unwrap();
        for (static_pod, mirror, expected) in [
            (None, None, MirrorAction::Nothing),
            (Some(pod("1")), None, MirrorAction::Create),
            (Some(pod("1")), Some(mirror_pod.clone()), MirrorAction::Nothing),
            (Some(pod("2")), Some(mirror_pod.clone()), MirrorAction::Delete),
            (Some(pod("1")), Some(terminating), MirrorAction::Delete),
            (None, Some(mirror_pod), MirrorAction::Delete),
        ] {
            assert_eq!(next_mirror_action(static_pod.as_ref(), mirror.as_ref()), expected);
        }
    }
}
