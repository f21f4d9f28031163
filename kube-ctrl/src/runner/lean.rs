//! Objects without what no controller of this crate reads.
//!
//! Most of what a manager holds are pods, and most of a pod is what only its node needs.

use super::{Kind, unknown};
use crate::pods::Pod;
use k8s_openapi::api::core::v1::Toleration;
use kube::core::{PartialObjectMeta, PartialObjectMetaExt};
use kube_ctrl_informer::Sieve::{self, Mentioning, Nothing, Within};
use kube_ctrl_informer::{ReadError, decode, decode_metadata};
use memchr::memmem;
use std::any::{Any, TypeId};
use std::borrow::Cow;
use std::sync::LazyLock;

/// A sieve that leaves out the fields before the semicolon, and has other sieves for those after it.
macro_rules! without {
    ($($lost:literal)* ; $($name:literal: $sieve:expr),*) => { Within(&[$(($lost, Nothing),)* $(($name, $sieve),)*]) };
}

/// The record of who wrote which field is often larger than all the rest. A server keeps it where an update says nothing about it.
const METADATA: Sieve = without!("managedFields";);
const ANY: Sieve = without!(; "metadata": METADATA);
const OWNERSHIP: Sieve = without!("apiVersion" "kind";
    "metadata": without!("annotations" "creationTimestamp" "generateName" "labels" "managedFields";));
const POD: Sieve = without!(; "metadata": METADATA, "spec": SPEC, "status": STATUS);
const QUIET_POD: Sieve = without!(; "metadata": METADATA, "spec": SPEC, "status": without!("containerStatuses";
    "conditions": Mentioning(&["\"Ready\"", "DisruptionTarget", "PodResizePending"]), "initContainerStatuses": CONTAINER_STATUS));
/// Claims and secrets are kept as long as a pod names them, and volumes of drivers are counted.
const SPEC: Sieve = without!(;
    "containers": CONTAINER, "initContainers": CONTAINER, "volumes": Mentioning(&["secret", "Secret", "Claim", "csi"]));
const CONTAINER: Sieve =
    without!(; "env": Mentioning(&["secretKeyRef"]), "envFrom": Mentioning(&["secretRef"]));
const STATUS: Sieve =
    without!(; "containerStatuses": CONTAINER_STATUS, "initContainerStatuses": CONTAINER_STATUS);
const CONTAINER_STATUS: Sieve =
    without!("allocatedResources" "containerID" "image" "imageID" "user" "volumeMounts";);

/// The tolerations that a server gives to nearly every pod, which all of those share.
static USUAL: LazyLock<[Toleration; 2]> = LazyLock::new(|| {
    ["not-ready", "unreachable"].map(|trouble| Toleration {
        key: Some(format!("node.kubernetes.io/{trouble}")),
        operator: Some("Exists".into()),
        effect: Some("NoExecute".into()),
        toleration_seconds: Some(300),
        value: None,
    })
});

/// Reads all of an object.
pub(super) fn whole<K: Kind>(text: &str) -> Result<K, ReadError> {
    let mut object: K = serde_json::from_str(text).or_else(|_| decode(serde_json::from_str(text)?))?;
    unknown::keep(&mut object, text);
    Ok(object)
}

/// Reads an object without the record of who wrote which field, and a pod without what only its node needs.
pub(super) fn read<K: Kind>(text: &str) -> Result<K, ReadError> {
    let sieve = match TypeId::of::<K>() == TypeId::of::<Pod>() {
        true if is_quiet(text) => QUIET_POD,
        true => POD,
        false => ANY,
    };
    let mut object: K = sieve.decode(text)?;
    unknown::keep(&mut object, text);
    let meta = object.meta_mut();
    fit(&mut meta.owner_references);
    fit(&mut meta.finalizers);
    let any: &mut dyn Any = &mut object;
    if let Some(spec) = any.downcast_mut::<Pod>().and_then(|pod| pod.spec.as_mut())
        && spec.tolerations.as_deref() == Some(&USUAL[..])
    {
        spec.tolerations = Some(Cow::Borrowed(&USUAL[..]));
    }
    Ok(object)
}

/// Reads the metadata of any object.
pub(super) fn metadata(text: &str) -> Result<PartialObjectMeta, ReadError> {
    decode_metadata(serde_json::from_str(text)?)
}

/// Reads who an object is, who owns it and what holds it.
pub(super) fn ownership(text: &str) -> Result<PartialObjectMeta, ReadError> {
    let mut known = metadata(OWNERSHIP.sift(text).as_deref().unwrap_or(text))?.metadata;
    fit(&mut known.owner_references);
    Ok(PartialObjectMeta { types: None, ..known.into_response_partial() })
}

fn fit<T>(list: &mut Option<Vec<T>>) {
    if let Some(list) = list {
        list.shrink_to_fit();
    }
}

/// Whether a pod stays, and its containers run as they were started: nobody asks about them then, or about most of its conditions. In doubt it is not so.
fn is_quiet(pod: &str) -> bool {
    let after = |word: &'static str| {
        memmem::find_iter(pod.as_bytes(), word).map(move |at| pod.get(at + word.len()..).unwrap_or_default())
    };
    ["deletionTimestamp", "terminated", "waiting", "Failed"].iter().all(|word| after(word).next().is_none())
        && after("restartCount\":").all(|count| count.starts_with('0'))
        // Quotas count what the containers of a resized pod still hold.
        && after("\"generation\":").next().is_none_or(|number| number.starts_with("1,"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pod_keeps_what_controllers_read() {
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
    fn containers_are_told_of_unless_they_just_run() {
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
    fn all_conditions_are_kept_of_a_pod_that_has_failed() {
        let conditions = ["Initialized", "Ready", "DisruptionTarget", "own"]
            .map(|type_| json!({"type": type_, "status": "True"}));
        for (phase, kept) in [("Running", 2), ("Failed", 4)] {
            let text = json!({"status": {"phase": phase, "conditions": conditions}}).to_string();
            assert_eq!(read::<Pod>(&text).unwrap().status.unwrap().conditions.unwrap().len(), kept);
        }
    }

    #[test]
    fn owners_are_read_even_where_the_rest_makes_no_sense() {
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
