//! Computes the status of a PodDisruptionBudget.
//!
//! When the API server grants an eviction, it decrements `disruptionsAllowed` and lists the pod in `disruptedPods`
//! before it deletes the pod. A listed pod must not count as healthy, or the budget would be spent twice.

use super::scale::{ExpectedScale, ExpectedScaleError};
use crate::objects::pods::{self, Pod};
use crate::runner::{Action, EventToRecord, Key, Plan};
use crate::workloads::fields::saturating_i32;
use crate::workloads::int_or_percent::{Rounding, scaled_value};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long a pod stays in `disruptedPods` without being deleted before it counts as healthy again.
const DELETION_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";

/// Whether a PDB needs the scale of its pods' controllers: true for `maxUnavailable` and for a percentage
/// `minAvailable`.
pub(super) fn needs_controller_scale(budget: &PodDisruptionBudget) -> bool {
    budget.spec.as_ref().is_some_and(|spec| {
        spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)))
    })
}

/// Plans the status update and the Events of a PDB that selects `pods`.
pub(super) fn plan(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    scale: &Result<ExpectedScale, ExpectedScaleError>,
    now: Timestamp,
) -> Plan {
    let mut plan = Plan::nothing();
    if pods.is_empty() {
        plan.actions.push(EventToRecord::normal(budget, "NoPods", "No matching pods found").into());
    }

    let status = match scale {
        Ok(scale) => {
            if scale.has_unmanaged {
                plan.actions.push(unmanaged_pods_event(budget));
            }

            let disrupted = DisruptedPods::new(budget, pods, now);
            plan.actions.extend(disrupted.timed_out.iter().map(|pod| not_deleted_event(budget, pod)));
            plan = plan.again_at(disrupted.next_timeout(), now);
            compute_status(budget, pods, *scale, disrupted.pending, now)
        }
        Err(error) => {
            let message = format!("Failed to calculate the number of expected pods: {error}");
            plan.actions
                .push(EventToRecord::warning(budget, "CalculateExpectedPodCountFailed", message).into());
            fail_safe_status(budget, error, now)
        }
    };

    // The update conflicts if an eviction has changed the status since it was read.
    if budget.status.as_ref() != Some(&status) {
        let updated = PodDisruptionBudget { status: Some(status), ..budget.clone() };
        plan.actions.push(Action::UpdateStatus(updated.into()));
    }
    plan
}

/// Builds the warning for a pod that several PDBs select, naming two of them.
pub(super) fn multiple_budgets_event(pod: &Pod, first: &Key, second: &Key) -> Action {
    let message =
        format!("Pod matches the PodDisruptionBudgets {first} and {second}, so it cannot be evicted");
    EventToRecord::warning(pod, "MultiplePodDisruptionBudgets", message).into()
}

/// The pods in a PDB's `disruptedPods` that are not terminating yet.
#[derive(Default)]
struct DisruptedPods {
    /// The eviction time of each pod that is still within `DELETION_TIMEOUT`, by pod name.
    pending: BTreeMap<String, Time>,
    /// The pods that were not deleted within `DELETION_TIMEOUT`.
    timed_out: Vec<Arc<Pod>>,
}

impl DisruptedPods {
    fn new(budget: &PodDisruptionBudget, pods: &[Arc<Pod>], now: Timestamp) -> Self {
        let mut disrupted = Self::default();
        let Some(listed) = budget.status.as_ref().and_then(|status| status.disrupted_pods.as_ref()) else {
            return disrupted;
        };

        // A terminating pod needs no entry, because it does not count as healthy anyway.
        for pod in pods.iter().filter(|pod| !pods::is_terminating(pod)) {
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let Some(evicted_at) = listed.get(name) else { continue };

            if evicted_at.0.checked_add(DELETION_TIMEOUT).is_ok_and(|timeout| timeout > now) {
                disrupted.pending.insert(name.to_owned(), evicted_at.clone());
            } else {
                disrupted.timed_out.push(pod.clone());
            }
        }
        disrupted
    }

    /// Returns when the oldest pending eviction times out.
    fn next_timeout(&self) -> Option<Timestamp> {
        let oldest = self.pending.values().min()?;
        oldest.0.checked_add(DELETION_TIMEOUT).ok()
    }
}

/// The pod counts that a PDB's spec asks for.
#[derive(Default)]
struct RequiredPods {
    expected: i32,
    desired_healthy: i32,
}

