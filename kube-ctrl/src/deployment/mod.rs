//! Rolls out the pod template of each Deployment through ReplicaSets.

mod conditions;
mod history;
mod plan;
mod rollback;
mod rollout;
mod scale;
mod sets;
mod status;
mod strategy;
mod template;
#[cfg(test)]
mod tests;

use crate::claim::{self, BY_CONTROLLER, Claim};
use crate::pods::{self, Pod};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring, controller_of};
use crate::{Error, Result};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use kube_ctrl_informer::Field;
use std::sync::Arc;

pub(crate) use template::{hash as template_hash, is_same};

/// The controller `deployment-controller`.
#[derive(Debug)]
pub struct DeploymentController {
    informers: Arc<Informers>,
    deployments: Informer<Deployment>,
    sets: Informer<ReplicaSet>,
    pods: Informer<Pod>,
}

/// The observed state of one Deployment.
#[derive(Debug)]
pub struct View {
    deployment: Arc<Deployment>,
    claim: Claim<ReplicaSet>,
    /// The set that already has the name of the one that is missing.
    namesake: Option<Arc<ReplicaSet>>,
    /// The uids of sets that still have pods which have not ended.
    busy: Vec<String>,
}

impl DeploymentController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let (sets, pods): (Informer<ReplicaSet>, Informer<Pod>) = (informers.get(), informers.get());
        sets.index(BY_CONTROLLER, claim::controller_words);
        pods.index(BY_CONTROLLER, claim::controller_words);
        // Pods take longest to list, and only `Recreate` looks at them.
        informers.begin_without::<Pod>();
        Self { informers: informers.clone(), deployments: informers.get(), sets, pods }
    }

    async fn busy(&self, claim: &Claim<ReplicaSet>) -> Result<Vec<String>> {
        if !self.pods.is_synced() {
            // Back-off alone might come as late again. What was observed before the wait is old after it.
            self.pods.synced().await;
            return Err(Error::Pending("pods were not synced".to_owned()));
        }
        let uids = claim.members().into_iter().filter_map(|set| set.metadata.uid.clone());
        let has_pods =
            |uid: &String| self.pods.by_index(BY_CONTROLLER, uid).iter().any(|pod| !pods::is_terminal(pod));
        Ok(uids.filter(has_pods).collect())
    }
}

/// A vanished pod lets a `Recreate` deployment go on; its set says which deployment that is.
fn waiting_for(sets: &Informer<ReplicaSet>, change: &Change<Pod>) -> Option<Key> {
    let pod = change.latest()?;
    let ended = change.new.as_ref().is_none_or(|pod| pods::is_terminal(pod));
    let owner = controller_of(pod.as_ref()).filter(|owner| ended && owner.kind == "ReplicaSet")?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let set = sets.get(&Key::new(namespace, &owner.name))?;
    let owner = controller_of(set.as_ref())?;
    Some(Key::new(namespace, &owner.name))
}

impl Reconcile for DeploymentController {
    type View = View;

    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Deployment>();
        let deployments = self.deployments.clone();
        wiring.watch::<ReplicaSet>(move |change| claim::owners_of(&deployments, change));
        let sets = self.sets.clone();
        wiring.watch::<Pod>(move |change| waiting_for(&sets, change).into_iter().collect());
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(deployment) = self.deployments.get(key) else { return Ok(None) };
        let Some(spec) = deployment.spec.given() else { return Ok(None) };
        let claim = Claim::of(&self.informers, deployment.as_ref(), &self.sets, |_| true).await?;
        let is_there = claim.members().iter().any(|set| template::is_made_from(set, &spec.template));
        let name = || Key::new(&key.namespace, template::set_name(&deployment));
        let namesake = if is_there { None } else { self.sets.get(&name()) };
        // Nobody else waits for the last old pod.
        let busy = if strategy::is_rolling(spec) { Vec::new() } else { self.busy(&claim).await? };
        Ok(Some(View { claim, namesake, busy, deployment: deployment.clone() }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
        plan::report(view, outcome, now)
    }
}
