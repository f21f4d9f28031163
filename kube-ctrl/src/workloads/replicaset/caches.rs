//! Reads the state of a ReplicaSet or ReplicationController from the informer caches.

use super::replicating::ReplicaSetLike;
use super::{ReplicaSetReconcileInput, batching};
use crate::error::Result;
use crate::objects::pods::{self, Pod};
use crate::runner::{Informer, Informers, Key, Wiring, controller_of};
use crate::workloads::claim::{self, BY_CONTROLLER, ClaimedObjects};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// The informer caches of the ReplicaSet or ReplicationController controller.
#[derive(Debug)]
pub(crate) struct ReplicaSetInformers<S> {
    informers: Arc<Informers>,
    sets: Informer<S>,
    pods: Informer<Pod>,
}

impl<S: ReplicaSetLike> ReplicaSetInformers<S> {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let sets: Informer<S> = informers.get();
        let pods: Informer<Pod> = informers.get();
        pods.index(BY_CONTROLLER, claim::controller_index_keys);
        batching::add_indexes(&pods);
        sets.index(BY_CONTROLLER, claim::controller_index_keys);
        Self { informers: informers.clone(), sets, pods }
    }

    pub(crate) fn wire(&self, wiring: &Wiring) {
        wiring.primary_with_delay::<S>(batching::delay_for_set);

        let sets = self.sets.clone();
        let pods = self.pods.clone();
        wiring.watch_with_delay::<Pod>(move |change| {
            let owners = claim::affected_owners(&sets, change);
            let delay =
                if owners.is_empty() { Duration::ZERO } else { batching::delay_for_pod(&pods, change) };
            (delay, owners)
        });
    }

    pub(crate) async fn observe(&self, key: &Key) -> Result<Option<ReplicaSetReconcileInput<S>>> {
        let Some(set) = self.sets.get(key).filter(|set| set.replica_spec().is_some()) else {
            return Ok(None);
        };
        let mut claim =
            ClaimedObjects::new(&self.informers, set.as_ref(), &self.pods, |pod| !pods::is_terminal(pod))
                .await?;
        claim.release.retain(|pod| pods::is_active(pod));

        // Pods per node are needed only to rank pods for a scale-down.
        let has_too_many = set
            .replica_spec()
            .is_some_and(|desired| claim.owned.len() + claim.adopt.len() > desired.replicas);
        let pods_per_node = if has_too_many { self.related_pods_per_node(&set) } else { HashMap::new() };
        let unreadable = self.count_undecodable_pods(set.meta().uid.as_deref().unwrap_or_default());
        Ok(Some(ReplicaSetReconcileInput { set, claim, unreadable, pods_per_node }))
    }

    fn count_undecodable_pods(&self, uid: &str) -> usize {
        let all = self.pods.unreadable();
        let unknown = all.iter().filter(|pod| self.pods.get(&pod.key()).is_none());
        let owners = unknown.map(|pod| pod.metadata.owner_references.iter().flatten());
        owners.filter_map(|mut owners| owners.find(|owner| owner.uid == uid)).count()
    }

    fn related_pods_per_node(&self, set: &S) -> HashMap<String, usize> {
        // As upstream, only a ReplicaSet with an owner prefers to delete pods that share a node.
        let Some(owner) = controller_of(set) else { return HashMap::new() };
        let siblings = self.sets.by_index(BY_CONTROLLER, &owner.uid);
        let related_uids = siblings.iter().filter_map(|sibling| sibling.meta().uid.as_deref());

        let mut pods_per_node = HashMap::new();
        for pod in related_uids.flat_map(|uid| self.pods.by_index(BY_CONTROLLER, uid)) {
            if pods::is_active(&pod) {
                *pods_per_node.entry(pods::node_name(&pod).to_owned()).or_default() += 1;
            }
        }
        pods_per_node
    }
}
