//! Builds a claim's `AllocationResult` from the selected devices.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceRequestAllocationResult,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::super::DeviceFeatures;
use super::AllocationError;
use super::requests::{ParsedClaim, RequestAlternative};
use crate::selector::single_node_selector;
use crate::snapshot::{Device, DeviceNodeAccess, PoolId, Slice, class_spec, device_claim};

/// A device selected for a request, as the indices of the device among the node's candidates, of the request,
/// and of its subrequest.
#[derive(Debug, Clone, Copy)]
pub(super) struct DeviceChoice {
    pub(super) candidate: usize,
    pub(super) request: usize,
    pub(super) alternative: usize,
}

/// A selected device, with its pool and ResourceSlice.
pub(super) struct ChosenDevice<'a> {
    pub(super) choice: DeviceChoice,
    pub(super) pool: &'a PoolId,
    pub(super) slice: &'a Slice,
    pub(super) device: &'a Device,
}

/// Builds a claim's result. `selected` has the index of the subrequest that was selected for each request.
pub(super) fn build_result(
    claim: &ParsedClaim<'_>,
    selected: &[usize],
    chosen: &[ChosenDevice<'_>],
    features: DeviceFeatures,
) -> Result<AllocationResult, AllocationError> {
    let results: Vec<_> = chosen.iter().filter_map(|chosen| device_result(claim, chosen, features)).collect();
    let config = configuration(claim, selected);
    let devices = DeviceAllocationResult {
        results: Some(results).filter(|all| !all.is_empty()),
        config: Some(config).filter(|all| !all.is_empty()),
    };
    Ok(AllocationResult {
        allocation_timestamp: None,
        devices: Some(devices),
        node_selector: node_selector(claim, chosen)?,
    })
}

fn device_result(
    claim: &ParsedClaim<'_>,
    chosen: &ChosenDevice<'_>,
    features: DeviceFeatures,
) -> Option<DeviceRequestAllocationResult> {
    let ChosenDevice { choice, pool, device, .. } = chosen;
    let alternative = claim.requests.get(choice.request)?.alternatives.get(choice.alternative)?;
    let mut result = DeviceRequestAllocationResult {
        request: alternative.name(),
        driver: pool.driver.to_string(),
        pool: pool.name.to_string(),
        device: device.name.to_string(),
        consumed_capacity: Some(consumed_capacity(alternative, device)).filter(|all| !all.is_empty()),
        ..DeviceRequestAllocationResult::default()
    };

    if alternative.admin_access {
        result.admin_access = Some(true);
    }
    if features.device_taints && !alternative.tolerations.is_empty() {
        result.tolerations = Some(alternative.tolerations.to_vec());
    }
    if device.facts.allows_multiple_allocations() {
        result.share_id = Some(share_id(claim, alternative, pool, device));
    }
    Some(result)
}

/// Returns a UUID that tells this allocation of a shared device from all others. It is derived from the claim's
/// version instead of being random, so that the allocator stays a pure function.
fn share_id(
    claim: &ParsedClaim<'_>,
    request: &RequestAlternative<'_>,
    pool: &PoolId,
    device: &Device,
) -> String {
    let metadata = &claim.claim.metadata;
    let mut hasher = DefaultHasher::new();
    (&claim.key, &metadata.uid, &metadata.resource_version, request.name(), pool, &device.name)
        .hash(&mut hasher);

    // The digits 4 and 8 are the version and the variant of a random UUID.
    let hex = format!("{:032x}", fastrand::Rng::with_seed(hasher.finish()).u128(..));
    format!("{}-{}-4{}-8{}-{}", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

fn consumed_capacity(request: &RequestAlternative<'_>, device: &Device) -> BTreeMap<String, Quantity> {
    let amounts = device.facts.consumable_capacities().iter().filter_map(|capacity| {
        Some((capacity.name.clone(), Quantity(request.consumption(&device.facts, capacity)?.to_string())))
    });
    amounts.collect()
}

/// Collects the device configuration for a claim's allocation: first that of each DeviceClass, listed once
/// with the requests that use the class, and then the claim's own.
fn configuration(claim: &ParsedClaim<'_>, selected: &[usize]) -> Vec<DeviceAllocationConfiguration> {
    let alternatives = claim.requests.iter().zip(selected);
    let alternatives: Vec<_> =
        alternatives.filter_map(|(request, index)| request.alternatives.get(*index)).collect();

    let mut requests_by_class: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for alternative in &alternatives {
        requests_by_class.entry(alternative.class_name()).or_default().push(alternative.name());
    }
    let mut all = Vec::new();
    for alternative in &alternatives {
        // Removing the entry lists each class once, at its first use.
        let Some(requests) = requests_by_class.remove(alternative.class_name()) else { continue };
        for config in
            class_spec(alternative.class).and_then(|spec| spec.config.as_deref()).unwrap_or_default()
        {
            all.push(DeviceAllocationConfiguration {
                opaque: config.opaque.clone(),
                requests: Some(requests.clone()),
                source: "FromClass".to_owned(),
            });
        }
    }

    for config in device_claim(claim.claim).and_then(|devices| devices.config.as_deref()).unwrap_or_default()
    {
        // An entry that names requests appears once for each of them that was selected.
        let requests = config.requests.as_deref().unwrap_or_default();
        let uses = alternatives.iter().filter(|alternative| alternative.is_named_in(requests)).count();
        let times = if requests.is_empty() { 1 } else { uses };
        let entry = DeviceAllocationConfiguration {
            opaque: config.opaque.clone(),
            requests: config.requests.clone(),
            source: "FromClaim".to_owned(),
        };
        all.extend(std::iter::repeat_n(entry, times));
    }
    all
}

/// Returns the selector for the nodes that can access all of the devices; `None` if every node can.
fn node_selector(
    claim: &ParsedClaim<'_>,
    chosen: &[ChosenDevice<'_>],
) -> Result<Option<NodeSelector>, AllocationError> {
    let mut all = NodeSelectorTerm::default();
    for ChosenDevice { slice, device, .. } in chosen {
        let reachable =
            if slice.reachable == DeviceNodeAccess::PerDevice { &device.reachable } else { &slice.reachable };
        let selector = match reachable {
            DeviceNodeAccess::Node(name) => return Ok(Some(single_node_selector(name))),
            DeviceNodeAccess::Selector(selector) => selector,
            _ => continue,
        };
        match selector.node_selector_terms.as_slice() {
            [] => {}
            [term] => {
                add_requirements(&mut all.match_fields, term.match_fields.as_deref());
                add_requirements(&mut all.match_expressions, term.match_expressions.as_deref());
            }
            terms => {
                return Err(AllocationError::Fatal(format!(
                    "create NodeSelector for claim {}: unsupported ResourceSlice.NodeSelector with {} terms",
                    claim.key,
                    terms.len()
                )));
            }
        }
    }

    if all.match_fields.is_none() && all.match_expressions.is_none() {
        return Ok(None);
    }
    Ok(Some(NodeSelector { node_selector_terms: vec![all] }))
}

/// Appends the node selector requirements that are not in `all` yet, ignoring the order of their values.
fn add_requirements(
    all: &mut Option<Vec<NodeSelectorRequirement>>,
    more: Option<&[NodeSelectorRequirement]>,
) {
    for requirement in more.unwrap_or_default() {
        let all = all.get_or_insert_default();
        if !all.iter().any(|other| is_same_requirement(other, requirement)) {
            all.push(requirement.clone());
        }
    }
}

fn is_same_requirement(left: &NodeSelectorRequirement, right: &NodeSelectorRequirement) -> bool {
    left.key == right.key && left.operator == right.operator && sorted_values(left) == sorted_values(right)
}

fn sorted_values(requirement: &NodeSelectorRequirement) -> Vec<&String> {
    let mut values: Vec<_> = requirement.values.iter().flatten().collect();
    values.sort_unstable();
    values
}
