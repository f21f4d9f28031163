//! A set's pods: their ordinals, and what a new one is like.

use super::claims;
use crate::pods::Pod;
use crate::replicaset::pod_from_template;
use crate::revisions::VERSION;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::{self as core, PodTemplateSpec};
use kube_ctrl_informer::Field;
use std::ops::Range;

/// At most so many pods are made in one plan.
const BURST: usize = 500;
const NAME: &str = "statefulset.kubernetes.io/pod-name";
const INDEX: &str = "apps.kubernetes.io/pod-index";

/// The ordinals that a set wants pods for.
pub(super) fn range(spec: &StatefulSetSpec) -> Range<i32> {
    let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0);
    start..start.saturating_add(spec.replicas.unwrap_or(1).max(0))
}

/// The ordinals that a plan looks at: no more than so many beyond the pods that there are, however many the set wants.
pub(super) fn places(spec: &StatefulSetSpec, pods: usize) -> impl Iterator<Item = i32> + use<> {
    range(spec).take(pods.saturating_add(BURST))
}

/// The name of the pod of an ordinal.
pub(super) fn name(set: &StatefulSet, ordinal: i32) -> String {
    format!("{}-{ordinal}", set.metadata.name.as_deref().unwrap_or_default())
}

/// The ordinal in a pod's name; none if the name is not one that the set gives.
pub(super) fn ordinal(set: &StatefulSet, pod: &Pod) -> Option<i32> {
    let rest = pod.metadata.name.as_deref()?.strip_prefix(set.metadata.name.as_deref()?)?;
    rest.strip_prefix('-')?.parse().ok().filter(|ordinal| *ordinal >= 0)
}

/// The name of the revision that a pod was made from.
pub(super) fn version(pod: &Pod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get(VERSION).map(String::as_str)
}

/// The labels by which a pod can be found alone.
pub(super) fn identity(set: &StatefulSet, ordinal: i32) -> [(&'static str, String); 2] {
    [(NAME, name(set, ordinal)), (INDEX, ordinal.to_string())]
}

/// Whether a pod has the label with its name.
pub(super) fn has_identity(pod: &Pod) -> bool {
    let label = pod.metadata.labels.as_ref().and_then(|labels| labels.get(NAME));
    label.is_some() && label == pod.metadata.name.as_ref()
}

/// The pod of an ordinal, made from a template.
pub(super) fn make(set: &StatefulSet, template: &PodTemplateSpec, version: &str, ordinal: i32) -> core::Pod {
    let mut pod = pod_from_template(set, Some(template));
    let name = name(set, ordinal);
    let labels = pod.metadata.labels.get_or_insert_default();
    labels.extend(identity(set, ordinal).map(|(label, value)| (label.to_owned(), value)));
    labels.insert(VERSION.into(), version.into());
    let spec = pod.spec.get_or_insert_default();
    spec.hostname = Some(name.clone());
    spec.subdomain = set.spec.given().and_then(|spec| spec.service_name.clone());
    spec.volumes = claims::volumes(set, ordinal, spec.volumes.take());
    pod.metadata.name = Some(name);
    pod
}
