//! Allocates devices to the containers of a new pod.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Pod};

use super::{
    allocation::DeviceAllocation,
    manager::{AllocationsByContainer, DeviceManager, DeviceManagerState, RegisteredPlugin},
    selection::{DeviceInfo, select_devices},
    topology::align,
};
use crate::{
    Error, Result,
    host::node_set::NodeSet,
    pod::{quantity, spec::extended_requests, uid::PodUid},
};

/// A container's request for the devices of one resource.
pub(super) struct DeviceRequest {
    pub(super) container: String,
    /// Whether the container exits before the next one starts, which can then reuse its devices. A sidecar does not.
    is_init: bool,
    pub(super) resource: String,
    pub(super) count: usize,
}

/// The devices of one resource that a container can get, and the plugin that allocates them.
#[derive(Default)]
struct AvailableDevices {
    free: BTreeMap<String, DeviceInfo>,
    plugin: Option<RegisteredPlugin>,
}

/// The number of devices of one resource that a pod needs.
#[derive(Default)]
struct Demand {
    /// The largest request of an init container.
    init: usize,
    /// The sum of the requests of all other containers.
    running: usize,
}

impl DeviceManager {
    /// Allocates the devices that a new pod requests. An error is the reason for rejecting the pod.
    pub(crate) async fn admit(&self, pod: &Pod) -> Result<()> {
        self.admit_aligned(pod, &BTreeMap::new()).await
    }

    /// Like `admit`, but takes each container's devices from its NUMA nodes in `affinities` first.
    pub(crate) async fn admit_aligned(
        &self,
        pod: &Pod,
        affinities: &BTreeMap<String, NodeSet>,
    ) -> Result<()> {
        let requests = self.device_requests(pod);
        if requests.is_empty() {
            return Ok(());
        }

        let _guard = self.allocation_lock.lock().await;
        let uid = PodUid::of(pod);
        // Discard any allocation from a previous kubelet that exited before it could report the pod's status.
        self.state.lock().allocations.remove(&uid);

        let mut allocations = AllocationsByContainer::new();
        let mut reusable_by_resource = BTreeMap::<String, BTreeSet<String>>::new();
        for request in requests {
            let reusable = reusable_by_resource.entry(request.resource.clone()).or_default();
            let affinity = affinities.get(&request.container).copied();
            let allocation = self.allocate(&request, reusable, affinity, &allocations).await?;
            if request.is_init {
                reusable.extend(allocation.ids.iter().cloned());
            } else {
                reusable.retain(|id| !allocation.ids.contains(id));
            }
            allocations.entry(request.container).or_default().push(allocation);
        }

        self.state.lock().allocations.insert(uid.clone(), allocations);
        let saved = self.save().await;
        if saved.is_err() {
            // Roll back the allocation if the checkpoint cannot be written, since the next kubelet would
            // allocate the same devices to other pods.
            self.state.lock().allocations.remove(&uid);
        }
        saved
    }

    /// Returns whether a pod must wait for devices held by deleted or terminal pods. `is_active` reports
    /// whether a pod is still active.
    pub(crate) fn is_blocked_by_terminating_pods(&self, pod: &Pod, is_active: impl Fn(&str) -> bool) -> bool {
        // Count the devices needed by init containers and by app containers separately, because app
        // containers reuse those of init containers.
        let mut demands = BTreeMap::<String, Demand>::new();
        for request in self.device_requests(pod) {
            let demand = demands.entry(request.resource).or_default();
            if request.is_init {
                demand.init = demand.init.max(request.count);
            } else {
                demand.running += request.count;
            }
        }

        demands.into_iter().any(|(resource, demand)| {
            let available = self.available_devices(&resource, &BTreeSet::new(), &BTreeMap::new());
            available.free.len() < demand.init.max(demand.running)
                && self.is_held_by_inactive_pod(&resource, &is_active)
        })
    }

    fn is_held_by_inactive_pod(&self, resource: &str, is_active: impl Fn(&str) -> bool) -> bool {
        let state = self.state.lock();
        state.allocations.iter().any(|(uid, containers)| {
            let holds_some = containers.values().flatten().any(|allocation| allocation.resource == resource);
            holds_some && !is_active(uid.as_str())
        })
    }

    /// Lists a pod's requests for the resources of device plugins, in the order in which its containers start.
    pub(super) fn device_requests(&self, pod: &Pod) -> Vec<DeviceRequest> {
        let Some(spec) = &pod.spec else { return Vec::new() };
        let state = self.state.lock();

        let mut requests = Vec::new();
        for container in spec.init_containers.iter().flatten() {
            let is_init = container.restart_policy.as_deref() != Some("Always");
            let own = container_requests(&state, pod, container);
            requests.extend(own.into_iter().map(|request| DeviceRequest { is_init, ..request }));
        }
        for container in &spec.containers {
            requests.extend(container_requests(&state, pod, container));
        }
        requests
    }

