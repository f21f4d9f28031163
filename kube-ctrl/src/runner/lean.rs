//! Decodes objects without the fields that no built-in controller reads.
//!
//! Pods make up most of the controller manager's cache, and most of a pod is needed only by its kubelet.
//! ConfigMaps and Secrets are the largest objects, and of nearly all only the garbage collector reads anything.

use super::{TypedResource, unknown_fields};
use crate::objects::pods::Pod;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Toleration};
use kube::core::{PartialObjectMeta, PartialObjectMetaExt};
use kube_ctrl_informer::JsonProjection::{self, Mentioning, Nothing, Within};
use kube_ctrl_informer::{ObjectIdentity, ReadError, decode, decode_metadata};
use memchr::memmem;
use std::any::{Any, TypeId};
use std::borrow::Cow;
use std::sync::LazyLock;

/// `managedFields` is often larger than the rest of the object. The API server preserves it when an update
/// omits it.
const METADATA: JsonProjection = Within(&[("managedFields", Nothing)]);
const ANY: JsonProjection = Within(&[("metadata", METADATA)]);

/// Keeps the metadata that the garbage collector reads.
const OWNERSHIP: JsonProjection = Within(&[
    ("apiVersion", Nothing),
    ("kind", Nothing),
    (
        "metadata",
        Within(&[
            ("annotations", Nothing),
            ("creationTimestamp", Nothing),
            ("generateName", Nothing),
            ("labels", Nothing),
            ("managedFields", Nothing),
        ]),
    ),
]);

/// Drops the content of a ConfigMap or Secret.
const WITHOUT_DATA: JsonProjection = Within(&[
    ("binaryData", Nothing),
    ("data", Nothing),
    ("metadata", Within(&[("annotations", Nothing), ("labels", Nothing), ("managedFields", Nothing)])),
]);
/// The namespaces of the ConfigMaps and Secrets for bootstrap tokens and for the tracking of legacy tokens.
const SYSTEM_NAMESPACES: [&str; 2] = ["kube-system", "kube-public"];

/// The pod annotations that controllers read are Kubernetes' own, and hold a number or a UID.
const MAX_POD_ANNOTATION_LEN: usize = 256;
const POD: JsonProjection = Within(&[("metadata", METADATA), ("spec", SPEC), ("status", STATUS)]);
/// The projection of a pod that [`is_steady`].
const STEADY_POD: JsonProjection =
    Within(&[("metadata", METADATA), ("spec", SPEC), ("status", STEADY_STATUS)]);

/// Keeps the volumes that controllers read: referenced PVCs and Secrets must not be deleted, and CSI volumes
/// are counted.
const SPEC: JsonProjection = Within(&[
    ("containers", CONTAINER),
    ("initContainers", CONTAINER),
    ("volumes", Mentioning(&["secret", "Secret", "Claim", "csi"])),
]);
const CONTAINER: JsonProjection =
    Within(&[("env", Mentioning(&["secretKeyRef"])), ("envFrom", Mentioning(&["secretRef"]))]);

const STATUS: JsonProjection =
    Within(&[("containerStatuses", CONTAINER_STATUS), ("initContainerStatuses", CONTAINER_STATUS)]);
const STEADY_STATUS: JsonProjection = Within(&[
    ("containerStatuses", Nothing),
    ("conditions", Mentioning(&["\"Ready\"", "DisruptionTarget", "PodResizePending"])),
    ("initContainerStatuses", CONTAINER_STATUS),
]);
const CONTAINER_STATUS: JsonProjection = Within(&[
    ("containerID", Nothing),
    ("image", Nothing),
    ("imageID", Nothing),
    ("user", Nothing),
    ("volumeMounts", Nothing),
]);

/// The default tolerations that admission adds to nearly every pod. Cached pods share this one copy.
static DEFAULT_TOLERATIONS: LazyLock<[Toleration; 2]> = LazyLock::new(|| {
    ["not-ready", "unreachable"].map(|trouble| Toleration {
        key: Some(format!("node.kubernetes.io/{trouble}")),
        operator: Some("Exists".into()),
        effect: Some("NoExecute".into()),
        toleration_seconds: Some(300),
        value: None,
    })
});

