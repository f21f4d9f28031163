//! Maintains the status of each PodDisruptionBudget (PDB): how many disruptions are currently allowed.
//!
//! It also resets a pod's stale `DisruptionTarget` condition if the pod has not been deleted within two minutes.

mod plan;
mod scale;
mod stale;
#[cfg(test)]
mod tests;

use crate::error::Result;
use crate::objects::label_index::selector_matches;
use crate::objects::label_index::{self, BY_SELECTOR, Labels};
use crate::objects::pods::Pod;
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The `disruption-controller`, which computes the status of PodDisruptionBudgets.
#[derive(Debug)]
pub(crate) struct DisruptionController {
    budgets: Informer<PodDisruptionBudget>,
    pods: Informer<Pod>,
    owners: scale::ControllerFinder,
}

/// The observed state that the disruption controller reconciles: a PDB, or a pod with a `DisruptionTarget`
/// condition.
#[derive(Debug)]
pub(crate) struct DisruptionBudgetReconcileInput(PdbOrDisruptedPod);

#[derive(Debug)]
enum PdbOrDisruptedPod {
    /// A PDB, its pods, and the total scale of their controllers or the error from looking it up.
    Budget(Arc<PodDisruptionBudget>, Vec<Arc<Pod>>, Result<scale::ExpectedScale, String>),
    /// A pod with a `DisruptionTarget` condition or several PDBs, and its PDBs.
    Pod(Arc<Pod>, Vec<Key>),
}

/// The prefix that distinguishes pods from PDBs in the work queue. A PDB name cannot contain this character.
const POD_KEY_PREFIX: char = '/';

impl DisruptionController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let budgets: Informer<PodDisruptionBudget> = informers.get();
        let pods: Informer<Pod> = informers.get();
        budgets
            .index(BY_SELECTOR, |budget| label_index::selector_keys(&budget.metadata, match_labels(budget)));
        label_index::index_labels(&pods);
        Self { budgets, pods, owners: scale::ControllerFinder::new(informers) }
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

fn budgets_of(budgets: &Informer<PodDisruptionBudget>, pod: &Pod) -> Vec<Key> {
    let candidates = label_index::selecting(budgets, &pod.metadata).into_iter();
    let selecting = candidates.filter(|budget| selects(budget, pod));
    BTreeSet::from_iter(selecting.map(|budget| Key::of(budget.as_ref()))).into_iter().collect()
}

fn affected_keys(budgets: &Informer<PodDisruptionBudget>, change: &Change<Pod>) -> Vec<Key> {
    let mut keys: Vec<Key> = change.new.iter().flat_map(|pod| budgets_of(budgets, pod)).collect();
    if let Some(pod) = &change.new
        && (keys.len() > 1 || stale::disruption_target_since(pod).is_some())
    {
        let Key { namespace, name } = Key::of(pod.as_ref());
        keys.push(Key::new(namespace, format!("{POD_KEY_PREFIX}{name}")));
    }

    keys.extend(change.old.iter().flat_map(|pod| budgets_of(budgets, pod)));
    keys
}

impl Reconcile for DisruptionController {
    type View = DisruptionBudgetReconcileInput;

    /// Returns the source component of the controller's Events.
    fn name(&self) -> &'static str {
        "controllermanager"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PodDisruptionBudget>();
        let budgets = self.budgets.clone();
        wiring.watch::<Pod>(move |change| affected_keys(&budgets, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<DisruptionBudgetReconcileInput>> {
        if let Some(name) = key.name.strip_prefix(POD_KEY_PREFIX) {
            let Some(pod) = self.pods.get(&Key::new(&key.namespace, name)) else { return Ok(None) };
            let budgets = budgets_of(&self.budgets, &pod);
            return Ok(Some(DisruptionBudgetReconcileInput(PdbOrDisruptedPod::Pod(pod, budgets))));
        }
        let Some(budget) = self.budgets.get(key) else { return Ok(None) };
        let mut pods = label_index::with_labels(&self.pods, &key.namespace, match_labels(&budget));
        pods.retain(|pod| selects(&budget, pod));
        let scale = if plan::needs_controller_scale(&budget) {
            self.owners.expected_scale(&pods).await
        } else {
            Ok(scale::ExpectedScale::default())
        };
        Ok(Some(DisruptionBudgetReconcileInput(PdbOrDisruptedPod::Budget(budget, pods, scale))))
    }

    fn plan(&self, view: &DisruptionBudgetReconcileInput, now: Timestamp) -> Plan {
        match &view.0 {
            PdbOrDisruptedPod::Budget(budget, pods, scale) => plan::plan(budget, pods, scale, now),
            PdbOrDisruptedPod::Pod(pod, budgets) => {
                let mut plan = stale::plan(pod, now);
                plan.actions.extend(plan::multiple_budgets_event(pod, budgets));
                plan
            }
        }
    }
}