    /// Chooses the devices for one request, and has their plugin allocate them. `own` has the allocations of the
    /// pod's earlier containers, which are not recorded yet.
    async fn allocate(
        &self,
        request: &DeviceRequest,
        reusable: &BTreeSet<String>,
        affinity: Option<NodeSet>,
        own: &AllocationsByContainer,
    ) -> Result<DeviceAllocation> {
        let AvailableDevices { mut free, plugin } = self.available_devices(&request.resource, reusable, own);
        let required = align(&mut free, reusable, affinity, request.count);
        let Some(plugin) = plugin else { return Err(too_few_devices(request, free.len())) };
        let Some(mut ids) = select_devices(&free, &required, request.count) else {
            return Err(too_few_devices(request, free.len()));
        };

        let must_include: Vec<String> = ids.iter().filter(|id| required.contains(*id)).cloned().collect();
        if plugin.options.get_preferred_allocation_available && must_include.len() < request.count {
            let available = free.keys().cloned().collect();
            let preferred =
                plugin.client.preferred_allocation(available, must_include.clone(), request.count).await?;
            // The plugin may name too few devices, or unknown ones, so the kubelet's own choice fills the gap.
            let candidates = must_include.into_iter().chain(preferred).chain(ids);
            ids = first_free(candidates, &free, request.count);
        }

        match plugin.client.allocate(ids.clone()).await {
            Ok(response) => Ok(DeviceAllocation::new(&request.resource, ids, response, plugin.options)),
            Err(error) => Err(Error::Failed(format!("Allocate failed due to {error}, which is unexpected"))),
        }
    }

    /// Returns the healthy devices that are unallocated or reusable from the same pod's init containers.
    fn available_devices(
        &self,
        resource: &str,
        reusable: &BTreeSet<String>,
        own: &AllocationsByContainer,
    ) -> AvailableDevices {
        let state = self.state.lock();
        let Some(entry) = state.resources.get(resource) else { return AvailableDevices::default() };

        let mut taken = BTreeSet::<&String>::new();
        for containers in state.allocations.values().chain([own]) {
            for allocation in containers.values().flatten() {
                if allocation.resource == resource {
                    taken.extend(&allocation.ids);
                }
            }
        }

        let mut free = BTreeMap::new();
        for (id, device) in &entry.devices {
            if device.is_healthy && (!taken.contains(id) || reusable.contains(id)) {
                free.insert(id.clone(), device.clone());
            }
        }
        AvailableDevices { free, plugin: entry.plugin.clone() }
    }
}

/// Returns a container's requests for the resources of device plugins, as those of an app container.
fn container_requests(state: &DeviceManagerState, pod: &Pod, container: &Container) -> Vec<DeviceRequest> {
    let Some(limits) = container.resources.as_ref().and_then(|resources| resources.limits.as_ref()) else {
        return Vec::new();
    };

    let mut requests = Vec::new();
    for (resource, amount) in limits {
        if !state.resources.contains_key(resource) {
            continue;
        }
        // An extended resource that a ResourceClaim backs comes from a DRA driver instead.
        if extended_requests(pod, container).any(|mapping| mapping.resource_name == *resource) {
            continue;
        }
        if let Ok(count) = usize::try_from(quantity::value(amount))
            && count > 0
        {
            requests.push(DeviceRequest {
                container: container.name.clone(),
                is_init: false,
                resource: resource.clone(),
                count,
            });
        }
    }
    requests
}

/// Returns the first `count` distinct candidates that are free.
fn first_free(
    candidates: impl Iterator<Item = String>,
    free: &BTreeMap<String, DeviceInfo>,
    count: usize,
) -> Vec<String> {
    let mut ids = Vec::new();
    let mut seen = BTreeSet::new();
    for id in candidates {
        if ids.len() == count {
            break;
        }
        if free.contains_key(&id) && seen.insert(id.clone()) {
            ids.push(id);
        }
    }
    ids
}

fn too_few_devices(request: &DeviceRequest, available: usize) -> Error {
    let DeviceRequest { resource, count, .. } = request;
    Error::Failed(format!(
        "Allocate failed due to requested number of devices unavailable for {resource}. \
         Requested: {count}, Available: {available}, which is unexpected"
    ))
}
