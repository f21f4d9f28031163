//! All DRA devices and claims of a cluster, indexed for scheduling.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::resource::v1::{AllocationResult, DeviceClass, ResourceClaim, ResourceSlice};

use super::classes::DeviceClasses;
use super::plan::PendingAllocation;
use super::{
    DeviceId, DeviceNodeAccess, DevicePlan, DeviceShares, Pool, PoolId, Slice, allocation, claim_key,
    device_id,
};
use crate::defaults::{default_name, default_namespaced_name};
use crate::snapshot::map::CowMap;

/// The number of claims that hold each device of a pool, by device name. More than one if the device is
/// shared, or if other writers of claims have allocated it twice.
type DeviceRefCounts = BTreeMap<Arc<str>, u32>;
/// The number of ResourceSlices, by pool.
type SliceCountsByPool = BTreeMap<PoolId, usize>;

/// The DRA state: ResourceSlices, ResourceClaims and DeviceClasses. An empty one behaves as a cluster without devices.
#[derive(Clone, Default)]
pub struct Devices {
    claims: CowMap<Arc<str>, Arc<ResourceClaim>>,
    pub(super) classes: DeviceClasses,
    pools: CowMap<PoolId, Arc<Pool>>,
    /// The pool of each ResourceSlice, by slice name.
    slices: CowMap<Arc<str>, PoolId>,
    /// The pools with node-local slices, by node name.
    local: CowMap<Arc<str>, Arc<SliceCountsByPool>>,
    /// The pools with slices that are not local to one node.
    shared: Arc<SliceCountsByPool>,
    allocated: CowMap<PoolId, Arc<DeviceRefCounts>>,
    /// The allocations of devices with `allowMultipleAllocations`, which `allocated` counts too.
    shares: CowMap<DeviceId, DeviceShares>,
    /// The in-flight allocations, by claim key.
    pending: CowMap<Arc<str>, PendingAllocation>,
    /// The ResourceClaims to allocate and reserve for each pod, by pod key.
    plans: CowMap<Arc<str>, Arc<DevicePlan>>,
    counts: DraObjectCounts,
}

/// Whether an allocation starts or stops holding its devices.
#[derive(Clone, Copy)]
enum UsageChange {
    Allocate,
    Release,
}

/// The numbers of claims, slices and in-flight allocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct DraObjectCounts {
    claims: usize,
    slices: usize,
    pending: usize,
}

impl fmt::Debug for Devices {
    /// Prints only the counts, because the full state can be megabytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Devices").field(&self.counts).finish()
    }
}

/// The aspects of a ResourceClaim update that matter to queueing hints.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ResourceClaimChange {
    /// Whether the claim is new.
    pub created: bool,
    /// Whether the claim was deallocated.
    pub deallocated: bool,
    /// Whether the claim's status changed.
    pub status: bool,
}

impl Devices {
    /// Adds or replaces a ResourceClaim.
    pub fn upsert_claim(&mut self, mut claim: ResourceClaim) {
        default_namespaced_name(&mut claim.metadata);
        self.apply_claim(claim);
    }

    pub(crate) fn apply_claim(&mut self, claim: ResourceClaim) -> ResourceClaimChange {
        let key = claim_key(&claim);
        if self.pending.get(&*key).is_some_and(|pending| pending.is_superseded_by(&claim)) {
            self.clear_pending(&key);
        }

        let claim = Arc::new(claim);
        let old = self.claims.insert(Arc::clone(&key), Arc::clone(&claim));
        self.adjust_usage(allocation(&claim), UsageChange::Allocate);
        let Some(old) = old else {
            self.counts.claims += 1;
            return ResourceClaimChange { created: true, ..ResourceClaimChange::default() };
        };
        self.adjust_usage(allocation(&old), UsageChange::Release);
        ResourceClaimChange {
            created: false,
            deallocated: allocation(&old).is_some() && allocation(&claim).is_none(),
            status: old.status != claim.status,
        }
    }

