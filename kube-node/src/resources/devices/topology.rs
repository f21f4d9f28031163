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
        for (container, _, resource, count) in self.device_requests(pod) {
            let units = units(&self.state.lock(), &uid, &resource);
            if units.all.iter().any(|nodes| !nodes.is_empty()) {
                inventory.requests.entry(container).or_default().insert(resource.clone(), count as i64);
                inventory.units.insert(resource, units);
            }
        }
        inventory
    }
}

/// Returns the devices of a resource. For a pod that already has some, only those count as free.
fn units(state: &DeviceManagerState, uid: &str, resource: &str) -> Units {
    let mut owners = BTreeMap::<&str, &str>::new();
    for (owner, containers) in &state.allocations {
        let grants = containers.values().flatten().filter(|grant| grant.resource == resource);
        owners.extend(grants.flat_map(|grant| &grant.ids).map(|id| (id.as_str(), owner.as_str())));
    }
    let has_own = owners.values().any(|owner| *owner == uid);
    let devices = || state.resources.get(resource).into_iter().flat_map(|entry| &entry.devices);
    let free = devices().filter(|(id, device)| match owners.get(id.as_str()) {
        Some(owner) => *owner == uid,
        None => device.is_healthy && !has_own,
    });
    Units {
        all: devices().map(|(_, device)| device.nodes()).collect(),
        free: free.map(|(_, device)| device.nodes()).collect(),
        reusable: Vec::new(),
    }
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
    let aligned =
        free.iter().filter(|(id, device)| reusable.contains(*id) || device.nodes().intersects(affinity));
    let aligned: BTreeSet<String> = aligned.map(|(id, _)| id.clone()).collect();
    if aligned.len() < size {
        return aligned;
    }
    free.retain(|id, _| aligned.contains(id));
    reusable.clone()
}
