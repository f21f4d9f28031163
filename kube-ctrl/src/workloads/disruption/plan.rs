//! Computes the status of a PodDisruptionBudget.

use super::scale::ExpectedScale;
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Key, Plan};
use crate::workloads::int_or_percent::scaled_value;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long a pod stays in `disruptedPods` without being deleted before it counts as healthy again.
const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Whether a PDB needs the scale of its pods' controllers: true for `maxUnavailable` and for a percentage
/// `minAvailable`.
pub(super) fn needs_controller_scale(budget: &PodDisruptionBudget) -> bool {
    budget.spec.as_ref().is_some_and(|spec| {
        spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)))
    })
}

pub(super) fn plan(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    scale: &Result<ExpectedScale, String>,
    now: Timestamp,
) -> Plan {
    let mut actions = Vec::new();
    if pods.is_empty() {
        actions.push(EventToRecord::normal(budget, "NoPods", "No matching pods found").into());
    }
    let (status, requeue_at) = match scale {
        Ok(scale) => {
            actions.extend(scale.has_unmanaged.then(|| unmanaged_pods_event(budget)));
            let evicted = DisruptedPods::new(budget, pods, now);
            actions.extend(evicted.timed_out.iter().map(|pod| not_deleted_event(budget, pod)));
            let requeue_at =
                evicted.pending.values().min().and_then(|time| time.0.checked_add(DELETION_TIMEOUT).ok());
            (compute_status(budget, pods, *scale, evicted.pending, now), requeue_at)
        }
        Err(error) => {
            let message = format!("Failed to calculate the number of expected pods: {error}");
            actions.push(EventToRecord::warning(budget, "CalculateExpectedPodCountFailed", message).into());
            (fail_safe_status(budget, error, now), None)
        }
    };
    if budget.status.as_ref() != Some(&status) {
        let updated = PodDisruptionBudget { status: Some(status), ..budget.clone() };
        actions.push(Action::UpdateStatus(updated.into()));
    }
    Plan::of(actions).again_at(requeue_at, now)
}

/// The pods in a PDB's `disruptedPods` that are not terminating yet.
struct DisruptedPods {
    /// The eviction time of each pod that is still within `DELETION_TIMEOUT`, by pod name.
    pending: BTreeMap<String, Time>,
    /// The pods that were not deleted within `DELETION_TIMEOUT`.
    timed_out: Vec<Arc<Pod>>,
}

impl DisruptedPods {
    fn new(budget: &PodDisruptionBudget, pods: &[Arc<Pod>], now: Timestamp) -> Self {
        let granted = budget.status.as_ref().and_then(|status| status.disrupted_pods.as_ref());
        let mut evicted = Self { pending: BTreeMap::new(), timed_out: Vec::new() };
        for pod in pods.iter().filter(|pod| !pods::is_terminating(pod)) {
            let name = pod.metadata.name.clone().unwrap_or_default();
            let Some(at) = granted.and_then(|granted| granted.get(&name)) else { continue };
            if at.0.checked_add(DELETION_TIMEOUT).is_ok_and(|until| until > now) {
                evicted.pending.insert(name, at.clone());
            } else {
                evicted.timed_out.push(pod.clone());
            }
        }
        evicted
    }
}

fn not_deleted_event(budget: &PodDisruptionBudget, pod: &Arc<Pod>) -> Action {
    let name =
        [&budget.metadata.namespace, &budget.metadata.name].map(|part| part.as_deref().unwrap_or_default());
    let message = format!("Pod was expected by PDB {} to be deleted but it wasn't", name.join("/"));
    EventToRecord::warning(pod.as_ref(), "NotDeleted", message).into()
}

pub(super) fn multiple_budgets_event(pod: &Pod, budgets: &[Key]) -> Option<Action> {
    let [first, second, ..] = budgets else { return None };
    let message =
        format!("Pod matches the PodDisruptionBudgets {first} and {second}, so it cannot be evicted");
    Some(EventToRecord::warning(pod, "MultiplePodDisruptionBudgets", message).into())
}

fn unmanaged_pods_event(budget: &PodDisruptionBudget) -> Action {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let selector = serde_json::to_string(&selector).unwrap_or_default();
    let message = format!(
        "Pods selected by this PodDisruptionBudget (selector: {selector}) were found to be unmanaged. As a result, the status of the PDB cannot be calculated correctly, which may result in undefined behavior. To account for these pods please set \".spec.minAvailable\" field of the PDB to an integer value."
    );
    EventToRecord::warning(budget, "UnmanagedPods", message).into()
}

/// Returns a PDB's `expectedPods` and `desiredHealthy`.
fn expected_and_desired_healthy(
    budget: &PodDisruptionBudget,
    pods: usize,
    scale: ExpectedScale,
) -> (i32, i32) {
    let spec = budget.spec.clone().unwrap_or_default();
    match (spec.max_unavailable, spec.min_available) {
        (Some(max_unavailable), _) => {
            (scale.replicas, (scale.replicas - scaled_value(&max_unavailable, scale.replicas, true)).max(0))
        }
        (None, Some(IntOrString::Int(min_available))) => {
            (i32::try_from(pods).unwrap_or(i32::MAX), min_available)
        }
        (None, Some(min_available)) => (scale.replicas, scaled_value(&min_available, scale.replicas, true)),
        (None, None) => (0, 0),
    }
}

fn compute_status(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    scale: ExpectedScale,
    evicted: BTreeMap<String, Time>,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    let (expected, healthy) = expected_and_desired_healthy(budget, pods.len(), scale);
    let is_healthy = |pod: &&Arc<Pod>| {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        !pods::is_terminating(pod) && pods::is_ready(pod) && !evicted.contains_key(name)
    };
    let current = i32::try_from(pods.iter().filter(is_healthy).count()).unwrap_or(i32::MAX);
    let allowed = if expected > 0 { (current - healthy).max(0) } else { 0 };
    let (state, reason) =
        if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    PodDisruptionBudgetStatus {
        conditions: with_disruption_allowed(budget, budget.metadata.generation, (state, reason, ""), now),
        current_healthy: Field::of(current),
        desired_healthy: Field::of(healthy),
        disrupted_pods: Some(evicted).filter(|evicted| !evicted.is_empty()),
        disruptions_allowed: Field::of(allowed),
        expected_pods: Field::of(expected),
        observed_generation: budget.metadata.generation,
    }
}

/// Returns the fail-safe status, which allows no disruptions, for when the expected pod count is unknown.
fn fail_safe_status(budget: &PodDisruptionBudget, error: &str, now: Timestamp) -> PodDisruptionBudgetStatus {
    let old = budget.status.clone().unwrap_or_default();
    let conditions =
        with_disruption_allowed(budget, old.observed_generation, ("False", "SyncFailed", error), now);
    PodDisruptionBudgetStatus { disruptions_allowed: Field::of(0), conditions, ..old }
}

fn with_disruption_allowed(
    budget: &PodDisruptionBudget,
    generation: Option<i64>,
    (status, reason, message): (&str, &str, &str),
    now: Timestamp,
) -> Option<Vec<Condition>> {
    let existing = budget.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let (old, mut all): (Vec<_>, Vec<_>) =
        existing.into_iter().partition(|existing| existing.type_ == "DisruptionAllowed");
    let same = old.into_iter().find(|existing| existing.status == status);
    all.push(Condition {
        type_: "DisruptionAllowed".into(),
        status: status.into(),
        reason: reason.into(),
        message: message.into(),
        observed_generation: generation,
        last_transition_time: same.map_or(Time(now), |existing| existing.last_transition_time),
    });
    Some(all)
}
