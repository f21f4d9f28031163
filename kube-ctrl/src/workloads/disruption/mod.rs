//! Maintains the status of each PodDisruptionBudget (PDB): how many disruptions are currently allowed.
//!
//! The controller also looks after single pods. It resets a stale `DisruptionTarget` condition if the pod has not been
//! deleted within two minutes, and warns of a pod that several PDBs select. PDBs and pods share one work queue.

mod plan;
mod scale;
mod stale;
#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::objects::label_index::{self, BY_SELECTOR, Labels, selector_matches};
use crate::objects::pods::Pod;
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use scale::{ControllerFinder, ExpectedScale, ExpectedScaleError};
use std::sync::Arc;

/// The prefix that distinguishes pods from PDBs in the work queue. A PDB name cannot contain this character.
const POD_KEY_PREFIX: char = '/';

/// The `disruption-controller`, which computes the status of PodDisruptionBudgets.
#[derive(Debug)]
pub(crate) struct DisruptionController {
    budgets: Informer<PodDisruptionBudget>,
    pods: Informer<Pod>,
    owners: ControllerFinder,
}

/// The observed state that the disruption controller reconciles: a PDB, or a pod with a `DisruptionTarget`
/// condition.
#[derive(Debug)]
pub(crate) struct DisruptionBudgetReconcileInput(PdbOrDisruptedPod);

#[derive(Debug)]
enum PdbOrDisruptedPod {
    Budget {
        budget: Arc<PodDisruptionBudget>,
        /// The pods that the PDB selects.
        pods: Vec<Arc<Pod>>,
        /// The total scale of the pods' controllers. A failure to find it is reported in the PDB's status.
        scale: Result<ExpectedScale, ExpectedScaleError>,
    },
    /// A pod with a `DisruptionTarget` condition or several PDBs.
    Pod {
        pod: Arc<Pod>,
        /// The PDBs that select the pod.
        budgets: Vec<Key>,
    },
}

impl DisruptionController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let budgets: Informer<PodDisruptionBudget> = informers.get();
        let pods: Informer<Pod> = informers.get();

        budgets
            .index(BY_SELECTOR, |budget| label_index::selector_keys(&budget.metadata, match_labels(budget)));
        label_index::index_labels(&pods);

        Self { budgets, pods, owners: ControllerFinder::new(informers) }
    }

    fn observe_pod(&self, key: &Key) -> Option<PdbOrDisruptedPod> {
        let pod = self.pods.get(key)?;
        let budgets = budgets_of(&self.budgets, &pod);
        Some(PdbOrDisruptedPod::Pod { pod, budgets })
    }

    async fn observe_budget(&self, key: &Key) -> Option<PdbOrDisruptedPod> {
        let budget = self.budgets.get(key)?;

        // The index covers only `matchLabels`, so it returns candidates.
        let mut pods = label_index::with_labels(&self.pods, &key.namespace, match_labels(&budget));
        pods.retain(|pod| selects(&budget, pod));

        let scale = if plan::needs_controller_scale(&budget) {
            self.owners.expected_scale(&pods).await
        } else {
            Ok(ExpectedScale::default())
        };
        Some(PdbOrDisruptedPod::Budget { budget, pods, scale })
    }
}

impl Reconcile for DisruptionController {
    type View = DisruptionBudgetReconcileInput;

    /// Returns the source component of the controller's Events, which is upstream's.
    fn name(&self) -> &'static str {
        "controllermanager"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PodDisruptionBudget>();

        let budgets = self.budgets.clone();
        wiring.watch::<Pod>(move |change| affected_keys(&budgets, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<DisruptionBudgetReconcileInput>> {
        let observed = match key.name.strip_prefix(POD_KEY_PREFIX) {
            Some(pod_name) => self.observe_pod(&Key::new(&key.namespace, pod_name)),
            None => self.observe_budget(key).await,
        };
        Ok(observed.map(DisruptionBudgetReconcileInput))
    }

    fn plan(&self, view: &DisruptionBudgetReconcileInput, now: Timestamp) -> Plan {
        match &view.0 {
            PdbOrDisruptedPod::Budget { budget, pods, scale } => plan::plan(budget, pods, scale, now),
            PdbOrDisruptedPod::Pod { pod, budgets } => {
                let mut plan = stale::plan(pod, now);
                if let [first, second, ..] = budgets.as_slice() {
                    plan.actions.push(plan::multiple_budgets_event(pod, first, second));
                }
                plan
            }
        }
    }
}

fn match_labels(budget: &PodDisruptionBudget) -> Option<&Labels> {
    budget.spec.as_ref()?.selector.as_ref()?.match_labels.as_ref()
}

/// Whether a PDB selects a pod. An absent selector matches no pod, and an empty selector matches all.
fn selects(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| selector_matches(selector, pod.metadata.labels.as_ref()))
}

/// Returns the keys of the PDBs that select a pod, sorted by name.
fn budgets_of(budgets: &Informer<PodDisruptionBudget>, pod: &Pod) -> Vec<Key> {
    let mut keys: Vec<Key> = label_index::selecting(budgets, &pod.metadata)
        .iter()
        .filter(|budget| selects(budget, pod))
        .map(|budget| Key::of(budget.as_ref()))
        .collect();

    // The candidates come from several index lookups, between which the cache may get a new version of a PDB.
    keys.dedup();
    keys
}

/// Returns the keys to enqueue for a changed pod: its PDBs, and the pod itself if it needs attention.
fn affected_keys(budgets: &Informer<PodDisruptionBudget>, change: &Change<Pod>) -> Vec<Key> {
    let mut keys = Vec::new();

    if let Some(pod) = &change.new {
        keys = budgets_of(budgets, pod);
        let has_several_budgets = keys.len() > 1;
        if has_several_budgets || stale::disruption_target_since(pod).is_some() {
            let Key { namespace, name } = Key::of(pod.as_ref());
            keys.push(Key::new(namespace, format!("{POD_KEY_PREFIX}{name}")));
        }
    }

    // A deletion or a change of labels takes the pod away from its previous PDBs.
    if let Some(pod) = &change.old {
        keys.extend(budgets_of(budgets, pod));
    }
    keys
}
