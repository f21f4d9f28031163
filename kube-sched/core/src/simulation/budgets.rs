//! The status of PodDisruptionBudgets, which follows the pods that are placed and removed.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube_api_values::eviction::{self, Health, Verdict};
use serde_json::json;

use super::Simulation;
use super::objects::key_of;
use super::transaction::Undo;
use super::workloads::controller;
use crate::defaults::is_stored;
use crate::selector::labels_match;
use crate::snapshot::DisruptionBudget;
use crate::{Error, PodInfo};

/// A loaded PodDisruptionBudget. Its current status is the loaded one plus the simulation's change in healthy pods.
#[derive(Debug, Clone)]
pub(super) struct Budget {
    /// The budget's `namespace/name`.
    pub(super) key: Arc<str>,
    selector: Option<LabelSelector>,
    /// The status when the simulation was loaded.
    loaded: eviction::Budget,
    /// Whether the controller cannot count the expected pods, and so allows no disruption.
    has_failed: bool,
    for_preemption: DisruptionBudget,
}

impl Budget {
    fn covers(&self, pod: &PodInfo) -> bool {
        labels_match(self.selector.as_ref(), pod.labels())
    }

    /// Returns the status with `change` more healthy pods.
    fn status(&self, change: i64) -> eviction::Budget {
        if self.has_failed {
            return eviction::Budget { disruptions_allowed: 0, ..self.loaded };
        }

        let eviction::Budget { current_healthy, desired_healthy, disruptions_allowed, .. } = self.loaded;
        // `disruptionsAllowed` stops at zero, so new healthy pods first make up for those that the budget lacked.
        let deficit = (desired_healthy - current_healthy).max(0);
        eviction::Budget {
            current_healthy: current_healthy + change,
            disruptions_allowed: (disruptions_allowed - deficit + change).max(0),
            ..self.loaded
        }
    }
}

impl Simulation {
    /// Adds a budget, after all pods. Its status is computed unless the stored one is about these pods and this spec.
    pub(super) fn load_budget(&mut self, object: &PodDisruptionBudget) -> Result<(), Error> {
        // The rules are shared with the Eviction API, which reads budgets as JSON. A decoded object always serializes.
        let whole = serde_json::to_value(object).unwrap_or_default();
        let spec = object.spec.clone().unwrap_or_default();
        let namespace = object.metadata.namespace.clone().unwrap_or_default();
        let mut budget = Budget {
            key: key_of(&object.metadata).into(),
            selector: spec.selector.clone(),
            loaded: eviction::Budget::of(&whole),
            has_failed: has_failed_sync(object),
            for_preemption: DisruptionBudget::parse(object),
        };

        let covered = self.all_pods().filter(|pod| pod.namespace() == namespace && budget.covers(pod));
        let pods: Vec<_> = covered.collect();

        // A pod without a resourceVersion comes from a manifest, so no stored status has counted it.
        let added = pods.iter().filter(|pod| pod.version.is_none()).count();
        let is_current = is_stored(&object.metadata) && is_observed(object);
        if !is_current || added > 0 {
            // A current status also counts the pods that their controllers have yet to create.
            let stored = match &object.status {
                Some(status) if is_current => int(&status.expected_pods),
                _ => 0,
            };
            let expected = (stored + count(added)).max(count(pods.len()));
            self.compute_status(&mut budget, &spec, &pods, expected)?;
        }

        self.publish_budget(&budget);
        Arc::make_mut(&mut self.catalog).budgets.entry(namespace).or_default().push(Arc::new(budget));
        Ok(())
    }

