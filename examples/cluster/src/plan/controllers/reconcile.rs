//! Lets the controllers replace deleted pods, and continue what they were waiting for.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kube_ctrl::internal::{Deletion, Member, MemberState, Step, Workload};
use kube_sched::internal::Changes;
use kube_sched::internal::SimulationExt;
use kube_sched::{Phase, PodInfo, Simulation};

use super::super::factory::lock;
use super::super::owner::{Owner, OwnerKey};
use super::Controllers;

/// One step of all queued owners.
pub(super) struct Round<'a> {
    pub(super) cluster: &'a mut Simulation,
    pending: HashMap<Arc<str>, Arc<PodInfo>>,
    pub(super) changes: Changes,
}

impl Controllers {
    pub(super) fn reconcile_queued(&mut self, cluster: &mut Simulation) -> Changes {
        self.input.members.get_or_init(|| by_owner(cluster.all_pods()).into_iter().collect());
        let waiting = self.waiting.get_or_insert_with(|| {
            let mut sets = by_owner(cluster.pending().iter());
            sets.retain(|owner, _| owner.kind == "StatefulSet");
            sets
        });
        let is_placed = |key: &Arc<str>| cluster.snapshot().pod(key).is_some();
        self.queue
            .extend(waiting.extract_if(.., |_, pods| pods.iter().any(is_placed)).map(|(owner, _)| owner));

        let mut owners = Vec::from_iter(std::mem::take(&mut self.queue));
        if owners.is_empty() {
            return Changes::default();
        }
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
        for (key, unplaced) in self.waiting.iter().flatten() {
            let is_ordered =
                self.added.get(key).is_some_and(|set| set["spec"]["podManagementPolicy"] != "Parallel");
            if is_ordered && unplaced.iter().any(|pod| Some(pod) != self.loaded_members(key).last()) {
                cluster.warn("added StatefulSets create further pods while one is Pending", &key.to_string());
            }
        }
    }

    fn reconcile_owner(&mut self, round: &mut Round<'_>, key: &OwnerKey) {
        let owner = self.owner(key);
        let pods = self.pods_of(round, key);
        if self.histories.contains_key(key) {
            self.warn_of_doubts(round.cluster, key, &owner, &pods);
        }

        let created = round.changes.created.len();
        let result = match &owner.workload {
            Some(workload) => self.step(round.cluster, key, workload, &pods).and_then(|step| {
                let deleted = if owner.may_delete { &step.delete[..] } else { &[] };
                self.create_all(round, key, &step.create)?;
                self.delete_all(round, key, deleted, &pods);
                Ok(step.failure.map(|reason| format!("{key} fails with {reason}")))
            }),
            None => self.copy_all(round, key).map(|()| None),
        };
        if result.is_err() {
            self.rejected.insert(key.clone());
        }
        if let Some(history) = self.histories.get_mut(key) {
            history.reason =
                result.unwrap_or_else(|message| Some(format!("its replacement is rejected: {message}")));
        }
        if self.histories.get(key).is_some_and(|it| it.vacancies.is_empty() && it.disrupted.is_empty()) {
            self.histories.remove(key);
        }

        if round.changes.created.len() > created {
            self.queue.insert(key.clone());
        } else if key.kind == "StatefulSet" {
            let unplaced = pods.iter().filter(|pod| pod.node_name.is_none()).map(|pod| Arc::clone(&pod.key));
            let unplaced = Some(Vec::from_iter(unplaced)).filter(|pods| !pods.is_empty());
            self.waiting.get_or_insert_default().extend(unplaced.map(|pods| (key.clone(), pods)));
        }
    }

    fn owner(&self, key: &OwnerKey) -> Arc<Owner> {
        let objects = &self.input.objects;
        let load = || {
            let object =
                self.added.get(key).cloned().or_else(|| objects.get(&key.kind, &key.namespace, &key.name));
            Arc::new(Owner::new(key, object, self.loaded_members(key).len(), objects))
        };
        Arc::clone(lock(&self.input.owners).entry(key.clone()).or_insert_with(load))
    }

    pub(super) fn loaded_members(&self, key: &OwnerKey) -> &[Arc<str>] {
        self.input.members.get().and_then(|members| members.get(key)).map_or(&[], Vec::as_slice)
    }

    fn pods_of(&self, round: &Round<'_>, key: &OwnerKey) -> Vec<Arc<PodInfo>> {
        let keys = self.loaded_members(key).iter().chain(self.new_members.get(key).into_iter().flatten());
        keys.filter_map(|key| round.pod(key)).cloned().collect()
    }

    fn warn_of_doubts(&self, cluster: &mut Simulation, key: &OwnerKey, owner: &Owner, pods: &[Arc<PodInfo>]) {
        let is_rolling = self.input.rolling_replica_sets.contains(key);
        let may_wait =
            matches!(key.kind.as_str(), "StatefulSet" | "Job") && pods.iter().any(|pod| pod.is_terminating());
        let doubts = [
            owner.doubt,
            is_rolling.then_some("the rollouts of Deployments do not proceed"),
            may_wait.then_some("terminating pods never end, so their controllers may wait for them"),
        ];
        for doubt in doubts.into_iter().flatten() {
            cluster.warn(doubt, &key.to_string());
        }
    }

    fn step(
        &self,
        cluster: &Simulation,
        key: &OwnerKey,
        workload: &Workload,
        pods: &[Arc<PodInfo>],
    ) -> Result<Step, String> {
        let disrupted = self.histories.get(key).into_iter().flat_map(|history| &history.disrupted);
        let members: Vec<_> = disrupted
            .map(|pod| member(pod, MemberState::Disrupted))
            .chain(pods.iter().map(|pod| member(pod, state_of(cluster, pod))))
            .collect();
        workload.reconcile(&members, self.input.minor_version).map_err(|error| error.to_string())
    }

    fn delete_all(
        &mut self,
        round: &mut Round<'_>,
        key: &OwnerKey,
        deletions: &[Deletion],
        pods: &[Arc<PodInfo>],
    ) {
        for deletion in deletions {
            let pod = match deletion {
                Deletion::Named(name) => pods.iter().find(|pod| pod.name() == name),
                Deletion::Surplus => None,
            };
            match pod {
                Some(pod) => {
                    self.vacate(pod);
                    round.changes.deleted.push(Arc::clone(&pod.key));
                }
                None => round.cluster.warn("surplus pods are not deleted", &key.to_string()),
            }
        }
    }
}

impl Round<'_> {
    pub(super) fn pod(&self, key: &str) -> Option<&Arc<PodInfo>> {
        self.cluster.snapshot().pod(key).or_else(|| self.pending.get(key))
    }
}

fn by_owner<'a>(pods: impl Iterator<Item = &'a Arc<PodInfo>>) -> BTreeMap<OwnerKey, Vec<Arc<str>>> {
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for pod in pods {
        if let Some(owner) = OwnerKey::of_pod(pod) {
            members.entry(owner).or_default().push(Arc::clone(&pod.key));
        }
    }
    members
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
