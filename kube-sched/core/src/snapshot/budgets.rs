//! PodDisruptionBudgets (PDBs) in the snapshot, for preemption.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::map::CowMap;
use super::{Snapshot, next_stamp};
use crate::pod::PodInfo;
use crate::terms::LabelQuery;

/// A PodDisruptionBudget (PDB), as used by preemption.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct DisruptionBudget {
    query: Option<LabelQuery>,
    allowed: i64,
    /// The names in `status.disruptedPods`, whose eviction the PDB has already counted.
    disrupted: BTreeSet<String>,
}

impl DisruptionBudget {
    /// Parses a PDB. One with a missing or empty selector covers no pod.
    #[must_use]
    pub(crate) fn parse(budget: &PodDisruptionBudget) -> Self {
        let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let status = budget.status.as_ref();
        let allowed = status.and_then(|status| Option::<&i32>::from(&status.disruptions_allowed));
        let disrupted = status.and_then(|status| status.disrupted_pods.as_ref());
        Self {
            query: LabelQuery::parse(selector).filter(|query| !query.is_empty()),
            allowed: allowed.copied().unwrap_or_default().into(),
            disrupted: disrupted.into_iter().flatten().map(|(name, _)| name.clone()).collect(),
        }
    }

    pub(crate) fn allowing(self, allowed: i64) -> Self {
        Self { allowed, ..self }
    }

    fn covers(&self, pod: &PodInfo) -> bool {
        let labelled = pod.labels().is_some_and(|labels| !labels.is_empty());
        labelled && self.query.as_ref().is_some_and(|query| query.matches(pod.labels()))
    }
}

/// PDBs by namespace and name.
pub(super) type PdbsByNamespace = CowMap<Arc<str>, Arc<BTreeMap<Arc<str>, DisruptionBudget>>>;

impl Snapshot {
    /// Adds or replaces a PodDisruptionBudget.
    pub fn upsert_budget(&mut self, namespace: &str, name: &str, budget: &PodDisruptionBudget) {
        self.set_budget(namespace, name, DisruptionBudget::parse(budget));
    }

    pub(crate) fn set_budget(&mut self, namespace: &str, name: &str, budget: DisruptionBudget) {
        let mut budgets = self.budgets.remove(namespace).unwrap_or_default();
        Arc::make_mut(&mut budgets).insert(name.into(), budget);
        self.budgets_stamp = next_stamp();
        self.budgets.insert(namespace.into(), budgets);
    }

    /// Removes a PodDisruptionBudget.
    pub fn remove_budget(&mut self, namespace: &str, name: &str) {
        let Some(mut budgets) = self.budgets.remove(namespace) else { return };
        Arc::make_mut(&mut budgets).remove(name);
        self.budgets_stamp = next_stamp();
        if !budgets.is_empty() {
            self.budgets.insert(namespace.into(), budgets);
        }
    }

    /// Returns, for each of `pods`, whether evicting it after the preceding pods would violate a PDB.
    pub fn pdb_violations(&self, pods: &[Arc<PodInfo>]) -> Vec<bool> {
        let mut disruptions: BTreeMap<(&str, &str), i64> = BTreeMap::new();
        let mut violations = Vec::with_capacity(pods.len());
        for pod in pods {
            let Some(budgets) = self.budgets.get(pod.namespace()) else {
                violations.push(false);
                continue;
            };

            // The pod counts against all of its budgets, even after one has been violated.
            let mut violates = false;
            for (name, budget) in budgets.iter() {
                if budget.covers(pod) && !budget.disrupted.contains(pod.name()) {
                    let disruptions = disruptions.entry((pod.namespace(), &**name)).or_default();
                    *disruptions += 1;
                    violates |= *disruptions > budget.allowed;
                }
            }
            violations.push(violates);
        }
        violations
    }
}
