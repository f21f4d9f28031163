//! When the users of a claim have to go, and what a rule says about that.

use crate::pods::{self, Pod};
use crate::recent::DeviceTaintRule;
use crate::runner::{Action, Delete, Note, Patch, Plan, Target};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult as Allocated, DeviceTaint, DeviceToleration, ResourceClaim, ResourceSlice,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::json;
use std::sync::Arc;

pub(super) const NO_EXECUTE: &str = "NoExecute";
const IN_PROGRESS: &str = "EvictionInProgress";

/// The users of a claim with a tainted device.
#[derive(Debug)]
pub(crate) struct Eviction {
    pub(super) due: Timestamp,
    pub(super) pods: Vec<Arc<Pod>>,
}

/// The devices of a claim.
pub(super) fn results(claim: &ResourceClaim) -> impl Iterator<Item = &Allocated> {
    let devices = claim.status.as_ref().and_then(|status| status.allocation.as_ref()?.devices.as_ref());
    devices.into_iter().flat_map(|devices| devices.results.iter().flatten())
}

/// When the first taint of a claim's devices is no longer tolerated, if ever.
pub(super) fn due(
    claim: &ResourceClaim,
    slices: &[Arc<ResourceSlice>],
    rules: &[Arc<DeviceTaintRule>],
) -> Option<Timestamp> {
    let of_device = |device: &Allocated| {
        let ruled = rules.iter().filter(|rule| selects(rule, device)).map(|rule| &rule.spec.taint);
        let evicting = published(slices, device).chain(ruled).filter(|taint| taint.effect == NO_EXECUTE);
        evicting.filter_map(|taint| end(taint, device.tolerations.as_deref().unwrap_or_default())).min()
    };
    results(claim).filter_map(of_device).min()
}

/// The taints that a device has in the newest generation of its pool.
fn published<'a>(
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

fn selects(rule: &DeviceTaintRule, device: &Allocated) -> bool {
    rule.spec.device_selector.as_ref().is_some_and(|selector| {
        let wanted = [
            (&selector.driver, &device.driver),
            (&selector.pool, &device.pool),
            (&selector.device, &device.device),
        ];
        wanted.iter().all(|(wanted, name)| wanted.as_ref().is_none_or(|wanted| wanted == *name))
    })
}

/// Until when a taint is tolerated; none for ever.
fn end(taint: &DeviceTaint, tolerations: &[DeviceToleration]) -> Option<Timestamp> {
    let tolerates = |toleration: &&DeviceToleration| {
        let own = [&toleration.key, &toleration.value, &toleration.effect].map(Option::as_deref);
        let taint = [Some(&*taint.key), taint.value.as_deref(), Some(&taint.effect)];
        kube_api_values::taint::tolerates(toleration.operator.as_deref(), own, taint)
    };
    let mut fitting = tolerations.iter().filter(tolerates).peekable();
    if fitting.peek().is_none() {
        return Some(Timestamp::MIN);
    }
    let seconds = fitting.filter_map(|toleration| toleration.toleration_seconds).min()?;
    let since = taint.time_added.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0);
    since.checked_add(SignedDuration::from_secs(seconds.max(0))).ok()
}

pub(super) fn evict(Eviction { due, pods }: &Eviction, now: Timestamp) -> Plan {
    if *due > now {
        return Plan::nothing().again_at(Some(*due), now);
    }
    let evict = |pod: &Arc<Pod>| {
        let message = "Device Taint manager: deleting due to NoExecute taint";
        let mark = pods::disruption("DeletionByDeviceTaintManager", message, now);
        let note = Note::normal(pod.as_ref(), "DeviceTaintManagerEviction", "Marking for deletion");
        Action::InOrder(vec![
            note.into(),
            pods::tell(pod, Some(mark), None),
            Delete::of(Target::of(pod.as_ref())).into(),
        ])
    };
    Plan::of(vec![Action::Together(pods.iter().map(evict).collect())])
}

/// Brings a rule's condition up to date. One that evicts nobody tells once for each spec what it would do.
pub(super) fn status(rule: &DeviceTaintRule, pods: usize, now: Timestamp) -> Option<Action> {
    let evicts = rule.spec.taint.effect == NO_EXECUTE;
    let (status, reason, message) = match (evicts, pods) {
        (true, 0) => ("False", "Completed", "No pod needs to be evicted.".to_owned()),
        (true, _) => ("True", "PodsPendingEviction", format!("Pods that need to be evicted: {pods}.")),
        (false, _) => {
            ("False", "NoEffect", format!("Pods that would be evicted if the effect was NoExecute: {pods}."))
        }
    };
    let (known, others): (Vec<_>, Vec<_>) =
        rule.status.conditions.iter().cloned().partition(|one| one.type_ == IN_PROGRESS);
    let observed_generation = rule.metadata.generation;
    if known.iter().any(|known| {
        known.observed_generation == observed_generation && (!evicts || known.message == message)
    }) {
        return None;
    }
    let same = known.into_iter().find(|known| known.status == status);
    let last_transition_time = same.map_or(Time(now), |same| same.last_transition_time);
    let [type_, status, reason] = [IN_PROGRESS, status, reason].map(str::to_owned);
    let own = Condition { type_, status, reason, message, last_transition_time, observed_generation };
    let conditions = [others, vec![own]].concat();
    let body = json!({"metadata": {"resourceVersion": rule.metadata.resource_version}, "status": {"conditions": conditions}});
    Some(Patch { target: Target::of(rule), subresource: Some("status"), body }.into())
}
