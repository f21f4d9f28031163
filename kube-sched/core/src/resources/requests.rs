//! A pod's effective resource requests, from its containers, init containers, sidecars, pod-level requests,
//! overhead and in-place resizes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube_api_values::totals::{PodResourceTotal, ResourceRequirement, is_shared};

use super::Resources;
use crate::Error;
use crate::defaults::{default_pod_spec, is_stored};

/// The CPU that scoring assumes for a container without a CPU request, in millicores.
const DEFAULT_MILLI_CPU: i64 = 100;
/// The memory that scoring assumes for a container without a memory request, in bytes.
const DEFAULT_MEMORY: i64 = 200 * 1024 * 1024;

/// The resources for which a container without a request gets the default one.
#[derive(Clone, Copy)]
struct DefaultRequests {
    cpu: bool,
    memory: bool,
}

impl DefaultRequests {
    const NONE: Self = Self { cpu: false, memory: false };
    const ALL: Self = Self { cpu: true, memory: true };
}

/// The effective requests of a pod, as used by filters.
///
/// Container and sidecar requests are summed; regular init containers raise the sum to their peak; pod-level
/// requests replace the sum for the resources that they specify; overhead is added last. In a pod without
/// a `resourceVersion`, a limit without a request counts as the request.
///
/// # Errors
/// [`Error::Quantity`] when a quantity of the pod is malformed.
pub fn effective_requests(pod: &Pod) -> Result<Resources, Error> {
    requests_of_defaulted(&defaulted(pod))
}

pub(crate) fn requests_of_defaulted(pod: &Pod) -> Result<Resources, Error> {
    total(pod, DefaultRequests::NONE)
}

/// Applies the API server's defaults to a pod that no server has stored.
fn defaulted(pod: &Pod) -> Cow<'_, Pod> {
    let mut pod = Cow::Borrowed(pod);
    if !is_stored(&pod.metadata)
        && let Some(spec) = &mut pod.to_mut().spec
    {
        default_pod_spec(spec);
    }
    pod
}

/// The [`effective_requests`] of a pod, with a small default for each container that requests no CPU or memory. An
/// explicit zero is kept. In a pod with pod-level requests, no default applies to a resource that the pod or any
/// container specifies.
///
/// # Errors
/// [`Error::Quantity`] when a quantity of the pod is malformed.
pub fn nonzero_requests(pod: &Pod) -> Result<Resources, Error> {
    nonzero_requests_of_defaulted(&defaulted(pod))
}

pub(crate) fn nonzero_requests_of_defaulted(pod: &Pod) -> Result<Resources, Error> {
    let Some(spec) = &pod.spec else {
        return Ok(Resources::default());
    };

    let has_pod_level_requests = pod_level_names(spec).next().is_some();
    let defaults = if has_pod_level_requests {
        DefaultRequests {
            cpu: !specifies_resource(pod, spec, "cpu"),
            memory: !specifies_resource(pod, spec, "memory"),
        }
    } else {
        DefaultRequests::ALL
    };
    total(pod, defaults)
}

/// Like [`nonzero_requests`], but counts only containers and overhead, ignoring pod-level requests.
pub(crate) fn nonzero_requests_of_containers(pod: &Pod) -> Result<Resources, Error> {
    let Some(spec) = &pod.spec else {
        return Ok(Resources::default());
    };
    let mut sum = sum_container_requests(pod, spec, DefaultRequests::ALL)?;
    if let Some(overhead) = &spec.overhead {
        sum.add(&Resources::parse(overhead)?);
    }
    Ok(sum)
}

/// Returns the names of the supported resources in the pod-level requests.
fn pod_level_names(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let requests = spec.resources.iter().flat_map(|resources| resources.requests.iter().flatten());
    let names = requests.map(|(name, _)| name.as_str());
    names.filter(|name| is_shared(name))
}

/// Whether the pod-level requests, the overhead, a container or a container status specifies the resource.
fn specifies_resource(pod: &Pod, spec: &PodSpec, resource: &str) -> bool {
    if pod_level_names(spec).any(|name| name == resource)
        || spec.overhead.as_ref().is_some_and(|overhead| overhead.contains_key(resource))
    {
        return true;
    }

    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    if containers.any(|container| requests_resource(container.resources.as_ref(), resource)) {
        return true;
    }

    let Some(status) = &pod.status else { return false };
    let mut statuses = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    statuses.any(|status| requests_resource(status.resources.as_ref(), resource))
}

fn requests_resource(resources: Option<&ResourceRequirements>, name: &str) -> bool {
    resources
        .and_then(|resources| resources.requests.as_ref())
        .is_some_and(|requests| requests.contains_key(name))
}

