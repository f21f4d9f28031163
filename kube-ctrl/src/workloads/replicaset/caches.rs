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

    /// Watches the sets and their pods.
    pub(crate) fn wire(&self, wiring: &Wiring) {
        wiring.primary_with_delay::<S>(batching::delay_for_set);

        let sets = self.sets.clone();
        let pods = self.pods.clone();
        wiring.watch_with_delay::<Pod>(move |change| {
            let owners = claim::affected_owners(&sets, change);
            if owners.is_empty() {
                return (Duration::ZERO, owners);
            }
            (batching::delay_for_pod(&pods, change), owners)
        });
    }

    /// Reads a set and its pods. Returns `None` if the set does not exist.
    pub(crate) async fn observe(&self, key: &Key) -> Result<Option<ReplicaSetReconcileInput<S>>> {
        let Some(set) = self.sets.get(key) else { return Ok(None) };
        let Some(desired) = set.replica_spec().map(|spec| spec.replicas) else { return Ok(None) };

        // Terminating pods are claimed only to be counted in `terminatingReplicas`, so they are not released.
        let mut claim =
            ClaimedObjects::new(&self.informers, set.as_ref(), &self.pods, |pod| !pods::is_terminal(pod))
                .await?;
        claim.release.retain(|pod| pods::is_active(pod));

        // Pods per node are needed only to rank pods for a scale-down.
        let has_too_many = claim.owned.len() + claim.adopt.len() > desired;
        let pods_per_node = if has_too_many { self.related_pods_per_node(&set) } else { HashMap::new() };

        let unreadable = self.count_undecodable_pods(set.meta().uid.as_deref().unwrap_or_default());
        Ok(Some(ReplicaSetReconcileInput { set, claim, unreadable, pods_per_node }))
    }

    /// Counts an owner's pods that are missing from the cache because no version of them could be decoded.
    fn count_undecodable_pods(&self, owner_uid: &str) -> usize {
        self.pods
            .unreadable()
            .iter()
            .filter(|pod| self.pods.get(&pod.key()).is_none())
            .filter(|pod| pod.metadata.owner_references.iter().flatten().any(|owner| owner.uid == owner_uid))
            .count()
    }

    /// Counts the active pods on each node, over all sets that have the same controller as `set`.
    fn related_pods_per_node(&self, set: &S) -> HashMap<String, usize> {
        // As upstream, only a ReplicaSet with an owner prefers to delete pods that share a node.
        let Some(owner) = controller_of(set) else { return HashMap::new() };

        let mut pods_per_node = HashMap::new();
        for sibling in self.sets.by_index(BY_CONTROLLER, &owner.uid) {
            let Some(uid) = &sibling.meta().uid else { continue };
            for pod in self.pods.by_index(BY_CONTROLLER, uid) {
                if pods::is_active(&pod) {
                    *pods_per_node.entry(pods::node_name(&pod).to_owned()).or_default() += 1;
                }
            }
        }
        pods_per_node
    }
}
