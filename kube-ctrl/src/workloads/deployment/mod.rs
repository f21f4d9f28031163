//! Rolls out the pod template of each Deployment through ReplicaSets.
//!
//! A Deployment has one ReplicaSet for each of its recent pod templates. The one with the current template is the
//! *new* ReplicaSet, and the others are *old*. A reconcile makes sure that the new one exists (`new_replica_set`), and
//! then takes one step: it moves replicas from the old ones to the new one (`rollout`), or spreads a changed replica
//! count over all of them (`scale`). The ReplicaSets' status updates trigger the next step.

mod conditions;
mod create_failure;
mod history;
mod new_replica_set;
mod plan;
mod replica_sets;
mod rollback;
mod rollout;
mod scale;
mod status;
mod strategy;
mod template;
#[cfg(test)]
mod tests;

use crate::error::{Error, Result};
use crate::objects::pods::{self, Pod};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring, controller_of};
use crate::workloads::claim::{self, BY_CONTROLLER, ClaimedObjects};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use kube_ctrl_informer::Field;
use std::sync::Arc;

pub(crate) use new_replica_set::first_replica_set;

/// The `deployment-controller`, which rolls out Deployments by scaling their ReplicaSets.
#[derive(Debug)]
pub(crate) struct DeploymentController {
    informers: Arc<Informers>,
    deployments: Informer<Deployment>,
    replica_sets: Informer<ReplicaSet>,
    pods: Informer<Pod>,
}

/// The observed state of one Deployment.
#[derive(Debug)]
pub(crate) struct DeploymentReconcileInput {
    deployment: Arc<Deployment>,
    claim: ClaimedObjects<ReplicaSet>,
    /// The existing ReplicaSet with the name that the new ReplicaSet would get, used to detect hash collisions.
    same_name_replica_set: Option<Arc<ReplicaSet>>,
    /// The UIDs of ReplicaSets that still have non-terminal pods. Filled only for the `Recreate` strategy.
    sets_with_running_pods: Vec<String>,
}

impl DeploymentController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let replica_sets: Informer<ReplicaSet> = informers.get();
        let pods: Informer<Pod> = informers.get();
        replica_sets.index(BY_CONTROLLER, claim::controller_index_keys);
        pods.index(BY_CONTROLLER, claim::controller_index_keys);

        // Start without waiting for the pod cache: pods take longest to list, and only the `Recreate`
        // strategy needs them.
        informers.skip_sync_wait::<Pod>();

        Self { informers: informers.clone(), deployments: informers.get(), replica_sets, pods }
    }

    async fn find_sets_with_running_pods(&self, claim: &ClaimedObjects<ReplicaSet>) -> Result<Vec<String>> {
        if !self.pods.is_synced() {
            // Wait for the pod cache to sync, since relying on retry backoff could double the delay. Then
            // return an error to retry the reconcile, because the state read before the wait is stale.
            self.pods.synced().await;
            return Err(Error::Pending("pods were not synced".to_owned()));
        }

        let uids = claim.members().into_iter().filter_map(|set| set.metadata.uid.clone());
        Ok(uids.filter(|uid| self.has_running_pods(uid)).collect())
    }

    fn has_running_pods(&self, set_uid: &str) -> bool {
        self.pods.by_index(BY_CONTROLLER, set_uid).iter().any(|pod| !pods::is_terminal(pod))
    }
}

impl Reconcile for DeploymentController {
    type View = DeploymentReconcileInput;

    fn name(&self) -> &'static str {
        "deployment-controller"
    }

    fn requeues_after_failure(&self) -> bool {
        true
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Deployment>();

        let deployments = self.deployments.clone();
        wiring.watch::<ReplicaSet>(move |change| claim::affected_owners(&deployments, change));

        // A `Recreate` rollout continues once the last old pod has stopped.
        let sets = self.replica_sets.clone();
        wiring.watch::<Pod>(move |change| deployment_of_stopped_pod(&sets, change).into_iter().collect());
    }

    async fn observe(&self, key: &Key) -> Result<Option<DeploymentReconcileInput>> {
        let Some(deployment) = self.deployments.get(key) else { return Ok(None) };
        let Some(spec) = deployment.spec.given() else { return Ok(None) };
        let claim =
            ClaimedObjects::new(&self.informers, deployment.as_ref(), &self.replica_sets, |_| true).await?;

        // The name can collide only if the new ReplicaSet has yet to be created.
        let has_new_set = claim.members().iter().any(|set| template::has_template(set, &spec.template));
        let same_name_replica_set = if has_new_set {
            None
        } else {
            self.replica_sets.get(&Key::new(&key.namespace, template::new_replica_set_name(&deployment)))
        };

        // Only the `Recreate` strategy waits for old pods to terminate.
        let sets_with_running_pods = if strategy::is_rolling(spec) {
            Vec::new()
        } else {
            self.find_sets_with_running_pods(&claim).await?
        };

        Ok(Some(DeploymentReconcileInput {
            deployment,
            claim,
            same_name_replica_set,
            sets_with_running_pods,
        }))
    }

    fn plan(&self, view: &DeploymentReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &DeploymentReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        create_failure::report(view, outcome, now)
    }
}

/// Returns the Deployment of a pod that was deleted or has terminated, found through the pod's ReplicaSet.
fn deployment_of_stopped_pod(sets: &Informer<ReplicaSet>, change: &Change<Pod>) -> Option<Key> {
    let is_running = change.new.as_ref().is_some_and(|pod| !pods::is_terminal(pod));
    if is_running {
        return None;
    }

    let pod = change.latest()?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let pod_owner = controller_of(pod.as_ref()).filter(|owner| owner.kind == "ReplicaSet")?;
    let set = sets.get(&Key::new(namespace, &pod_owner.name))?;
    let set_owner = controller_of(set.as_ref())?;
    Some(Key::new(namespace, &set_owner.name))
}