    /// Removes the ResourceClaim `namespace/name`.
    pub fn remove_claim(&mut self, key: &str) {
        self.clear_pending(key);
        if let Some(claim) = self.claims.remove(key) {
            self.counts.claims -= 1;
            self.adjust_usage(allocation(&claim), UsageChange::Release);
        }
    }

    /// Adds or replaces a DeviceClass.
    pub fn upsert_class(&mut self, class: DeviceClass) {
        self.classes.set(&class.metadata.name.clone().unwrap_or_default(), Some(class));
    }

    /// Removes a DeviceClass.
    pub fn remove_class(&mut self, name: &str) {
        self.classes.set(name, None);
    }

    /// Adds or replaces a ResourceSlice.
    pub fn upsert_slice(&mut self, slice: &ResourceSlice) {
        let mut slice = Cow::Borrowed(slice);
        if slice.metadata.name.as_deref().is_none_or(str::is_empty) {
            default_name(&mut slice.to_mut().metadata);
        }
        let slice = Arc::new(Slice::parse(&slice));
        self.remove_slice(&slice.name);

        let mut pool = self.pools.remove(&slice.pool).unwrap_or_default();
        Arc::make_mut(&mut pool).insert(Arc::clone(&slice));
        self.pools.insert(slice.pool.clone(), pool);
        self.slices.insert(Arc::clone(&slice.name), slice.pool.clone());
        self.counts.slices += 1;
        self.index(&slice, 1);
    }

    /// Removes a ResourceSlice.
    pub fn remove_slice(&mut self, name: &str) {
        let Some(id) = self.slices.remove(name) else { return };
        let Some(mut pool) = self.pools.remove(&id) else { return };
        if let Some(slice) = Arc::make_mut(&mut pool).remove(name) {
            self.counts.slices -= 1;
            self.index(&slice, -1);
        }
        if !pool.is_empty() {
            self.pools.insert(id, pool);
        }
    }

    /// Adds `change` to the count of the slice's pool, in the index of its node or in that of the shared pools.
    fn index(&mut self, slice: &Slice, change: isize) {
        let DeviceNodeAccess::Node(node) = &slice.reachable else {
            adjust_slice_count(Arc::make_mut(&mut self.shared), &slice.pool, change);
            return;
        };
        let mut pools = self.local.remove(node).unwrap_or_default();
        adjust_slice_count(Arc::make_mut(&mut pools), &slice.pool, change);
        if !pools.is_empty() {
            self.local.insert(Arc::clone(node), pools);
        }
    }

    /// The ResourceClaim `namespace/name`.
    #[must_use]
    pub fn claim(&self, key: &str) -> Option<&Arc<ResourceClaim>> {
        self.claims.get(key)
    }

    /// The DeviceClass with this name.
    #[must_use]
    pub fn class(&self, name: &str) -> Option<&Arc<DeviceClass>> {
        self.classes.get(name)
    }

    /// The pools that may have devices for a node: first those with node-local slices, then the others, each
    /// sorted by name.
    pub(crate) fn pools_for(&self, node: &str) -> impl Iterator<Item = (&PoolId, &Arc<Pool>)> {
        let local = self.local.get(node).map(|pools| &**pools);
        let shared = self.shared.keys().filter(move |id| local.is_none_or(|pools| !pools.contains_key(*id)));
        let ids = local.into_iter().flat_map(|pools| pools.keys()).chain(shared);
        ids.filter_map(|id| Some((id, self.pools.get(id)?)))
    }

    /// A pool's allocated or about-to-be-allocated devices, each with its number of claims.
    pub(crate) fn taken_of(&self, pool: &PoolId) -> Option<&BTreeMap<Arc<str>, u32>> {
        self.allocated.get(pool).map(|ref_counts| &**ref_counts)
    }

