//! The annotation from which proxies measure their network programming latency.

use super::EndpointSliceReconcileInput;
use crate::objects::pods::{self, Pod};
use jiff::Timestamp;
use k8s_openapi::api::discovery::v1::Endpoint;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;
use std::collections::HashMap;
use std::sync::Arc;

const ANNOTATION: &str = "endpoints.kubernetes.io/last-change-trigger-time";

/// Returns the creation time of a new Service, or else the earliest change of readiness that the slices lack.
pub(super) fn of(view: &EndpointSliceReconcileInput) -> Option<Timestamp> {
    if view.slices.is_empty() {
        return view.service.metadata.creation_timestamp.as_ref().map(|time| time.0);
    }

    let endpoints = view.slices.iter().flat_map(|slice| slice.endpoints.items());
    let published: HashMap<_, _> = endpoints.filter_map(uid_and_readiness).collect();
    let changed =
        view.pods.iter().filter(|pod| published.get(&pod.metadata.uid) != Some(&pods::is_ready(pod)));
    earliest_readiness_change(changed)
}

pub(crate) fn earliest_readiness_change<'p>(
    changed: impl Iterator<Item = &'p Arc<Pod>>,
) -> Option<Timestamp> {
    changed.filter_map(|pod| Some(pods::condition(pod, "Ready")?.last_transition_time.as_ref()?.0)).min()
}

/// Sets the annotation to `time`. Without a time it is removed, since the old one belongs to an earlier change.
pub(crate) fn annotate(metadata: &mut ObjectMeta, time: Option<Timestamp>) {
    let mut annotations = metadata.annotations.take().unwrap_or_default();
    if let Some(time) = time {
        annotations.insert(ANNOTATION.to_owned(), time.to_string());
    } else {
        annotations.remove(ANNOTATION);
    }

    if !annotations.is_empty() {
        metadata.annotations = Some(annotations);
    }
}

fn uid_and_readiness(endpoint: &Endpoint) -> Option<(&Option<String>, bool)> {
    Some((&endpoint.target_ref.as_ref()?.uid, endpoint.conditions.as_ref()?.serving?))
}