/// Decodes an object with all its fields.
pub(super) fn read_full<K: TypedResource>(text: &str) -> Result<K, ReadError> {
    let mut object: K = serde_json::from_str(text).or_else(|_| decode(serde_json::from_str(text)?))?;
    unknown_fields::preserve(&mut object, text);
    Ok(object)
}

/// Decodes an object without `managedFields`, a pod without the fields that only the kubelet needs, and a
/// ConfigMap or Secret without data that no controller reads.
pub(super) fn read<K: TypedResource>(text: &str) -> Result<K, ReadError> {
    let kind = TypeId::of::<K>();
    let projection = if kind == TypeId::of::<Pod>() {
        if is_steady(text) { STEADY_POD } else { POD }
    } else if drops_data(kind) && !is_data_read(text) {
        WITHOUT_DATA
    } else {
        ANY
    };
    let mut object: K = projection.decode(text)?;
    unknown_fields::preserve(&mut object, text);

    // Decoding leaves spare capacity in lists, which the cache would hold for as long as the object.
    let meta = object.meta_mut();
    shrink(&mut meta.owner_references);
    shrink(&mut meta.finalizers);
    let any: &mut dyn Any = &mut object;
    if let Some(pod) = any.downcast_mut::<Pod>() {
        trim_pod(pod);
    }
    Ok(object)
}

/// Whether [`read`] returns most objects of a kind without their data, so that they must not be written back.
pub(super) fn drops_data(kind: TypeId) -> bool {
    kind == TypeId::of::<ConfigMap>() || kind == TypeId::of::<Secret>()
}

/// Whether a controller may read or update this ConfigMap or Secret. Neither a name nor a Secret's type can change.
fn is_data_read(text: &str) -> bool {
    let identity = ObjectIdentity::of(text);
    SYSTEM_NAMESPACES.contains(&&*identity.namespace)
        || identity.name == "kube-root-ca.crt"
        || memmem::find(text.as_bytes(), b"\"kubernetes.io/service-account-token\"").is_some()
}

fn trim_pod(pod: &mut Pod) {
    if let Some(annotations) = &mut pod.metadata.annotations {
        annotations
            .retain(|key, value| key.contains("kubernetes.io/") && value.len() <= MAX_POD_ANNOTATION_LEN);
    }
    pod.metadata.annotations.take_if(|annotations| annotations.is_empty());

    if let Some(spec) = &mut pod.spec
        && spec.tolerations.as_deref() == Some(&DEFAULT_TOLERATIONS[..])
    {
        spec.tolerations = Some(Cow::Borrowed(&DEFAULT_TOLERATIONS[..]));
    }
}

/// Decodes the metadata of an object of any kind.
pub(super) fn metadata(text: &str) -> Result<PartialObjectMeta, ReadError> {
    decode_metadata(serde_json::from_str(text)?)
}

/// Decodes only an object's identity, ownerReferences and deletion state, including finalizers.
pub(super) fn ownership(text: &str) -> Result<PartialObjectMeta, ReadError> {
    let mut meta = metadata(OWNERSHIP.sift(text).as_deref().unwrap_or(text))?.metadata;
    shrink(&mut meta.owner_references);
    Ok(PartialObjectMeta { types: None, ..meta.into_response_partial() })
}

fn shrink<T>(list: &mut Option<Vec<T>>) {
    if let Some(list) = list {
        list.shrink_to_fit();
    }
}

/// Whether a pod is not terminating and no container has waited, exited or restarted, so that controllers
/// need neither its container statuses nor most conditions. Returns false when in doubt.
fn is_steady(pod: &str) -> bool {
    for word in ["deletionTimestamp", "terminated", "waiting", "Failed"] {
        if text_after(pod, word).next().is_some() {
            return false;
        }
    }
    if text_after(pod, "restartCount\":").any(|count| !count.starts_with('0')) {
        return false;
    }

    // Keep the container statuses of a resized pod, since ResourceQuota usage counts the resources that
    // its containers still hold.
    text_after(pod, "\"generation\":").next().is_none_or(|number| number.starts_with("1,"))
}

