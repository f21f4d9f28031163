//! The DRA state of the snapshot: devices, ResourceClaims and allocations.

mod attributes;
mod capacity;
mod classes;
mod plan;
mod pool;
mod state;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceClaim, DeviceClass, DeviceClassSpec, DeviceRequestAllocationResult,
    ResourceClaim, ResourceClaimSpec,
};

use super::Snapshot;

pub use attributes::{DeviceAttributeMap, DeviceAttributeValue, DeviceFacts};
pub(crate) use capacity::{ConsumableCapacity, DeviceShares};
pub(crate) use classes::EXTENDED_CLAIM_ANNOTATION;
pub use classes::extended_claim_owner;
pub use plan::{DevicePlan, PlannedClaim};
pub(crate) use pool::node_selector_matches;
pub(crate) use pool::{Counters, Device, DeviceNodeAccess, Pool, PoolId, Slice};
pub use state::Devices;
pub use state::ResourceClaimChange;

/// Identifies a device by its pool and name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct DeviceId {
    /// The device's resource pool.
    pub pool: PoolId,
    /// The device's name.
    pub name: Arc<str>,
}

impl fmt::Display for DeviceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.pool, self.name)
    }
}

/// A claim's key, `namespace/name`.
pub fn claim_key(claim: &ResourceClaim) -> Arc<str> {
    let metadata = &claim.metadata;
    let namespace = metadata.namespace.as_deref().unwrap_or("default");
    format!("{namespace}/{}", metadata.name.as_deref().unwrap_or_default()).into()
}

/// Returns a claim's `spec.devices`. Only some versions of k8s-openapi have an optional `spec`, and `from` takes both.
pub(crate) fn device_claim(claim: &ResourceClaim) -> Option<&DeviceClaim> {
    Option::<&ResourceClaimSpec>::from(&claim.spec)?.devices.as_ref()
}

pub(crate) fn class_spec(class: &DeviceClass) -> Option<&DeviceClassSpec> {
    Option::from(&class.spec)
}

/// Returns a claim's `status.allocation`, if it is allocated.
pub fn allocation(claim: &ResourceClaim) -> Option<&AllocationResult> {
    claim.status.as_ref()?.allocation.as_ref()
}

fn device_id(result: &DeviceRequestAllocationResult) -> DeviceId {
    let pool = PoolId { driver: result.driver.as_str().into(), name: result.pool.as_str().into() };
    DeviceId { pool, name: result.device.as_str().into() }
}

impl Snapshot {
    /// The DRA state: devices and ResourceClaims.
    #[must_use]
    pub fn devices(&self) -> &Devices {
        &self.devices
    }

    /// Returns mutable access to devices and ResourceClaims. Copies of the snapshot are unaffected.
    pub fn devices_mut(&mut self) -> &mut Devices {
        Arc::make_mut(&mut self.devices)
    }
}
