//! The ordinals and identity of StatefulSet pods, and the construction of new pods.

use super::claims;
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
    start..start.saturating_add(spec.replicas.unwrap_or(1).max(0))
}

/// Returns the ordinals that one reconciliation considers: at most [`BURST_REPLICAS`] more than there are
/// pods, however large `replicas` is.
pub(super) fn ordinals_to_sync(spec: &StatefulSetSpec, pods: usize) -> impl Iterator<Item = i32> + use<> {
    let ordinals = ordinal_range(spec);
    let missing = ordinals.len().saturating_sub(pods).min(BURST_REPLICAS);
    // The spec is as large as what each ordinal needs: a pod, and a PVC for each claim template.
    ordinals.take(pods + burst_size(missing, spec))
}

/// Returns the pod name for an ordinal.
pub(super) fn name(set: &StatefulSet, ordinal: i32) -> String {
    format!("{}-{ordinal}", set.metadata.name.as_deref().unwrap_or_default())
}

/// Parses the ordinal from a pod's name. Returns `None` if the name does not have the form `<set>-<ordinal>`.
pub(super) fn ordinal(set: &StatefulSet, pod: &Pod) -> Option<i32> {
    let rest = pod.metadata.name.as_deref()?.strip_prefix(set.metadata.name.as_deref()?)?;
    rest.strip_prefix('-')?.parse().ok().filter(|ordinal| *ordinal >= 0)
}

/// Returns the name of the ControllerRevision that a pod was created from.
pub(super) fn revision_name(pod: &Pod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get(REVISION_HASH_LABEL).map(String::as_str)
}

/// Returns the pod-name and pod-index labels, which let a selector match a single pod.
pub(super) fn identity_labels(set: &StatefulSet, ordinal: i32) -> [(&'static str, String); 2] {
    [(POD_NAME_LABEL, name(set, ordinal)), (POD_INDEX_LABEL, ordinal.to_string())]
}

/// Whether a pod's pod-name label matches its name.
pub(super) fn has_identity(pod: &Pod) -> bool {
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get(POD_NAME_LABEL));
    label.is_some() && label == pod.metadata.name.as_ref()
}

/// Builds the pod for an ordinal from a template.
pub(crate) fn new_pod(
    set: &StatefulSet,
    template: &PodTemplateSpec,
    revision: &str,
    ordinal: i32,
) -> core::Pod {
    let mut pod = pod_from_template(set, Some(template));
    let name = name(set, ordinal);
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.extend(identity_labels(set, ordinal).map(|(label, value)| (label.to_owned(), value)));
    labels.insert(REVISION_HASH_LABEL.into(), revision.into());
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name.clone());
    spec.subdomain = set.spec.given().and_then(|spec| spec.service_name.clone());
    spec.volumes = claims::volumes(set, ordinal, spec.volumes.take());
    pod.metadata.name = Some(name);
    pod
}
