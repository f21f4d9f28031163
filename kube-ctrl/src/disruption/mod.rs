//! Maintains the status of each PodDisruptionBudget (PDB): how many disruptions are currently allowed.
//!
//! It also resets a pod's stale `DisruptionTarget` condition if the pod has not been deleted within two minutes.

mod plan;
mod scale;
mod stale;
#[cfg(test)]
mod tests;

use crate::Result;
use crate::pods::Pod;
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use std::sync::Arc;

/// The controller `disruption-controller`.
#[doc(alias("PDB", "PodDisruptionBudget"))]
#[derive(Debug)]
pub struct DisruptionController {
    budgets: Informer<PodDisruptionBudget>,
    pods: Informer<Pod>,
    owners: scale::Owners,
}

/// The observed state for one key of the disruption controller.
#[derive(Debug)]
pub struct View(Seen);

#[derive(Debug)]
enum Seen {
    /// A budget with its pods, and how many pods their owners want: the sum, or why nobody can tell.
    Budget(Arc<PodDisruptionBudget>, Vec<Arc<Pod>>, Result<scale::Scale, String>),
    /// A pod that has been marked.
    Pod(Arc<Pod>),
}

/// What the key of a pod begins with; no name of a budget can.
const POD: char = '/';

impl DisruptionController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        Self { budgets: informers.get(), pods: informers.get(), owners: scale::Owners::new(informers) }
    }
}

/// Whether a budget is for a pod: without a selector for none, with an empty one for all.
fn selects(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| crate::claim::selects(selector, pod.metadata.labels.as_ref()))
}

fn budgets_of(budgets: &Informer<PodDisruptionBudget>, change: &Change<Pod>) -> Vec<Key> {
    let Some(pod) = change.latest() else { return Vec::new() };
    let all = budgets.in_namespace(pod.metadata.namespace.as_deref().unwrap_or_default());
    let concerned = all.iter().filter(|budget| change.versions().any(|pod| selects(budget, pod)));
    let marked = change.new.as_ref().filter(|pod| stale::mark(pod).is_some()).map(|pod| {
        let Key { namespace, name } = Key::of(pod.as_ref());
        Key::new(namespace, format!("{POD}{name}"))
    });
    concerned.map(|budget| Key::of(budget.as_ref())).chain(marked).collect()
}

impl Reconcile for DisruptionController {
    type View = View;

    /// The name that events carry.
    fn name(&self) -> &'static str {
        "controllermanager"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PodDisruptionBudget>();
        let budgets = self.budgets.clone();
        wiring.watch::<Pod>(move |change| budgets_of(&budgets, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        if let Some(name) = key.name.strip_prefix(POD) {
            return Ok(self.pods.get(&Key::new(&key.namespace, name)).map(Seen::Pod).map(View));
        }
        let Some(budget) = self.budgets.get(key) else { return Ok(None) };
        let mut pods = self.pods.in_namespace(&key.namespace);
        pods.retain(|pod| selects(&budget, pod));
        let scale = if plan::asks_owners(&budget) {
            self.owners.scale(&pods).await
        } else {
            Ok(scale::Scale::default())
        };
        Ok(Some(View(Seen::Budget(budget, pods, scale))))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        match &view.0 {
            Seen::Budget(budget, pods, scale) => plan::plan(budget, pods, scale, now),
            Seen::Pod(pod) => stale::plan(pod, now),
        }
    }
}
