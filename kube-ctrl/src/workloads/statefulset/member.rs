//! The ordinals and identity of StatefulSet pods, and the construction of new pods.

use super::claims;
use crate::objects::label_index::Labels;
use crate::objects::pods::Pod;
use crate::runner::burst_size;
use crate::workloads::replicaset::pod_from_template;
use crate::workloads::revisions::REVISION_HASH_LABEL;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{self as core, PodTemplateSpec};
use kube_ctrl_informer::Field;
use std::ops::Range;

/// The maximum number of pods created in one reconciliation.
const BURST_REPLICAS: usize = 500;
const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";
const POD_INDEX_LABEL: &str = "apps.kubernetes.io/pod-index";

/// Returns the range of ordinals for which the StatefulSet should have pods.
pub(crate) fn ordinal_range(spec: &StatefulSetSpec) -> Range<i32> {
    let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    let replicas = spec.replicas.unwrap_or(1).max(0);
    start..start.saturating_add(replicas)
}

/// Returns the ordinals that one reconciliation considers: at most [`BURST_REPLICAS`] more than there are
/// pods, however large `replicas` is.
pub(super) fn ordinals_to_sync(spec: &StatefulSetSpec, pods: usize) -> impl Iterator<Item = i32> + use<> {
    let ordinals = ordinal_range(spec);
    let missing = ordinals.len().saturating_sub(pods).min(BURST_REPLICAS);

    // Each ordinal needs a pod and a PVC for each claim template, so the size of the whole spec limits the burst.
    ordinals.take(pods + burst_size(missing, spec))
}

/// Returns the pod name for an ordinal.
pub(super) fn name(set: &StatefulSet, ordinal: i32) -> String {
    format!("{}-{ordinal}", set.metadata.name.as_deref().unwrap_or_default())
}

/// Parses the ordinal from a pod's name. Returns `None` if the name does not have the form `<set>-<ordinal>`.
pub(super) fn ordinal(set: &StatefulSet, pod: &Pod) -> Option<i32> {
    let set_name = set.metadata.name.as_deref()?;
    let pod_name = pod.metadata.name.as_deref()?;

    let digits = pod_name.strip_prefix(set_name)?.strip_prefix('-')?;
    digits.parse().ok().filter(|ordinal| *ordinal >= 0)
}

/// Returns the pod-name and pod-index labels, which let a selector match a single pod.
pub(super) fn identity_labels(set: &StatefulSet, ordinal: i32) -> Labels {
    Labels::from([
        (POD_NAME_LABEL.to_owned(), name(set, ordinal)),
        (POD_INDEX_LABEL.to_owned(), ordinal.to_string()),
    ])
}

/// Whether a pod's pod-name label matches its name.
pub(super) fn has_identity(pod: &Pod) -> bool {
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get(POD_NAME_LABEL));
    label.is_some() && label == pod.metadata.name.as_ref()
}

/// Builds the pod for an ordinal from the template of the named revision.
pub(crate) fn new_pod(
    set: &StatefulSet,
    template: &PodTemplateSpec,
    revision: &str,
    ordinal: i32,
) -> core::Pod {
    let name = name(set, ordinal);
    let mut pod = pod_from_template(set, Some(template));
    pod.metadata.name = Some(name.clone());

    let labels = pod.metadata.labels.get_or_insert_default();
    labels.extend(identity_labels(set, ordinal));
    labels.insert(REVISION_HASH_LABEL.into(), revision.into());

    // The hostname and the subdomain give the pod its stable DNS name under the set's Service.
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name);
    spec.subdomain = set.spec.given().and_then(|spec| spec.service_name.clone());
    spec.volumes = claims::volumes(set, ordinal, spec.volumes.take().unwrap_or_default());
    pod
}
