//! Runs the controllers, so that they replace deleted pods and continue what they were waiting for.
//!
//! As in a real controller, an owner is reconciled only after it was queued: when one of its pods is deleted or placed,
//! when a quota gets more room, or when its last step has created pods.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kube_ctrl::internal::{Deletion, Member, MemberState, Step, Workload};
use kube_sched::internal::{Changes, SimulationExt};
use kube_sched::{Phase, PodInfo, Simulation};

use super::{Controllers, PodKey};
use crate::plan::factory::lock;
use crate::plan::owner::{Owner, Replacement};
use crate::plan::owner_key::OwnerKey;
use crate::plan::refusal::CreateError;

/// One step of all queued owners.
pub(super) struct Round<'a> {
    pub(super) cluster: &'a mut Simulation,
    /// An index of the cluster's pending pods.
    pending: HashMap<PodKey, Arc<PodInfo>>,
    /// The cluster applies these after the round.
    pub(super) changes: Changes,
}

impl Controllers {
    /// Records each owner's pods, and the StatefulSets that wait for one of theirs to be placed.
    pub(super) fn index_loaded_pods(&mut self, cluster: &Simulation) {
        self.shared.loaded_pods.get_or_init(|| group_by_owner(cluster.all_pods()).into_iter().collect());

        self.waiting = group_by_owner(cluster.pending().iter());
        self.waiting.retain(|owner, _| owner.is_stateful_set());
    }

    /// Lets each queued owner take one step.
    pub(super) fn reconcile_queued(&mut self, cluster: &mut Simulation) -> Changes {
        self.queue_unblocked_stateful_sets(cluster);

        let mut owners: Vec<OwnerKey> = std::mem::take(&mut self.queue).into_iter().collect();
        if owners.is_empty() {
            return Changes::default();
        }
        // The order decides which owner gets the last room in a quota, so the trials vary it.
        cluster.shuffle(&mut owners);

        let pending = cluster.pending().iter().map(|pod| (Arc::clone(&pod.key), Arc::clone(pod))).collect();
        let mut round = Round { cluster, pending, changes: Changes::default() };
        for owner in &owners {
            self.reconcile_owner(&mut round, owner);
        }
        round.changes
    }

    /// Warns if an added StatefulSet has pods that its controller would not have created yet. Loading creates them all.
    pub(super) fn warn_of_early_pods(&self, cluster: &mut Simulation) {
        for (key, unplaced) in &self.waiting {
            let is_ordered = self.added_owners.get(key).is_some_and(|owner| owner.is_ordered);

            // No pod has to wait for the last one.
            let last_pod = self.loaded_pods(key).last();
            if is_ordered && unplaced.iter().any(|pod| Some(pod) != last_pod) {
                cluster.warn("added StatefulSets create further pods while one is Pending", &key.to_string());
            }
        }
    }

    /// Returns the pods that an owner had after loading, including those that have been deleted since.
    pub(super) fn loaded_pods(&self, key: &OwnerKey) -> &[PodKey] {
        self.shared.loaded_pods.get().and_then(|by_owner| by_owner.get(key)).map_or(&[], Vec::as_slice)
    }

    /// Queues the StatefulSets that were waiting for a pod that has a node by now.
    fn queue_unblocked_stateful_sets(&mut self, cluster: &Simulation) {
        let snapshot = cluster.snapshot();
        let unblocked =
            self.waiting.extract_if(.., |_, pods| pods.iter().any(|pod| snapshot.pod(pod).is_some()));
        self.queue.extend(unblocked.map(|(owner, _)| owner));
    }

    fn reconcile_owner(&mut self, round: &mut Round<'_>, key: &OwnerKey) {
        let owner = self.owner(key);
        let pods = self.current_pods(round, key);
        if self.deleted_pods.contains_key(key) {
            self.warn_of_inexact_replacement(round.cluster, key, &owner, &pods);
        }

        let created_before = round.changes.created.len();
        let loss_reason = match self.take_step(round, key, &owner, &pods) {
            Ok(None) => None,
            Ok(Some(failure)) => Some(format!("{key} fails with {failure}")),
            Err(error) => {
                self.rejected.insert(key.clone());
                Some(format!("its replacement is rejected: {error}"))
            }
        };

        if let Some(deleted) = self.deleted_pods.get_mut(key) {
            deleted.reason = loss_reason;
            if deleted.unreplaced.is_empty() && deleted.disrupted.is_empty() {
                self.deleted_pods.remove(key);
            }
        }

        // A controller may create only some of its pods in one step, and a StatefulSet goes on once they are ready.
        if round.changes.created.len() > created_before {
            self.queue.insert(key.clone());
        } else if key.is_stateful_set() {
            self.wait_for_placement(key, &pods);
        }
    }

    /// Creates and deletes the pods that an owner's controller asks for. Returns the reason if a Job has failed.
    fn take_step(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
        owner: &Owner,
        pods: &[Arc<PodInfo>],
    ) -> Result<Option<String>, CreateError> {
        let Replacement::Controller { workload, may_delete } = &owner.replacement else {
            self.replace_with_copies(round, key)?;
            return Ok(None);
        };

        let step = self.plan_step(round.cluster, key, workload, pods)?;
        self.create_all(round, key, &step.create)?;
        if *may_delete {
            self.delete_all(round, key, &step.delete, pods);
        }
        Ok(step.failure)
    }

