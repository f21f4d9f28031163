//! Builds the `resources` and `allocatedResources` fields of a pod's status.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Container, Pod, PodSpec, ResourceRequirements},
    apimachinery::pkg::api::resource::Quantity,
};
use kube_api_values::totals::{is_shared, of_pod};
use serde_json::{Value, json};

use crate::pod::{plan::PodSyncInput, quantity, resize::with_actual_resources, spec::spec_of};

type ResourceList = BTreeMap<String, Quantity>;

/// Returns the resources of the pod's cgroup, and the pod's allocated requests. Both include its overhead.
pub(super) fn compute(input: &PodSyncInput<'_>) -> (Option<ResourceRequirements>, Option<ResourceList>) {
    if input.state.details.dropped_fields.pod_resources {
        return (None, None);
    }
    let actual = cgroup_resources(with_actual_resources(input).as_ref().unwrap_or(input.pod));
    let allocated = total(&resources_json(&spec_of(input.pod)), "requests", |_| true);
    (Some(actual).filter(|actual| *actual != ResourceRequirements::default()), allocated)
}

/// Returns a pod's total requests, and the limits that hold for the whole pod.
fn cgroup_resources(pod: &Pod) -> ResourceRequirements {
    let spec = spec_of(pod);
    let has_limit = |resources: &Option<ResourceRequirements>, name: &str| {
        resources.as_ref().and_then(|r| r.limits.as_ref()).is_some_and(|limits| limits.contains_key(name))
    };
    let is_limited = |name: &str| {
        let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        has_limit(&spec.resources, name) || containers.all(|c| has_limit(&c.resources, name))
    };
    let json = resources_json(&spec);
    ResourceRequirements {
        requests: total(&json, "requests", is_shared),
        limits: total(&json, "limits", |name| is_shared(name) && is_limited(name)),
        claims: None,
    }
}

/// Returns the fields of a spec that determine the pod's totals.
fn resources_json(spec: &PodSpec) -> Value {
    let list = |containers: &[Container]| -> Value {
        containers
            .iter()
            .map(|c| json!({"resources": c.resources, "restartPolicy": c.restart_policy}))
            .collect()
    };
    let init = list(spec.init_containers.as_deref().unwrap_or_default());
    json!({"containers": list(&spec.containers), "initContainers": init, "resources": spec.resources, "overhead": spec.overhead})
}

fn total(spec: &Value, field: &str, is_included: impl Fn(&str) -> bool) -> Option<ResourceList> {
    let amounts = of_pod(spec, field).into_iter().filter(|(name, _)| is_included(name));
    let list: ResourceList = amounts.map(|(name, amount)| (name, quantity::canonical(amount))).collect();
    Some(list).filter(|list| !list.is_empty())
}
