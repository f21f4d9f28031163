//! The NUMA affinity of devices, for the topology manager.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;

use super::{
    manager::{DeviceManager, DeviceManagerState},
    selection::DeviceInfo,
};
use crate::{
    host::node_set::NodeSet,
    pod::spec::pod_ref,
    resources::resource_managers::{DeviceInventory, Units},
};

impl DeviceInfo {
    fn nodes(&self) -> NodeSet {
        self.numa_nodes.iter().filter_map(|id| u32::try_from(*id).ok()).collect()
    }
}

impl DeviceManager {
    /// Returns a pod's requests for the resources whose plugin reports NUMA nodes, and the devices of those.
    pub(crate) fn numa_inventory(&self, pod: &Pod) -> DeviceInventory {
        let mut inventory = DeviceInventory::default();
        let uid = pod_ref(pod).uid;
        for request in self.device_requests(pod) {
            let units = units(&self.state.lock(), &uid, &request.resource);
            if units.all.iter().any(|nodes| !nodes.is_empty()) {
                let counts = inventory.requests.entry(request.container).or_default();
                counts.insert(request.resource.clone(), request.count as i64);
                inventory.units.insert(request.resource, units);
            }
        }
        inventory
    }
}

/// Returns the devices of a resource. For a pod that already has some, only those count as free.
fn units(state: &DeviceManagerState, uid: &str, resource: &str) -> Units {
    let Some(entry) = state.resources.get(resource) else { return Units::default() };

    let mut owner_by_id = BTreeMap::<&str, &str>::new();
    for (owner, containers) in &state.allocations {
        for allocation in containers.values().flatten() {
            if allocation.resource == resource {
                owner_by_id.extend(allocation.ids.iter().map(|id| (id.as_str(), owner.as_str())));
            }
        }
    }
    let has_own = owner_by_id.values().any(|owner| *owner == uid);

    let mut units = Units::default();
    for (id, device) in &entry.devices {
        // A pod keeps the devices that it has, so its CPUs and memory must be aligned with exactly those.
        let is_free = match owner_by_id.get(id.as_str()) {
            Some(owner) => *owner == uid,
            None => device.is_healthy && !has_own,
        };
        units.all.push(device.nodes());
        if is_free {
            units.free.push(device.nodes());
        }
    }
    units
}

/// Narrows `free` to the reusable devices and those on `affinity`, if they are enough for `size`. Returns the
/// devices that must be chosen before any other.
pub(super) fn align(
    free: &mut BTreeMap<String, DeviceInfo>,
    reusable: &BTreeSet<String>,
    affinity: Option<NodeSet>,
    size: usize,
) -> BTreeSet<String> {
    let Some(affinity) = affinity else { return reusable.clone() };
    let aligned: BTreeSet<String> = free
        .iter()
        .filter(|(id, device)| reusable.contains(*id) || device.nodes().intersects(affinity))
        .map(|(id, _)| id.clone())
        .collect();

    // If the aligned devices are too few, the container gets all of them, and the rest from any NUMA node.
    if aligned.len() < size {
        return aligned;
    }

    // Otherwise the choice is among the aligned devices, and only the reusable ones take precedence.
    free.retain(|id, _| aligned.contains(id));
    reusable.clone()
}