    /// Asks the real controller for its next step.
    fn plan_step(
        &self,
        cluster: &Simulation,
        key: &OwnerKey,
        workload: &Workload,
        pods: &[Arc<PodInfo>],
    ) -> serde_json::Result<Step> {
        let mut members = Vec::new();
        if let Some(deleted) = self.deleted_pods.get(key) {
            members.extend(deleted.disrupted.iter().map(|pod| member(pod, MemberState::Disrupted)));
        }
        members.extend(pods.iter().map(|pod| member(pod, state_of(cluster, pod))));

        workload.reconcile(&members, self.shared.minor_version)
    }

    fn delete_all(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
        deletions: &[Deletion],
        pods: &[Arc<PodInfo>],
    ) {
        for deletion in deletions {
            if let Deletion::Named(name) = deletion
                && let Some(pod) = pods.iter().find(|pod| pod.name() == name)
            {
                self.record_deletion(pod);
                round.changes.deleted.push(Arc::clone(&pod.key));
            } else {
                // The pods of a ReplicaSet are only counted, so it does not say which ones would go.
                round.cluster.warn("surplus pods are not deleted", &key.to_string());
            }
        }
    }

    /// Arranges that a StatefulSet is reconciled when one of its unplaced pods gets a node.
    fn wait_for_placement(&mut self, key: &OwnerKey, pods: &[Arc<PodInfo>]) {
        let unplaced: Vec<PodKey> =
            pods.iter().filter(|pod| pod.node_name.is_none()).map(|pod| Arc::clone(&pod.key)).collect();
        if !unplaced.is_empty() {
            self.waiting.insert(key.clone(), unplaced);
        }
    }

    /// Returns an owner, which is decoded once for all forks.
    fn owner(&self, key: &OwnerKey) -> Arc<Owner> {
        let mut owners = lock(&self.shared.owners);
        let owner = owners.entry(key.clone()).or_insert_with(|| Arc::new(self.load_owner(key)));
        Arc::clone(owner)
    }

    fn load_owner(&self, key: &OwnerKey) -> Owner {
        let objects = &self.shared.objects;
        let object = match self.added_owners.get(key) {
            Some(added) => Some(added.object.clone()),
            None => objects.get(&key.kind, &key.namespace, &key.name),
        };
        Owner::new(key, object, self.loaded_pods(key).len(), objects)
    }

    /// Returns the placed and pending pods of an owner.
    fn current_pods(&self, round: &Round<'_>, key: &OwnerKey) -> Vec<Arc<PodInfo>> {
        let mut pods: Vec<_> =
            self.loaded_pods(key).iter().filter_map(|pod| round.pod(pod)).cloned().collect();
        if let Some(new_pods) = self.new_pods.get(key) {
            pods.extend(new_pods.iter().filter_map(|pod| round.pod(pod)).cloned());
        }
        pods
    }

    /// Warns of each reason why a cluster may replace the owner's pods in another way than the simulation.
    fn warn_of_inexact_replacement(
        &self,
        cluster: &mut Simulation,
        key: &OwnerKey,
        owner: &Owner,
        pods: &[Arc<PodInfo>],
    ) {
        if let Some(warning) = owner.warning {
            cluster.warn(warning, &key.to_string());
        }
        if self.shared.rolling_replica_sets.contains(key) {
            cluster.warn("the rollouts of Deployments do not proceed", &key.to_string());
        }
        if (key.is_stateful_set() || key.is_job()) && pods.iter().any(|pod| pod.is_terminating()) {
            cluster
                .warn("terminating pods never end, so their controllers may wait for them", &key.to_string());
        }
    }
}

impl Round<'_> {
    /// Returns a placed or pending pod, as it was at the start of the round.
    pub(super) fn pod(&self, key: &str) -> Option<&Arc<PodInfo>> {
        self.cluster.snapshot().pod(key).or_else(|| self.pending.get(key))
    }
}

fn group_by_owner<'a>(pods: impl Iterator<Item = &'a Arc<PodInfo>>) -> BTreeMap<OwnerKey, Vec<PodKey>> {
    let mut by_owner = BTreeMap::<_, Vec<_>>::new();
    for pod in pods {
        if let Some(owner) = OwnerKey::of_pod(pod) {
            by_owner.entry(owner).or_default().push(Arc::clone(&pod.key));
        }
    }
    by_owner
}

fn member(pod: &PodInfo, state: MemberState) -> Member<'_> {
    Member {
        name: pod.name(),
        metadata: &pod.template.metadata,
        annotations: pod.annotations.as_deref(),
        state,
    }
}

fn state_of(cluster: &Simulation, pod: &PodInfo) -> MemberState {
    if pod.is_terminating() {
        MemberState::Terminating
    } else if cluster.is_ready(pod) {
        MemberState::Ready
    } else if pod.phase == Phase::Running {
        MemberState::Unready
    } else {
        MemberState::Pending
    }
}