    fn compute_status(
        &self,
        budget: &mut Budget,
        spec: &PodDisruptionBudgetSpec,
        pods: &[&Arc<PodInfo>],
        expected: i64,
    ) -> Result<(), Error> {
        // For these limits the controller reads the scale of the pods' controllers, and leaves out pods without one.
        let needs_scale =
            spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)));
        let owners = pods.iter().map(|pod| controller(pod).map(|owner| owner.kind.as_str()));
        let unmanaged = if needs_scale { count(owners.clone().filter(Option::is_none).count()) } else { 0 };

        // The controller allows no disruption unless it expects some pods. It expects none without a limit, and cannot
        // count them if an owner has no `scale` subresource or if no pod has an owner.
        let has_limit = needs_scale || spec.min_available.is_some();
        let has_owner_without_scale =
            owners.flatten().any(|kind| matches!(kind, "Job" | "DaemonSet" | "Node"));
        let is_scale_unknown = has_owner_without_scale || expected == unmanaged;
        budget.has_failed = !has_limit || (needs_scale && is_scale_unknown);

        let Some(desired) = desired_healthy(spec, expected - unmanaged) else {
            return Err(Error::rejected(
                "PodDisruptionBudget",
                &budget.key,
                "its limit is no count or percentage",
            ));
        };
        let current = count(pods.iter().filter(|pod| self.health(pod) == Some(Health::Ready)).count());
        budget.loaded.desired_healthy = if budget.has_failed { 0 } else { desired };
        budget.loaded.current_healthy = current;
        budget.loaded.disruptions_allowed = (current - desired).max(0);
        Ok(())
    }

    /// Remembers a loaded pod that has a node, unless it is ready. One without conditions is from no kubelet, and counts
    /// as ready.
    pub(super) fn load_health(&mut self, pod: &Pod) {
        let has_node =
            pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()).is_some_and(|name| !name.is_empty());
        let Some(status) = &pod.status else { return };
        if !has_node || matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
            return;
        }

        let ready = match status.conditions.as_deref() {
            None | Some([]) => Some("True"),
            Some(all) => all
                .iter()
                .find(|condition| condition.type_ == "Ready")
                .map(|condition| condition.status.as_str()),
        };
        // The rules are shared with the Eviction API, which reads pods as JSON.
        let conditions = json!([{"type": "Ready", "status": ready}]);
        let health = Health::of(&json!({"status": {"phase": status.phase, "conditions": conditions}}));
        if health != Some(Health::Ready) {
            self.unhealthy.insert(key_of(&pod.metadata).into(), health);
        }
    }

    /// Whether a pod has a node and is ready. Every pod that the simulation has placed is.
    #[must_use]
    pub fn is_ready(&self, pod: &PodInfo) -> bool {
        self.health(pod) == Some(Health::Ready)
    }

    /// Returns `None` for a pod that no budget guards.
    fn health(&self, pod: &PodInfo) -> Option<Health> {
        if pod.node_name.is_none() || pod.is_terminating() {
            return None;
        }
        match self.unhealthy.get(&pod.key) {
            Some(loaded) => *loaded,
            // The pod was ready when it was loaded, or the simulation has placed it.
            None => Some(Health::Ready),
        }
    }

    /// Returns the budgets that keep the Eviction API from evicting a pod now.
    pub(super) fn refusing_budgets(&self, pod: &PodInfo) -> Vec<Arc<Budget>> {
        let Some(health) = self.health(pod) else { return Vec::new() };
        let budgets = self.budgets_of(pod);
        let statuses: Vec<_> = budgets.iter().map(|budget| self.budget_status(budget)).collect();

        match eviction::decide(health, &statuses) {
            Verdict::Unguarded | Verdict::Unhealthy | Verdict::Disruption => Vec::new(),
            Verdict::Exhausted | Verdict::Ambiguous => budgets,
        }
    }

    /// Adds `change` to the healthy pods of a pod's budgets, if it is ready.
    pub(super) fn count_healthy(&mut self, pod: &PodInfo, change: i64) {
        if !self.is_ready(pod) {
            return;
        }

        for budget in self.budgets_of(pod) {
            let before = self.healthy_changes.get(&budget.key).copied().unwrap_or_default();
            self.healthy_changes.insert(Arc::clone(&budget.key), before + change);
            self.publish_budget(&budget);
            self.record(Undo::PublishBudget(budget));
        }
    }

    /// Tells preemption how many disruptions a budget allows.
    pub(super) fn publish_budget(&mut self, budget: &Budget) {
        let allowed = self.budget_status(budget).disruptions_allowed;
        let (namespace, name) = budget.key.split_once('/').unwrap_or_default();
        self.snapshot_mut().set_budget(namespace, name, budget.for_preemption.clone().allowing(allowed));
    }

    pub(super) fn budgets_of(&self, pod: &PodInfo) -> Vec<Arc<Budget>> {
        let budgets = self.catalog.budgets.get(pod.namespace()).into_iter().flatten();
        budgets.filter(|budget| budget.covers(pod)).cloned().collect()
    }

    fn budget_status(&self, budget: &Budget) -> eviction::Budget {
        budget.status(self.healthy_changes.get(&budget.key).copied().unwrap_or_default())
    }
}

fn has_failed_sync(budget: &PodDisruptionBudget) -> bool {
    let Some(status) = &budget.status else { return false };
    status.conditions.iter().flatten().any(|condition| condition.reason == "SyncFailed")
}

/// Whether a budget has a status for its latest spec.
fn is_observed(budget: &PodDisruptionBudget) -> bool {
    budget.status.as_ref().is_some_and(|status| status.observed_generation >= budget.metadata.generation)
}

/// Reads a field that only some versions of k8s-openapi have as optional.
fn int<'a>(field: impl Into<Option<&'a i32>>) -> i64 {
    field.into().copied().unwrap_or_default().into()
}

fn count(length: usize) -> i64 {
    length.try_into().unwrap_or(i64::MAX)
}

fn desired_healthy(spec: &PodDisruptionBudgetSpec, expected: i64) -> Option<i64> {
    match (&spec.max_unavailable, &spec.min_available) {
        (Some(limit), _) => Some((expected - resolve_limit(limit, expected)?).max(0)),
        (None, Some(limit)) => resolve_limit(limit, expected),
        (None, None) => Some(0),
    }
}

/// Returns a count, or a percentage of `expected` rounded up.
fn resolve_limit(limit: &IntOrString, expected: i64) -> Option<i64> {
    match limit {
        IntOrString::Int(count) => u32::try_from(*count).ok().map(i64::from),
        IntOrString::String(text) => {
            let percent: u32 = text.strip_suffix('%')?.parse().ok()?;
            Some(expected.checked_mul(percent.into())?.checked_add(99)? / 100)
        }
    }
}
