//! Builds the `resources` and `allocatedResources` fields of a pod's status.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Container, Pod, PodSpec, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};
use kube_api_values::totals::{is_shared, of_pod};
use serde_json::{Value, json};

use crate::pod::{
    plan::PodSyncInput,
    quantity,
    resize::with_actual_resources,
    resources::{limit_of, spec_pod_resources},
    spec::{regular_containers, spec_of},
};

type ResourceList = BTreeMap<String, Quantity>;

/// Returns the resources of the pod's cgroup, and the pod's allocated requests. Both include its overhead.
pub(super) fn compute(input: &PodSyncInput<'_>) -> (Option<ResourceRequirements>, Option<ResourceList>) {
    if input.state.details.dropped_fields.pod_resources {
        return (None, None);
    }

    let resizing = with_actual_resources(input);
    let actual = cgroup_resources(resizing.as_ref().unwrap_or(input.pod));
    let allocated = total(&resources_json(&spec_of(input.pod)), "requests", |_| true);
    (actual, allocated)
}

/// Returns a pod's total requests and the limits that hold for the whole pod, or `None` if it has neither.
fn cgroup_resources(pod: &Pod) -> Option<ResourceRequirements> {
    let spec = resources_json(&spec_of(pod));
    let requests = total(&spec, "requests", is_shared);
    let limits = total(&spec, "limits", |name| is_shared(name) && is_pod_limited(pod, name));

    if requests.is_none() && limits.is_none() {
        return None;
    }
    Some(ResourceRequirements { requests, limits, claims: None })
}

/// Returns whether a resource has a pod-level limit, or a limit in every container.
fn is_pod_limited(pod: &Pod, name: &str) -> bool {
    limit_of(spec_pod_resources(pod), name).is_some()
        || regular_containers(pod).all(|container| limit_of(container.resources.as_ref(), name).is_some())
}

/// Returns the fields of a spec that determine the pod's totals, as the JSON that [`of_pod`] reads.
fn resources_json(spec: &PodSpec) -> Value {
    json!({
        "containers": containers_json(&spec.containers),
        "initContainers": containers_json(spec.init_containers.as_deref().unwrap_or_default()),
        "resources": spec.resources,
        "overhead": spec.overhead,
    })
}

fn containers_json(containers: &[Container]) -> Value {
    containers
        .iter()
        .map(|container| json!({"resources": container.resources, "restartPolicy": container.restart_policy}))
        .collect()
}

/// Sums a pod's `requests` or `limits`. Returns `None` instead of an empty list.
fn total(spec: &Value, field: &str, is_included: impl Fn(&str) -> bool) -> Option<ResourceList> {
    let amounts = of_pod(spec, field).into_iter().filter(|(name, _)| is_included(name));
    let list: ResourceList = amounts.map(|(name, amount)| (name, quantity::canonical(amount))).collect();
    (!list.is_empty()).then_some(list)
}