impl RequiredPods {
    fn new(budget: &PodDisruptionBudget, selected_pods: usize, scale: ExpectedScale) -> Self {
        let Some(spec) = &budget.spec else { return Self::default() };
        let expected = scale.replicas;

        match (&spec.max_unavailable, &spec.min_available) {
            (Some(max_unavailable), _) => {
                let max_unavailable = scaled_value(max_unavailable, expected, Rounding::Up);
                Self { expected, desired_healthy: (expected - max_unavailable).max(0) }
            }
            // An absolute minimum does not depend on the controllers, so it also works for pods that have none.
            (None, Some(IntOrString::Int(min_available))) => {
                Self { expected: saturating_i32(selected_pods), desired_healthy: *min_available }
            }
            (None, Some(percentage)) => {
                Self { expected, desired_healthy: scaled_value(percentage, expected, Rounding::Up) }
            }
            (None, None) => Self::default(),
        }
    }
}

fn compute_status(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    scale: ExpectedScale,
    disrupted: BTreeMap<String, Time>,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    let RequiredPods { expected, desired_healthy } = RequiredPods::new(budget, pods.len(), scale);
    let healthy = pods
        .iter()
        .filter(|pod| pods::is_ready(pod) && !pods::is_terminating(pod))
        .filter(|pod| !disrupted.contains_key(pod.metadata.name.as_deref().unwrap_or_default()))
        .count();
    let current_healthy = saturating_i32(healthy);

    // A PDB that expects no pods, for example because its pods have no controller, allows nothing.
    let allowed = if expected > 0 { (current_healthy - desired_healthy).max(0) } else { 0 };
    let mut condition = if allowed > 0 {
        disruption_allowed_condition("True", "SufficientPods", now)
    } else {
        disruption_allowed_condition("False", "InsufficientPods", now)
    };
    condition.observed_generation = budget.metadata.generation;

    PodDisruptionBudgetStatus {
        conditions: Some(conditions_with(budget, condition)),
        current_healthy: Field::of(current_healthy),
        desired_healthy: Field::of(desired_healthy),
        disrupted_pods: if disrupted.is_empty() { None } else { Some(disrupted) },
        disruptions_allowed: Field::of(allowed),
        expected_pods: Field::of(expected),
        observed_generation: budget.metadata.generation,
    }
}

/// Returns the fail-safe status, which allows no disruptions, for when the expected pod count is unknown.
fn fail_safe_status(
    budget: &PodDisruptionBudget,
    error: &ExpectedScaleError,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    let old = budget.status.clone().unwrap_or_default();

    // The counts stay as they were, and so does the generation that they were computed for.
    let condition = Condition {
        message: error.to_string(),
        observed_generation: old.observed_generation,
        ..disruption_allowed_condition("False", "SyncFailed", now)
    };
    let conditions = Some(conditions_with(budget, condition));
    PodDisruptionBudgetStatus { disruptions_allowed: Field::of(0), conditions, ..old }
}

fn disruption_allowed_condition(status: &str, reason: &str, now: Timestamp) -> Condition {
    Condition {
        type_: DISRUPTION_ALLOWED.into(),
        status: status.into(),
        reason: reason.into(),
        message: String::new(),
        observed_generation: None,
        last_transition_time: Time(now),
    }
}

/// Returns a PDB's conditions with one of them replaced. `lastTransitionTime` is kept if the status is unchanged.
fn conditions_with(budget: &PodDisruptionBudget, mut condition: Condition) -> Vec<Condition> {
    let mut conditions =
        budget.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();

    let unchanged = conditions
        .iter()
        .find(|existing| existing.type_ == condition.type_ && existing.status == condition.status);
    if let Some(existing) = unchanged {
        condition.last_transition_time = existing.last_transition_time.clone();
    }

    conditions.retain(|existing| existing.type_ != condition.type_);
    conditions.push(condition);
    conditions
}

fn not_deleted_event(budget: &PodDisruptionBudget, pod: &Pod) -> Action {
    let message = format!("Pod was expected by PDB {} to be deleted but it wasn't", Key::of(budget));
    EventToRecord::warning(pod, "NotDeleted", message).into()
}

fn unmanaged_pods_event(budget: &PodDisruptionBudget) -> Action {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let selector = serde_json::to_string(&selector).unwrap_or_default();
    let message = format!(
        "Pods selected by this PodDisruptionBudget (selector: {selector}) were found to be unmanaged. \
         As a result, the status of the PDB cannot be calculated correctly, which may result in undefined \
         behavior. To account for these pods please set \".spec.minAvailable\" field of the PDB to an \
         integer value."
    );
    EventToRecord::warning(budget, "UnmanagedPods", message).into()
}
