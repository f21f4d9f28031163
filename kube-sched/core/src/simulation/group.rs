//! Places a group of pods, all or nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use super::{Placement, Simulation};
use crate::PodInfo;

/// The error of [`Simulation::place_group`]: a pod of the group found no node, so none was placed.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{} of the group fit, but not {}: {}", fitting, unplaced.pod.key, unplaced.message)]
#[non_exhaustive]
pub struct GroupError {
    /// The number of pods that found a node.
    pub fitting: usize,
    /// The first pod that found none beside these, with the reasons.
    pub unplaced: Box<Placement>,
}

impl Simulation {
    /// [Places](Self::place) all pods of a group or none, and returns their results in the given order.
    ///
    /// The pods are tried by priority and then in order, and each again after the others. That search is greedy, so put
    /// the largest first. No Workload object and no gang scheduling plugin is needed.
    ///
    /// # Errors
    /// [`GroupError`] if a pod finds no node, two have the same name, or a plugin
    /// [provides no copy](crate::framework::Plugin::fork). Nothing is changed then, and no pod is preempted.
    pub fn place_group(&mut self, pods: &[PodInfo]) -> Result<Vec<Placement>, GroupError> {
        let mut keys = HashSet::new();
        if let Some(repeated) = pods.iter().find(|pod| !keys.insert(&pod.key)) {
            let message = "the group has another pod of this name".to_owned();
            return Err(GroupError::with_message(0, repeated, message));
        }

        let placements = self.transaction(|simulation| simulation.place_members(pods), Result::is_ok)?;
        for placement in &placements {
            self.replace_victims(placement);
        }
        Ok(placements)
    }

    fn place_members(&mut self, pods: &[PodInfo]) -> Result<Vec<Placement>, GroupError> {
        // A group that replaces an earlier one may need all its room.
        for pod in pods {
            self.remove(&pod.key);
        }

        let mut order: Vec<_> = (0..pods.len()).collect();
        order.sort_by_key(|index| Reverse(pods[*index].priority));
        let mut placed = BTreeMap::new();

        // One pod may need another to be placed first.
        loop {
            let before = placed.len();
            let mut first_unplaced = None;
            for index in std::mem::take(&mut order) {
                let placement = self.try_place(&pods[index]);
                if placement.node.is_some() {
                    placed.insert(index, placement);
                } else {
                    order.push(index);
                    first_unplaced.get_or_insert(placement);
                }
            }

            let Some(unplaced) = first_unplaced else { break };
            if placed.len() == before {
                return Err(GroupError { fitting: placed.len(), unplaced: Box::new(unplaced) });
            }
        }

        let (remaining, preempted): (Vec<_>, Vec<_>) =
            pods.iter().partition(|pod| self.snapshot().pod(&pod.key).is_some());
        if let Some(preempted) = preempted.first() {
            let message = "another pod of the group preempts it".to_owned();
            return Err(GroupError::with_message(remaining.len(), preempted, message));
        }
        Ok(placed.into_values().collect())
    }
}

impl GroupError {
    fn with_message(fitting: usize, pod: &PodInfo, message: String) -> Self {
        Self { fitting, unplaced: Box::new(Placement::refused(pod.clone(), message)) }
    }
}
