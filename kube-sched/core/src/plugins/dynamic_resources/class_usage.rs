//! Counts the devices behind an extended resource, for the plugins that score by utilization.

use std::cell::Cell;
use std::sync::Arc;

use super::selector::{BuiltinSelectors, DeviceSelector, MAX_SELECTOR_COST, SelectorCompiler};
use crate::node::NodeInfo;
use crate::snapshot::{Device, DeviceNodeAccess, Devices, Snapshot, class_spec};

/// The CEL cost that scoring one resource may take in one scheduling attempt, across all nodes.
const BUDGET: u64 = 20 * MAX_SELECTOR_COST;

/// The number of a class's devices on one node.
pub(crate) struct DeviceCounts {
    pub(crate) total: i64,
    pub(crate) allocated: i64,
}

/// The devices of the DeviceClass that provides an extended resource.
///
/// Selector errors are dropped here, because a score cannot fail: the resource is then scored by what the node
/// advertises. The `DynamicResources` filter evaluates the same selectors, and reports the errors that it meets.
pub(crate) struct ClassDevices<'a> {
    devices: &'a Devices,
    selectors: Vec<Arc<dyn DeviceSelector>>,
    budget: Cell<u64>,
}

impl<'a> ClassDevices<'a> {
    /// Returns `None` if no DeviceClass provides the resource, or one of its selectors does not compile.
    pub(crate) fn of_resource(snapshot: &'a Snapshot, resource: &str) -> Option<Self> {
        let devices = snapshot.devices();
        let class = class_spec(devices.class(snapshot.class_of_extended_resource(resource)?)?)?;
        let expressions = class.selectors.iter().flatten().filter_map(|selector| selector.cel.as_ref());
        let selectors = expressions.map(|cel| BuiltinSelectors.compile(&cel.expression).ok());
        Some(Self { devices, selectors: selectors.collect::<Option<_>>()?, budget: Cell::new(BUDGET) })
    }

    /// Counts the devices that a node can access. Returns `None` if a selector fails or the budget is spent.
    pub(crate) fn count_on(&self, node: &NodeInfo) -> Option<DeviceCounts> {
        let mut total = 0;
        let mut allocated = 0;
        for (id, pool) in self.devices.pools_for(&node.name) {
            let taken = self.devices.taken_of(id);
            for slice in pool.slices() {
                let is_per_device = slice.reachable == DeviceNodeAccess::PerDevice;
                let is_accessible = slice.reachable.is_reachable_from(node);
                for device in &slice.devices {
                    let is_reachable =
                        is_accessible || (is_per_device && device.reachable.is_reachable_from(node));
                    if !is_reachable || !self.selects(device)? {
                        continue;
                    }
                    total += 1;
                    if taken.is_some_and(|taken| taken.contains_key(&device.name)) {
                        allocated += 1;
                    }
                }
            }
        }
        Some(DeviceCounts { total, allocated })
    }

    /// Returns whether a device belongs to the class, or `None` if a selector cannot be evaluated.
    fn selects(&self, device: &Device) -> Option<bool> {
        for selector in &self.selectors {
            let mut budget = self.budget.get();
            let matches = selector.matches(&device.facts, &mut budget);
            self.budget.set(budget);
            if !matches.ok()? {
                return Some(false);
            }
        }
        Some(true)
    }
}
