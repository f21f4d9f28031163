//! ResourceSlices as drivers publish them and DeviceTaintRules. The snapshot gets the slices with the rules' taints in them.

use std::collections::BTreeMap;

use k8s_openapi::api::resource::v1::{
    AllocationResult, Device, DeviceRequestAllocationResult, DeviceTaint, ResourceSlice, ResourceSliceSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Deserialize;

use super::watched::Described;
use crate::Clock;
use crate::selector::only_node;
use crate::snapshot::DevicePlan;

/// A DeviceTaintRule, which `k8s-openapi` has only for some releases.
#[derive(Debug, Deserialize)]
pub(super) struct TaintRule {
    metadata: ObjectMeta,
    spec: RuleSpec,
}

#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RuleSpec {
    /// None selects no device.
    device_selector: Option<Selector>,
    taint: DeviceTaint,
}

#[derive(Debug, Clone, PartialEq, Deserialize)]
struct Selector {
    driver: Option<String>,
    pool: Option<String>,
    device: Option<String>,
}

impl Described for TaintRule {
    fn described(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl RuleSpec {
    fn selects(&self, slice: &ResourceSliceSpec, device: &str) -> bool {
        let fits = |wanted: &Option<String>, name: &str| wanted.as_ref().is_none_or(|wanted| wanted == name);
        self.device_selector.as_ref().is_some_and(|wanted| {
            fits(&wanted.driver, &slice.driver)
                && fits(&wanted.pool, &slice.pool.name)
                && fits(&wanted.device, device)
        })
    }
}

/// Both by name.
#[derive(Debug, Default)]
pub(super) struct Slices {
    slices: BTreeMap<String, ResourceSlice>,
    rules: BTreeMap<String, RuleSpec>,
}

impl Slices {
    pub(super) fn set_slice(&mut self, name: &str, slice: Option<ResourceSlice>) {
        match slice {
            Some(slice) => self.slices.insert(name.to_owned(), slice),
            None => self.slices.remove(name),
        };
    }

    /// Returns the names of the slices whose taints may be others now.
    pub(super) fn set_rule(&mut self, name: &str, rule: Option<TaintRule>) -> Vec<String> {
        let new = rule.map(|rule| rule.spec);
        let old = match new.clone() {
            Some(new) => self.rules.insert(name.to_owned(), new),
            None => self.rules.remove(name),
        };
        let changed: Vec<_> = old.iter().chain(&new).filter(|_| old != new).collect();
        let is_concerned = |spec: &ResourceSliceSpec| {
            spec.devices
                .iter()
                .flatten()
                .any(|device| changed.iter().any(|rule| rule.selects(spec, &device.name)))
        };
        self.slices
            .iter()
            .filter(|(_, slice)| is_concerned(&slice.spec))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// A slice with the taints of the rules.
    pub(super) fn tainted(&self, name: &str) -> Option<ResourceSlice> {
        let published = self.slices.get(name)?;
        let mut slice = published.clone();
        for device in slice.spec.devices.iter_mut().flatten() {
            for rule in self.rules.values().filter(|rule| rule.selects(&published.spec, &device.name)) {
                device.taints.get_or_insert_default().push(rule.taint.clone());
            }
        }
        Some(slice)
    }

    /// A plan with what its devices demand of a binding, which no decision depends on.
    pub(super) fn complete(&self, plan: &DevicePlan, node: &str, clock: Clock) -> DevicePlan {
        let mut plan = plan.clone();
        for allocation in plan.claims.iter_mut().filter_map(|planned| planned.allocation.as_mut()) {
            self.demand(allocation, node, clock);
        }
        plan
    }

    fn demand(&self, allocation: &mut AllocationResult, node: &str, clock: Clock) {
        for result in allocation.devices.iter_mut().flat_map(|devices| devices.results.iter_mut().flatten()) {
            let Some(device) = self.device(result) else { continue };
            result.binding_conditions.clone_from(&device.binding_conditions);
            result.binding_failure_conditions.clone_from(&device.binding_failure_conditions);
            if device.binding_conditions.is_some() {
                allocation.allocation_timestamp = Some(Time(clock.now()));
            }
            if device.binds_to_node == Some(true) {
                allocation.node_selector = Some(only_node(node));
            }
        }
    }

    /// As the newest generation of its pool has it.
    fn device(&self, result: &DeviceRequestAllocationResult) -> Option<&Device> {
        let specs = self.slices.values().map(|slice| &slice.spec);
        let pool = specs.filter(|spec| spec.pool.name == result.pool && spec.driver == result.driver);
        let found = pool.filter_map(|spec| {
            Some((spec.pool.generation, spec.devices.as_ref()?.iter().find(|one| one.name == result.device)?))
        });
        found.max_by_key(|(generation, _)| *generation).map(|(_, device)| device)
    }
}
