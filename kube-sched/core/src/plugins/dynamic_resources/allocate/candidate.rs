//! The devices that a search can choose from on one node.

use k8s_openapi::api::resource::v1::{DeviceTaint, DeviceToleration};

use super::super::DeviceFeatures;
use super::counters::AvailableCounters;
use super::requests::RequestAlternative;
use super::shared::SharedDevice;
use crate::node::NodeInfo;
use crate::snapshot::{Device, DeviceId, DeviceNodeAccess, Devices, Pool, PoolId, Slice};

/// A device that is accessible from the node.
pub(super) struct CandidateDevice<'a> {
    /// The index of the device's pool.
    pub(super) pool: usize,
    pub(super) slice: &'a Slice,
    pub(super) device: &'a Device,
    /// Whether another claim holds the whole device.
    allocated: bool,
    /// A bitmask of the claims in this search that hold the whole device.
    holders: u64,
    /// The remaining capacity, if the device allows multiple allocations.
    shared: Option<SharedDevice>,
}

pub(super) struct PoolWithCounters<'a> {
    pub(super) id: &'a PoolId,
    pub(super) pool: &'a Pool,
    pub(super) counters: Option<AvailableCounters>,
}

/// Returns the pools and devices that are accessible from the node, in the order in which they are tried.
pub(super) fn gather<'a>(
    devices: &'a Devices,
    features: DeviceFeatures,
    node: &NodeInfo,
) -> (Vec<PoolWithCounters<'a>>, Vec<CandidateDevice<'a>>) {
    let mut pools = Vec::new();
    let mut candidates = Vec::new();
    for (id, pool) in devices.pools_for(&node.name) {
        let taken = devices.taken_of(id);
        let index = pools.len();
        for slice in pool.slices() {
            let Some(accessible) = accessible_devices(slice, features, node) else { continue };

            // A pool is added with its first slice that applies to the node.
            if pools.len() == index {
                let mut counters = None;
                if features.partitionable_devices && !pool.counters().is_empty() {
                    counters = Some(AvailableCounters::new(pool, taken));
                }
                pools.push(PoolWithCounters { id, pool, counters });
            }

            candidates.reserve(accessible.len());
            for device in accessible {
                let mut shared = None;
                if device.facts.allows_multiple_allocations() {
                    let shares = devices.shares_of(&DeviceId { pool: id.clone(), name: device.name.clone() });
                    shared = Some(SharedDevice::new(device.facts.consumable_capacities(), shares));
                }
                // An allocation that is not a share holds the whole device.
                let claims = taken.and_then(|taken| taken.get(&device.name)).copied().unwrap_or(0);
                let allocated = claims > shared.as_ref().map_or(0, SharedDevice::shares);
                candidates.push(CandidateDevice {
                    pool: index,
                    slice,
                    device,
                    allocated,
                    holders: 0,
                    shared,
                });
            }
        }
    }

    // Prefer devices without binding conditions, which the pod would have to wait for.
    candidates.sort_by_key(|candidate| candidate.device.has_binding_conditions);
    (pools, candidates)
}

impl CandidateDevice<'_> {
    /// Whether the device is available to a claim's request. Admin access may use allocated devices, but not
    /// the same whole device twice in one claim.
    pub(super) fn is_free(&self, claim: usize, request: &RequestAlternative<'_>) -> bool {
        let is_free = if request.admin_access {
            self.holders & claim_bit(claim) == 0
        } else {
            !self.allocated && self.holders == 0
        };
        is_free && self.has_room(request)
    }

    /// Whether a shared device has enough capacity left for the request. True for other devices.
    pub(super) fn has_room(&self, request: &RequestAlternative<'_>) -> bool {
        self.shared.as_ref().is_none_or(|shared| {
            amounts(self.device, request).is_some_and(|amounts| shared.has_room(&amounts))
        })
    }

    /// Whether the device has a share already. It consumes its pool's counters only once.
    pub(super) fn has_shares(&self) -> bool {
        self.shared.as_ref().is_some_and(|shared| shared.shares() > 0)
    }

    pub(super) fn take(&mut self, claim: usize, request: &RequestAlternative<'_>) {
        match &mut self.shared {
            Some(shared) => shared.add_share(&amounts(self.device, request).unwrap_or_default()),
            None => self.holders |= claim_bit(claim),
        }
    }

    pub(super) fn release(&mut self, claim: usize, request: &RequestAlternative<'_>) {
        match &mut self.shared {
            Some(shared) => shared.remove_share(&amounts(self.device, request).unwrap_or_default()),
            None => self.holders &= !claim_bit(claim),
        }
    }
}

/// Returns the nano-units of each capacity that a request would consume; `None` if a request policy forbids it.
fn amounts(device: &Device, request: &RequestAlternative<'_>) -> Option<Vec<i128>> {
    let capacities = device.facts.consumable_capacities().iter();
    capacities.map(|capacity| Some(request.consumption(&device.facts, capacity)?.nanos())).collect()
}

/// Returns a claim's bit in the bitmask of the claims that hold a device. A pod has fewer than 64 claims; any
/// beyond would share the last bit, which is merely stricter than necessary.
fn claim_bit(claim: usize) -> u64 {
    const LAST_BIT: usize = u64::BITS as usize - 1;

    1 << claim.min(LAST_BIT)
}

/// Returns the slice's devices that are accessible from the node; `None` if the slice does not apply to the node.
fn accessible_devices<'a>(
    slice: &'a Slice,
    features: DeviceFeatures,
    node: &NodeInfo,
) -> Option<Vec<&'a Device>> {
    if slice.reachable.is_reachable_from(node) {
        return Some(slice.devices.iter().collect());
    }

    // Devices that select their nodes individually are part of `DRAPartitionableDevices`.
    let selects_per_device = slice.reachable == DeviceNodeAccess::PerDevice && features.partitionable_devices;
    if !selects_per_device {
        return None;
    }

    let accessible: Vec<_> =
        slice.devices.iter().filter(|device| device.reachable.is_reachable_from(node)).collect();
    if accessible.is_empty() { None } else { Some(accessible) }
}

pub(super) fn tolerates_all(taints: &[DeviceTaint], tolerations: &[DeviceToleration]) -> bool {
    let mut blocking =
        taints.iter().filter(|taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute"));
    blocking.all(|taint| tolerations.iter().any(|toleration| tolerates(toleration, taint)))
}

fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    // An empty effect or key matches all.
    let effect = toleration.effect.as_deref().unwrap_or_default();
    let key = toleration.key.as_deref().unwrap_or_default();
    if (!effect.is_empty() && effect != taint.effect) || (!key.is_empty() && key != taint.key) {
        return false;
    }

    match toleration.operator.as_deref().unwrap_or_default() {
        "" | "Equal" => {
            toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default()
        }
        "Exists" => true,
        _ => false,
    }
}
