//! What the status of a budget says.

use super::scale::Scale;
use crate::pods::{self, Pod};
use crate::portion::portion;
use crate::runner::{Action, Note, Plan};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How long an eviction may take until the pod counts as one that stays.
const PATIENCE: SignedDuration = SignedDuration::from_mins(2);

/// Whether the numbers depend on how many pods the owners want.
pub(super) fn asks_owners(budget: &PodDisruptionBudget) -> bool {
    budget.spec.as_ref().is_some_and(|spec| {
        spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)))
    })
}

pub(super) fn plan(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    scale: &Result<Scale, String>,
    now: Timestamp,
) -> Plan {
    let mut actions = Vec::new();
    if pods.is_empty() {
        actions.push(Note::normal(budget, "NoPods", "No matching pods found").into());
    }
    let (status, again) = match scale {
        Ok(scale) => {
            actions.extend(scale.unmanaged.then(|| unmanaged(budget)));
            let evicted = Evicted::of(budget, pods, now);
            actions.extend(evicted.staying.iter().map(|pod| not_deleted(budget, pod)));
            let again = evicted.until.values().min().and_then(|time| time.0.checked_add(PATIENCE).ok());
            (status(budget, pods, *scale, evicted.until, now), again)
        }
        Err(why) => {
            let message = format!("Failed to calculate the number of expected pods: {why}");
            actions.push(Note::warning(budget, "CalculateExpectedPodCountFailed", message).into());
            (unknown(budget, why, now), None)
        }
    };
    if budget.status.as_ref() != Some(&status) {
        let updated = PodDisruptionBudget { status: Some(status), ..budget.clone() };
        actions.push(Action::UpdateStatus(updated.into()));
    }
    Plan::of(actions).again_at(again, now)
}

/// The pods that an eviction was granted for and that are still there.
struct Evicted {
    /// When it was granted, by name.
    until: BTreeMap<String, Time>,
    /// Those that should be gone by now.
    staying: Vec<Arc<Pod>>,
}

impl Evicted {
    fn of(budget: &PodDisruptionBudget, pods: &[Arc<Pod>], now: Timestamp) -> Self {
        let granted = budget.status.as_ref().and_then(|status| status.disrupted_pods.as_ref());
        let mut evicted = Self { until: BTreeMap::new(), staying: Vec::new() };
        for pod in pods.iter().filter(|pod| !pods::is_terminating(pod)) {
            let name = pod.metadata.name.clone().unwrap_or_default();
            let Some(at) = granted.and_then(|granted| granted.get(&name)) else { continue };
            if at.0.checked_add(PATIENCE).is_ok_and(|until| until > now) {
                evicted.until.insert(name, at.clone());
            } else {
                evicted.staying.push(pod.clone());
            }
        }
        evicted
    }
}

fn not_deleted(budget: &PodDisruptionBudget, pod: &Arc<Pod>) -> Action {
    let name =
        [&budget.metadata.namespace, &budget.metadata.name].map(|part| part.as_deref().unwrap_or_default());
    let message = format!("Pod was expected by PDB {} to be deleted but it wasn't", name.join("/"));
    Note::warning(pod.as_ref(), "NotDeleted", message).into()
}

fn unmanaged(budget: &PodDisruptionBudget) -> Action {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let selector = serde_json::to_string(&selector).unwrap_or_default();
    let message = format!(
        "Pods selected by this PodDisruptionBudget (selector: {selector}) were found to be unmanaged. As a result, the status of the PDB cannot be calculated correctly, which may result in undefined behavior. To account for these pods please set \".spec.minAvailable\" field of the PDB to an integer value."
    );
    Note::warning(budget, "UnmanagedPods", message).into()
}

/// The pods that there should be, and how many of them healthy.
fn wanted(budget: &PodDisruptionBudget, pods: usize, scale: Scale) -> (i32, i32) {
    let spec = budget.spec.clone().unwrap_or_default();
    match (spec.max_unavailable, spec.min_available) {
        (Some(most), _) => (scale.pods, (scale.pods - portion(&most, scale.pods, true)).max(0)),
        (None, Some(IntOrString::Int(least))) => (i32::try_from(pods).unwrap_or(i32::MAX), least),
        (None, Some(least)) => (scale.pods, portion(&least, scale.pods, true)),
        (None, None) => (0, 0),
    }
}

fn status(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    scale: Scale,
    evicted: BTreeMap<String, Time>,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    let (expected, healthy) = wanted(budget, pods.len(), scale);
    let counts = |pod: &&Arc<Pod>| {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        !pods::is_terminating(pod) && pods::is_ready(pod) && !evicted.contains_key(name)
    };
    let current = i32::try_from(pods.iter().filter(counts).count()).unwrap_or(i32::MAX);
    let allowed = if expected > 0 { (current - healthy).max(0) } else { 0 };
    let (state, reason) =
        if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    PodDisruptionBudgetStatus {
        conditions: conditions(budget, budget.metadata.generation, (state, reason, ""), now),
        current_healthy: Field::of(current),
        desired_healthy: Field::of(healthy),
        disrupted_pods: Some(evicted).filter(|evicted| !evicted.is_empty()),
        disruptions_allowed: Field::of(allowed),
        expected_pods: Field::of(expected),
        observed_generation: budget.metadata.generation,
    }
}

/// Where the numbers are not known, nothing may be taken away.
fn unknown(budget: &PodDisruptionBudget, why: &str, now: Timestamp) -> PodDisruptionBudgetStatus {
    let old = budget.status.clone().unwrap_or_default();
    let conditions = conditions(budget, old.observed_generation, ("False", "SyncFailed", why), now);
    PodDisruptionBudgetStatus { disruptions_allowed: Field::of(0), conditions, ..old }
}

fn conditions(
    budget: &PodDisruptionBudget,
    generation: Option<i64>,
    (status, reason, message): (&str, &str, &str),
    now: Timestamp,
) -> Option<Vec<Condition>> {
    let known = budget.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let (old, mut all): (Vec<_>, Vec<_>) =
        known.into_iter().partition(|known| known.type_ == "DisruptionAllowed");
    let same = old.into_iter().find(|known| known.status == status);
    all.push(Condition {
        type_: "DisruptionAllowed".into(),
        status: status.into(),
        reason: reason.into(),
        message: message.into(),
        observed_generation: generation,
        last_transition_time: same.map_or(Time(now), |known| known.last_transition_time),
    });
    Some(all)
}