/// Returns the rest of `text` after each occurrence of `needle`.
fn text_after<'a>(text: &'a str, needle: &'static str) -> impl Iterator<Item = &'a str> {
    memmem::find_iter(text.as_bytes(), needle)
        .map(move |at| text.get(at + needle.len()..).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn stripped_pod_keeps_fields_that_controllers_read() {
        let container = json!({"name": "c", "command": ["sh"], "ports": [{"containerPort": 80}],
            "resources": {"requests": {"cpu": "1"}}, "livenessProbe": {"periodSeconds": 3}});
        let volumes = json!([{"name": "token", "projected": {}}, {"name": "data", "persistentVolumeClaim": {"claimName": "d"}}]);
        let fields = json!([{"manager": "kubectl", "fieldsV1": {"f:spec": {}}}]);
        let text = json!({"metadata": {"name": "p", "managedFields": fields}, "spec": {"containers": [container], "volumes": volumes}});
        let pod: Pod = read(&text.to_string()).unwrap();
        assert_eq!(pod.metadata.managed_fields, None);
        let kept =
            json!({"name": "c", "ports": [{"containerPort": 80}], "resources": {"requests": {"cpu": "1"}}});
        assert_eq!(
            pod.spec,
            serde_json::from_value(json!({"containers": [kept], "volumes": [volumes[1]]})).unwrap()
        );
    }

    #[test]
    fn stripped_pod_keeps_only_short_annotations_of_kubernetes() {
        let cost = "controller.kubernetes.io/pod-deletion-cost";
        let annotations = json!({cost: "7", "note": "x", "kubernetes.io/description": "x".repeat(300)});
        let pod: Pod = read(&json!({"metadata": {"annotations": annotations}}).to_string()).unwrap();
        assert_eq!(json!(pod.metadata.annotations), json!({cost: "7"}));
    }

    #[test]
    fn data_is_cached_only_where_a_controller_reads_it() {
        let text = |namespace: &str, name: &str, kind: &str| {
            let metadata =
                json!({"namespace": namespace, "name": name, "annotations": {"a": "b"}, "finalizers": ["f"]});
            json!({"metadata": metadata, "type": kind, "data": {"key": "Yg=="}}).to_string()
        };
        for (text, is_kept) in [
            (text("shop", "settings", "Opaque"), false),
            (text("shop", "kube-root-ca.crt", ""), true),
            (text("kube-public", "cluster-info", ""), true),
            (text("kube-system", "bootstrap-token-abcdef", "bootstrap.kubernetes.io/token"), true),
            (text("shop", "token", "kubernetes.io/service-account-token"), true),
        ] {
            let map: ConfigMap = read(&text).unwrap();
            let secret: Secret = read(&text).unwrap();
            let kept = [map.data.is_some(), secret.data.is_some(), secret.metadata.annotations.is_some()];
            assert_eq!(kept, [is_kept; 3], "{text}");
            assert_eq!(map.metadata.finalizers.unwrap(), ["f"]);
        }
    }

    #[test]
    fn container_statuses_are_dropped_for_steadily_running_pod() {
        for (state, restarts, is_kept) in
            [("running", 0, false), ("running", 10, true), ("terminated", 0, true), ("waiting", 0, true)]
        {
            let text =
                json!({"status": {"containerStatuses": [{"restartCount": restarts, "state": {state: {}}}]}});
            assert_eq!(
                read::<Pod>(&text.to_string()).unwrap().status.unwrap().container_statuses.is_some(),
                is_kept,
                "{text}"
            );
        }
    }

    #[test]
    fn failed_pod_keeps_all_conditions() {
        let conditions = ["Initialized", "Ready", "DisruptionTarget", "own"]
            .map(|type_| json!({"type": type_, "status": "True"}));
        for (phase, kept) in [("Running", 2), ("Failed", 4)] {
            let text = json!({"status": {"phase": phase, "conditions": conditions}}).to_string();
            assert_eq!(read::<Pod>(&text).unwrap().status.unwrap().conditions.unwrap().len(), kept);
        }
    }

    #[test]
    fn owner_references_decode_from_malformed_object() {
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n", "uid": "o"});
        for labels in [json!({"a": "b"}), json!(7)] {
            let metadata = json!({"name": "p", "uid": "u", "labels": labels, "ownerReferences": [owner]});
            let text = json!({"metadata": metadata, "spec": 7}).to_string();
            let read = ownership(&text).unwrap().metadata;
            assert_eq!((read.labels, read.uid.as_deref()), (None, Some("u")));
            assert_eq!(read.owner_references.unwrap()[0].uid, "o");
        }
    }
}
