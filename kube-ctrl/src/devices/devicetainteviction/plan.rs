//! Computes when the pods of a ResourceClaim are evicted, and the status of DeviceTaintRules.

use crate::objects::pods::{self, Pod};
use crate::runner::recent_kinds::DeviceTaintRule;
use crate::runner::{Action, Delete, EventToRecord, Patch, Plan, Target, patch_pod_status};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult as Allocated, DeviceTaint, DeviceToleration, ResourceClaim, ResourceSlice,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::json;
use std::sync::Arc;

pub(super) const NO_EXECUTE: &str = "NoExecute";
const IN_PROGRESS: &str = "EvictionInProgress";

/// The pods of a ResourceClaim with a tainted device, and the time at which they are evicted.
#[derive(Debug)]
pub(crate) struct DeviceTaintEviction {
    pub(super) due: Timestamp,
    pub(super) pods: Vec<Arc<Pod>>,
}

/// Returns the devices allocated to a ResourceClaim.
pub(super) fn allocated_devices(claim: &ResourceClaim) -> impl Iterator<Item = &Allocated> {
    let devices = claim.status.as_ref().and_then(|status| status.allocation.as_ref()?.devices.as_ref());
    devices.into_iter().flat_map(|devices| devices.results.iter().flatten())
}

/// Returns the earliest time at which a `NoExecute` taint on a claim's devices is no longer tolerated, if ever.
pub(super) fn eviction_time(
    claim: &ResourceClaim,
    slices: &[Arc<ResourceSlice>],
    rules: &[Arc<DeviceTaintRule>],
) -> Option<Timestamp> {
    allocated_devices(claim).filter_map(|device| device_eviction_time(device, slices, rules)).min()
}

fn device_eviction_time(
    device: &Allocated,
    slices: &[Arc<ResourceSlice>],
    rules: &[Arc<DeviceTaintRule>],
) -> Option<Timestamp> {
    let tolerations = device.tolerations.as_deref().unwrap_or_default();
    let rule_taints =
        rules.iter().filter(|rule| rule_selects_device(rule, device)).map(|rule| &rule.spec.taint);
    slice_taints(slices, device)
        .chain(rule_taints)
        .filter(|taint| taint.effect == NO_EXECUTE)
        .filter_map(|taint| toleration_expiry(taint, tolerations))
        .min()
}

/// Returns a device's taints from the ResourceSlices of its pool's newest generation.
fn slice_taints<'a>(
    slices: &'a [Arc<ResourceSlice>],
    device: &'a Allocated,
) -> impl Iterator<Item = &'a DeviceTaint> {
    let pool = slices
        .iter()
        .map(|slice| &slice.spec)
        .filter(|spec| spec.driver == device.driver && spec.pool.name == device.pool);
    let newest = pool.clone().map(|spec| spec.pool.generation).max();
    let devices = pool
        .filter(move |spec| Some(spec.pool.generation) == newest)
        .flat_map(|spec| spec.devices.iter().flatten());
    devices.filter(|one| one.name == device.device).flat_map(|one| one.taints.iter().flatten())
}

fn rule_selects_device(rule: &DeviceTaintRule, device: &Allocated) -> bool {
    let Some(selector) = &rule.spec.device_selector else { return false };
    selector.driver.as_ref().is_none_or(|driver| *driver == device.driver)
        && selector.pool.as_ref().is_none_or(|pool| *pool == device.pool)
        && selector.device.as_ref().is_none_or(|name| *name == device.device)
}

fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    let toleration = kube_api_values::taint::Toleration {
        key: toleration.key.as_deref(),
        operator: toleration.operator.as_deref(),
        value: toleration.value.as_deref(),
        effect: toleration.effect.as_deref(),
    };
    let taint = kube_api_values::taint::Taint {
        key: &taint.key,
        value: taint.value.as_deref(),
        effect: &taint.effect,
    };
    toleration.tolerates(taint)
}

/// Returns when the toleration of a taint expires, or `None` if the taint is tolerated forever.
fn toleration_expiry(taint: &DeviceTaint, tolerations: &[DeviceToleration]) -> Option<Timestamp> {
    let mut matching = tolerations.iter().filter(|toleration| tolerates(toleration, taint)).peekable();
    if matching.peek().is_none() {
        // A taint that is not tolerated evicts at once.
        return Some(Timestamp::MIN);
    }

    let seconds = matching.filter_map(|toleration| toleration.toleration_seconds).min()?;
    let since = taint.time_added.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    since.checked_add(SignedDuration::from_secs(seconds.max(0))).ok()
}

pub(super) fn evict(DeviceTaintEviction { due, pods }: &DeviceTaintEviction, now: Timestamp) -> Plan {
    if *due > now {
        return Plan::nothing().again_at(Some(*due), now);
    }
    Plan::of(vec![Action::Together(pods.iter().map(|pod| evict_pod(pod, now)).collect())])
}

fn evict_pod(pod: &Pod, now: Timestamp) -> Action {
    let message = "Device Taint manager: deleting due to NoExecute taint";
    let condition = pods::disruption_target_condition("DeletionByDeviceTaintManager", message, now);
    let event = EventToRecord::normal(pod, "DeviceTaintManagerEviction", "Marking for deletion");

    // The condition comes first, so that the pod's controller sees why it was deleted.
    Action::InOrder(vec![
        event.into(),
        patch_pod_status(pod, Some(condition), None),
        Delete::of(Target::of(pod)).into(),
    ])
}

/// Updates a DeviceTaintRule's `EvictionInProgress` condition. A rule without `NoExecute` reports once per
/// generation how many pods it would evict.
pub(super) fn rule_status_patch(rule: &DeviceTaintRule, pods: usize, now: Timestamp) -> Option<Action> {
    let evicts = rule.spec.taint.effect == NO_EXECUTE;
    let (status, reason, message) = match (evicts, pods) {
        (true, 0) => ("False", "Completed", "No pod needs to be evicted.".to_owned()),
        (true, _) => ("True", "PodsPendingEviction", format!("Pods that need to be evicted: {pods}.")),
        (false, _) => {
            ("False", "NoEffect", format!("Pods that would be evicted if the effect was NoExecute: {pods}."))
        }
    };

    let (existing, mut conditions): (Vec<_>, Vec<_>) =
        rule.status.conditions.iter().cloned().partition(|one| one.type_ == IN_PROGRESS);
    let observed_generation = rule.metadata.generation;
    let is_current = existing.iter().any(|existing| {
        existing.observed_generation == observed_generation && (!evicts || existing.message == message)
    });
    if is_current {
        return None;
    }

    let same_status = existing.into_iter().find(|existing| existing.status == status);
    conditions.push(Condition {
        type_: IN_PROGRESS.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: same_status.map_or(Time(now), |same| same.last_transition_time),
        observed_generation,
    });
    let body = json!({
        "metadata": {"resourceVersion": rule.metadata.resource_version},
        "status": {"conditions": conditions},
    });
    Some(Patch { target: Target::of(rule), subresource: Some("status"), body }.into())
}
