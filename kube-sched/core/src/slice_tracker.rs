//! Tracks ResourceSlices and DeviceTaintRules. The snapshot receives the slices with the rules' taints applied.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::resource::v1::{
    AllocationResult, Device, DeviceRequestAllocationResult, DeviceTaint, ResourceSlice, ResourceSliceSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Deserialize;

use crate::has_metadata::HasMetadata;
use crate::selector::single_node_selector;
use crate::snapshot::DevicePlan;

/// A DeviceTaintRule, which `k8s-openapi` has only for some releases.
#[derive(Debug, Deserialize)]
pub struct TaintRule {
    metadata: ObjectMeta,
    spec: DeviceTaintRuleSpec,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DeviceTaintRuleSpec {
    /// The devices that the DeviceTaintRule applies to; `None` selects no devices.
    device_selector: Option<DeviceTaintSelector>,
    taint: DeviceTaint,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
struct DeviceTaintSelector {
    driver: Option<String>,
    pool: Option<String>,
    device: Option<String>,
}

impl HasMetadata for TaintRule {
    fn object_meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl DeviceTaintRuleSpec {
    fn selects(&self, slice: &ResourceSliceSpec, device: &str) -> bool {
        let Some(selector) = &self.device_selector else { return false };
        selector.driver.as_ref().is_none_or(|driver| *driver == slice.driver)
            && selector.pool.as_ref().is_none_or(|pool| *pool == slice.pool.name)
            && selector.device.as_ref().is_none_or(|name| name == device)
    }

    fn selects_any(&self, slice: &ResourceSliceSpec) -> bool {
        slice.devices.iter().flatten().any(|device| self.selects(slice, &device.name))
    }
}

/// The published ResourceSlices and the DeviceTaintRules, each by name.
#[derive(Debug, Default)]
pub struct ResourceSliceTracker {
    slices: BTreeMap<String, ResourceSlice>,
    rules: BTreeMap<String, DeviceTaintRuleSpec>,
}

impl ResourceSliceTracker {
    pub fn set_slice(&mut self, name: &str, slice: Option<ResourceSlice>) {
        match slice {
            Some(slice) => self.slices.insert(name.to_owned(), slice),
            None => self.slices.remove(name),
        };
    }

    /// Stores or removes a DeviceTaintRule, and returns the names of the slices whose taints may have changed.
    pub fn set_rule(&mut self, name: &str, rule: Option<TaintRule>) -> Vec<String> {
        let new = rule.map(|rule| rule.spec);
        let old = match new.clone() {
            Some(new) => self.rules.insert(name.to_owned(), new),
            None => self.rules.remove(name),
        };
        if old == new {
            return Vec::new();
        }

        let mut affected = Vec::new();
        for (name, slice) in &self.slices {
            if old.iter().chain(&new).any(|rule| rule.selects_any(&slice.spec)) {
                affected.push(name.clone());
            }
        }
        affected
    }

    /// Returns a ResourceSlice with the taints of matching DeviceTaintRules applied.
    pub fn patched_slice(&self, name: &str) -> Option<ResourceSlice> {
        let published = self.slices.get(name)?;
        let mut slice = published.clone();
        for device in slice.spec.devices.iter_mut().flatten() {
            for rule in self.rules.values().filter(|rule| rule.selects(&published.spec, &device.name)) {
                device.taints.get_or_insert_default().push(rule.taint.clone());
            }
        }
        Some(slice)
    }

    /// Returns a pod's planned DRA allocations with the devices' binding conditions and `bindsToNode`
    /// applied. Scheduling decisions do not depend on these fields.
    pub fn with_binding_conditions(&self, plan: &DevicePlan, node: &str, now: Timestamp) -> DevicePlan {
        let mut plan = plan.clone();
        for allocation in plan.claims.iter_mut().filter_map(|planned| planned.allocation.as_mut()) {
            self.add_binding_conditions(allocation, node, now);
        }
        plan
    }

    fn add_binding_conditions(&self, allocation: &mut AllocationResult, node: &str, now: Timestamp) {
        for result in allocation.devices.iter_mut().flat_map(|devices| devices.results.iter_mut().flatten()) {
            let Some(device) = self.device(result) else { continue };
            result.binding_conditions.clone_from(&device.binding_conditions);
            result.binding_failure_conditions.clone_from(&device.binding_failure_conditions);
            if device.binding_conditions.is_some() {
                allocation.allocation_timestamp = Some(Time(now));
            }
            if device.binds_to_node == Some(true) {
                allocation.node_selector = Some(single_node_selector(node));
            }
        }
    }

    /// Looks up an allocated device in the newest pool generation that has it.
    fn device(&self, result: &DeviceRequestAllocationResult) -> Option<&Device> {
        let specs = self.slices.values().map(|slice| &slice.spec);
        let pool = specs.filter(|spec| spec.pool.name == result.pool && spec.driver == result.driver);
        let found = pool.filter_map(|spec| {
            let device = spec.devices.as_ref()?.iter().find(|device| device.name == result.device)?;
            Some((spec.pool.generation, device))
        });
        found.max_by_key(|(generation, _)| *generation).map(|(_, device)| device)
    }
}
