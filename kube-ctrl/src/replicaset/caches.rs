//! What is gathered for a set.

use super::View;
use super::replicating::Replicating;
use crate::Result;
use crate::claim::{self, BY_CONTROLLER, Claim};
use crate::pods::{self, Pod};
use crate::runner::{Informer, Informers, Key, Wiring, controller_of};
use std::collections::HashMap;
use std::sync::Arc;

/// The caches that a controller of sets of a kind reads.
#[derive(Debug)]
pub(crate) struct Caches<S> {
    informers: Arc<Informers>,
    sets: Informer<S>,
    pods: Informer<Pod>,
}

impl<S: Replicating> Caches<S> {
    pub(crate) fn new(informers: &Arc<Informers>) -> Self {
        let (sets, pods): (Informer<S>, Informer<Pod>) = (informers.get(), informers.get());
        pods.index(BY_CONTROLLER, claim::controller_words);
        sets.index(BY_CONTROLLER, claim::controller_words);
        Self { informers: informers.clone(), sets, pods }
    }

    pub(crate) fn wire(&self, wiring: &Wiring) {
        wiring.primary::<S>();
        let sets = self.sets.clone();
        wiring.watch::<Pod>(move |change| claim::owners_of(&sets, change));
    }

    pub(crate) async fn observe(&self, key: &Key) -> Result<Option<View<S>>> {
        let Some(set) = self.sets.get(key).filter(|set| set.wanted().is_some()) else { return Ok(None) };
        let claim =
            Claim::of(&self.informers, set.as_ref(), &self.pods, |pod| !pods::is_terminal(pod)).await?;
        // Nobody else has to choose among pods.
        let has_too_many =
            set.wanted().is_some_and(|wanted| claim.owned.len() + claim.adopt.len() > wanted.replicas);
        let crowd = if has_too_many { self.crowd(&set) } else { HashMap::new() };
        let unreadable = self.unreadable(set.meta().uid.as_deref().unwrap_or_default());
        Ok(Some(View { set, claim, unreadable, crowd }))
    }

    fn unreadable(&self, uid: &str) -> usize {
        let all = self.pods.unreadable();
        let unknown = all.iter().filter(|pod| self.pods.get(&pod.key()).is_none());
        let owners = unknown.map(|pod| pod.metadata.owner_references.iter().flatten());
        owners.filter_map(|mut owners| owners.find(|owner| owner.uid == uid)).count()
    }

    fn crowd(&self, set: &S) -> HashMap<String, usize> {
        let uid = set.meta().uid.clone().unwrap_or_default();
        let family: Vec<String> = match controller_of(set) {
            None => vec![uid],
            Some(owner) => {
                let siblings = self.sets.by_index(BY_CONTROLLER, &owner.uid);
                siblings.iter().filter_map(|sibling| sibling.meta().uid.clone()).collect()
            }
        };
        let mut crowd = HashMap::new();
        for pod in family.iter().flat_map(|uid| self.pods.by_index(BY_CONTROLLER, uid)) {
            if pods::is_active(&pod) {
                *crowd.entry(pods::node(&pod).to_owned()).or_default() += 1;
            }
        }
        crowd
    }
}