fn total(pod: &Pod, defaults: DefaultRequests) -> Result<Resources, Error> {
    let Some(spec) = &pod.spec else {
        return Ok(Resources::default());
    };
    let mut sum = sum_container_requests(pod, spec, defaults)?;
    if let Some(requests) = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()) {
        let level = pod_level_requests(pod, requests)?;
        for name in pod_level_names(spec) {
            *sum.amount_mut(name) = level.get(name);
        }
    }
    if let Some(overhead) = &spec.overhead {
        sum.add(&Resources::parse(overhead)?);
    }
    Ok(sum)
}

/// Returns the pod-level requests. During an in-place resize, these are the maximum of the desired, allocated
/// and actual requests.
fn pod_level_requests(pod: &Pod, desired: &BTreeMap<String, Quantity>) -> Result<Resources, Error> {
    let Some(status) = &pod.status else { return Resources::parse(desired) };
    let Some(actual) = status.resources.as_ref().and_then(|resources| resources.requests.as_ref()) else {
        return Resources::parse(desired);
    };

    let mut requests = Resources::parse(actual)?;
    if let Some(allocated) = &status.allocated_resources {
        requests.max(&Resources::parse(allocated)?);
    }
    if !is_resize_infeasible(pod) {
        requests.max(&Resources::parse(desired)?);
    }
    Ok(requests)
}

fn sum_container_requests(pod: &Pod, spec: &PodSpec, defaults: DefaultRequests) -> Result<Resources, Error> {
    let status = pod.status.as_ref();
    let running = status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    let running_init =
        status.and_then(|status| status.init_container_statuses.as_deref()).unwrap_or_default();
    let infeasible = is_resize_infeasible(pod);

    let mut sum = PodResourceTotal::default();
    for container in spec.init_containers.iter().flatten() {
        let requests = container_requests(container, running_init, infeasible, defaults)?;

        // A sidecar keeps running beside all later containers, while a regular init container ends before the next.
        let is_sidecar = container.restart_policy.as_deref() == Some("Always");
        if is_sidecar {
            sum.stays(&requests);
        } else {
            sum.ends(requests);
        }
    }
    for container in &spec.containers {
        sum.stays(&container_requests(container, running, infeasible, defaults)?);
    }
    Ok(sum.total())
}

impl ResourceRequirement for Resources {
    fn add(&mut self, other: &Self) {
        Self::add(self, other);
    }

    fn raise(&mut self, other: &Self) {
        Self::max(self, other);
    }
}

/// Whether the kubelet has marked the pod's pending resize as `Infeasible`.
fn is_resize_infeasible(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| {
        condition.type_ == "PodResizePending" && condition.reason.as_deref() == Some("Infeasible")
    })
}