    /// Returns the allocations that share a device, including those in flight.
    pub(crate) fn shares_of(&self, device: &DeviceId) -> Option<&DeviceShares> {
        self.shares.get(device)
    }

    /// Whether the ResourceClaim `namespace/name` has a pending allocation that is not in its status yet.
    #[must_use]
    pub(crate) fn is_pending(&self, claim: &str) -> bool {
        self.counts.pending > 0 && self.pending.get(claim).is_some()
    }

    /// Returns the ResourceClaims to allocate and reserve for the pod with this key.
    #[must_use]
    pub(crate) fn plan(&self, pod: &str) -> Option<&Arc<DevicePlan>> {
        self.plans.get(pod)
    }

    /// Stores the ResourceClaims to allocate and reserve for the pod with this key, and marks their devices
    /// as allocated.
    pub(crate) fn set_plan(&mut self, pod: &Arc<str>, plan: DevicePlan) {
        self.drop_plan(pod);
        for planned in &plan.claims {
            let Some(allocation) = &planned.allocation else { continue };
            let key = claim_key(&planned.claim);
            self.clear_pending(&key);
            self.adjust_usage(Some(allocation), UsageChange::Allocate);
            self.pending.insert(key, PendingAllocation::new(pod, planned, allocation.clone()));
            self.counts.pending += 1;
        }
        self.plans.insert(Arc::clone(pod), Arc::new(plan));
    }

    /// Forgets a pod's planned allocations, whether or not they were written to the API server. Devices whose
    /// allocation was written but not yet observed stay allocated.
    pub(crate) fn drop_plan(&mut self, pod: &str) {
        let Some(plan) = self.plans.remove(pod) else { return };
        for planned in &plan.claims {
            let key = claim_key(&planned.claim);
            if self.pending.get(&*key).is_some_and(|pending| *pending.pod == *pod && !pending.is_written()) {
                self.clear_pending(&key);
            }
        }
    }

    /// Removes a claim's in-flight allocation, and releases its hold on the devices.
    fn clear_pending(&mut self, claim: &str) {
        if self.counts.pending == 0 {
            return;
        }
        if let Some(pending) = self.pending.remove(claim) {
            self.counts.pending -= 1;
            self.adjust_usage(Some(&pending.allocation), UsageChange::Release);
        }
    }

    /// Counts an allocation's devices as used or as released. Admin access uses nothing.
    fn adjust_usage(&mut self, allocation: Option<&AllocationResult>, change: UsageChange) {
        let results = allocation.and_then(|allocation| allocation.devices.as_ref()?.results.as_deref());
        for result in results.unwrap_or_default().iter().filter(|result| result.admin_access != Some(true)) {
            let device = device_id(result);
            if result.share_id.is_some() {
                let mut shares = self.shares.remove(&device).unwrap_or_default();
                match change {
                    UsageChange::Allocate => shares.add(result),
                    UsageChange::Release => shares.remove(result),
                }
                if shares.count > 0 {
                    self.shares.insert(device.clone(), shares);
                }
            }
            self.adjust_ref_count(device, change);
        }
    }

    fn adjust_ref_count(&mut self, device: DeviceId, change: UsageChange) {
        let mut ref_counts = self.allocated.remove(&device.pool).unwrap_or_default();
        let all = Arc::make_mut(&mut ref_counts);
        let number = all.entry(Arc::clone(&device.name)).or_default();
        *number = match change {
            UsageChange::Allocate => number.saturating_add(1),
            UsageChange::Release => number.saturating_sub(1),
        };
        if *number == 0 {
            all.remove(&device.name);
        }
        if !ref_counts.is_empty() {
            self.allocated.insert(device.pool, ref_counts);
        }
    }
}

fn adjust_slice_count(pools: &mut SliceCountsByPool, pool: &PoolId, change: isize) {
    let slices = pools.entry(pool.clone()).or_default();
    *slices = slices.saturating_add_signed(change);
    if *slices == 0 {
        pools.remove(pool);
    }
}