/// Returns a container's requests. During an in-place resize, these are the maximum of the desired, allocated
/// and actual requests.
fn container_requests(
    container: &Container,
    statuses: &[ContainerStatus],
    infeasible: bool,
    defaults: DefaultRequests,
) -> Result<Resources, Error> {
    let mut desired = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let mut actual = None;
    let mut allocated = None;
    if let Some(status) = statuses.iter().find(|status| status.name == container.name)
        && let Some(resources) = &status.resources
    {
        actual = resources.requests.as_ref();
        allocated = status.allocated_resources.as_ref();
        // The desired requests of an infeasible resize never take effect.
        if infeasible {
            desired = None;
        }
    }

    let lists = [desired, actual, allocated];
    let mut requests = Resources::default();
    for list in lists.into_iter().flatten() {
        requests.max(&Resources::parse(list)?);
    }

    // An explicit zero is kept, so the lists decide and not the amounts.
    let is_requested = |name: &str| lists.iter().flatten().any(|list| list.contains_key(name));
    if defaults.cpu && !is_requested("cpu") {
        requests.base.milli_cpu = DEFAULT_MILLI_CPU;
    }
    if defaults.memory && !is_requested("memory") {
        requests.base.memory = DEFAULT_MEMORY;
    }
    Ok(requests)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requests(spec: serde_json::Value) -> Resources {
        let pod: Pod =
            serde_json::from_value(serde_json::json!({"metadata": {"name": "p"}, "spec": spec})).unwrap();
        effective_requests(&pod).unwrap()
    }

    fn container(cpu: &str, memory: &str) -> serde_json::Value {
        serde_json::json!({"name": "c", "resources": {"requests": {"cpu": cpu, "memory": memory}}})
    }

    fn check(spec: serde_json::Value, milli_cpu: i64, memory: i64) {
        let found = requests(spec.clone()).base;
        assert_eq!((found.milli_cpu, found.memory), (milli_cpu, memory), "{spec}");
    }

    #[test]
    fn requests_sum_containers_and_take_init_container_peak() {
        let sidecar = |cpu: &str| serde_json::json!({"name": "s", "restartPolicy": "Always", "resources": {"requests": {"cpu": cpu}}});
        check(serde_json::json!({"containers": [container("1", "10"), container("500m", "5")]}), 1500, 15);
        check(
            serde_json::json!({"containers": [container("1", "10")], "initContainers": [container("2", "5"), container("3", "1")]}),
            3000,
            10,
        );
        check(
            serde_json::json!({"containers": [container("1", "10")], "initContainers": [sidecar("1"), container("3", "1")]}),
            4000,
            10,
        );
        check(
            serde_json::json!({"containers": [container("1", "10")], "initContainers": [container("1", "1"), sidecar("1")]}),
            2000,
            10,
        );
        check(
            serde_json::json!({"containers": [container("1", "10")], "overhead": {"cpu": "250m"}}),
            1250,
            10,
        );
        check(
            serde_json::json!({"containers": [container("1", "10")], "resources": {"requests": {"cpu": "4"}}}),
            4000,
            10,
        );
    }

    #[test]
    fn resize_counts_desired_requests_unless_infeasible() {
        let resizing = |reason: &str| -> Pod {
            serde_json::from_value(serde_json::json!({"metadata": {}, "spec": {"containers": [container("4", "1")]}, "status": {
                "conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}],
                "containerStatuses": [{"name": "c", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                    "resources": {"requests": {"cpu": "1"}}, "allocatedResources": {"cpu": "2"}}]}}))
            .unwrap()
        };
        assert_eq!(effective_requests(&resizing("Deferred")).unwrap().base.milli_cpu, 4000);
        assert_eq!(effective_requests(&resizing("Infeasible")).unwrap().base.milli_cpu, 2000);
    }

    #[test]
    fn pod_level_requests_override_container_sum() {
        let level = |requests: serde_json::Value| {
            serde_json::json!({"containers": [container("1", "10"), container("1", "10")], "resources": {"requests": requests},
                "overhead": {"cpu": "250m", "memory": "1"}})
        };
        check(level(serde_json::json!({"cpu": "1", "memory": "5"})), 1250, 6);
        check(level(serde_json::json!({"memory": "50"})), 2250, 51);
        let pages = requests(level(serde_json::json!({"hugepages-2Mi": "4Mi", "example.com/gpu": "1"})));
        assert_eq!(pages.get("hugepages-2Mi"), 4 << 20);
        assert_eq!(pages.get("example.com/gpu"), 0, "only some resources can be shared by a pod");
    }

    #[test]
    fn resize_applies_to_sidecars_and_init_containers() {
        let status = |name: &str| {
            serde_json::json!({"name": name, "image": "", "imageID": "", "ready": true, "restartCount": 0,
                "resources": {"requests": {"cpu": "5"}}})
        };
        let resources = serde_json::json!({"requests": {"cpu": "1"}});
        let pod = |restart: &str| -> Pod {
            let init = serde_json::json!({"name": "i", "resources": resources, "restartPolicy": restart});
            serde_json::from_value(serde_json::json!({"metadata": {},
                "spec": {"containers": [{"name": "c", "resources": resources}], "initContainers": [init]},
                "status": {"initContainerStatuses": [status("i")], "containerStatuses": [status("other")]}}))
            .unwrap()
        };
        assert_eq!(effective_requests(&pod("Always")).unwrap().base.milli_cpu, 6000);
        assert_eq!(effective_requests(&pod("Never")).unwrap().base.milli_cpu, 5000);
    }

    #[test]
    fn nonzero_requests_default_missing_cpu_and_memory() {
        let check = |spec: serde_json::Value, milli_cpu: i64, memory: i64| {
            let pod: Pod = serde_json::from_value(serde_json::json!({"metadata": {}, "spec": spec})).unwrap();
            let found = nonzero_requests(&pod).unwrap().base;
            assert_eq!((found.milli_cpu, found.memory), (milli_cpu, memory), "{spec}");
        };
        let idle = || serde_json::json!([{"name": "a"}, {"name": "b"}]);
        check(serde_json::json!({"containers": idle()}), 200, 2 * DEFAULT_MEMORY);
        check(serde_json::json!({"containers": [container("0", "0")]}), 0, 0);
        let half = serde_json::json!([container("1", "0"), {"name": "b"}]);
        check(serde_json::json!({"containers": half}), 1100, DEFAULT_MEMORY);
        let level = |requests: serde_json::Value| serde_json::json!({"requests": requests});
        let cpu_only = level(serde_json::json!({"cpu": "3"}));
        check(serde_json::json!({"containers": idle(), "resources": cpu_only}), 3000, 2 * DEFAULT_MEMORY);
        check(serde_json::json!({"containers": half, "resources": cpu_only}), 3000, 0);
        let none: Pod =
            serde_json::from_value(serde_json::json!({"metadata": {}, "spec": {"containers": idle()}}))
                .unwrap();
        assert!(effective_requests(&none).unwrap().is_empty());
    }
}
