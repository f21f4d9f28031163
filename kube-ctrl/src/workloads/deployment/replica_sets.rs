//! A working copy of a Deployment's ReplicaSets, used during planning.

use super::strategy::RolloutBounds;
use super::{DeploymentReconcileInput, history, template};
use crate::runner::{Action, EventToRecord};
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet};
use kube_ctrl_informer::Field;
use std::sync::Arc;

/// A Deployment's ReplicaSets with the changes made so far in this reconcile. Each ReplicaSet is written at
/// most once, however often it is modified.
#[derive(Debug)]
pub(super) struct PlannedReplicaSets<'a> {
    pub(super) deployment: &'a Deployment,
    pub(super) spec: &'a DeploymentSpec,
    pub(super) bounds: RolloutBounds,
    /// The ReplicaSets, oldest first.
    all: Vec<PlannedReplicaSet>,
    /// The position of the new ReplicaSet in `all`, if it exists.
    newest: Option<usize>,
}

#[derive(Debug)]
struct PlannedReplicaSet {
    /// The ReplicaSet as it is in the cache.
    observed: Arc<ReplicaSet>,
    /// The ReplicaSet with the planned changes.
    set: ReplicaSet,
    /// One Event for each step by which the ReplicaSet was scaled.
    events: Vec<Action>,
}

impl<'a> PlannedReplicaSets<'a> {
    pub(super) fn new(view: &'a DeploymentReconcileInput, spec: &'a DeploymentSpec) -> Self {
        let mut members = view.claim.members();
        members.sort_by_key(|set| {
            let created = set.metadata.creation_timestamp.as_ref().map(|time| time.0);
            (created, set.metadata.name.clone())
        });

        // If several ReplicaSets match the template, the oldest is the new ReplicaSet, so that the choice is
        // deterministic.
        let newest = members.iter().position(|set| template::has_template(set, &spec.template));

        let all = members
            .into_iter()
            .map(|observed| PlannedReplicaSet {
                set: observed.as_ref().clone(),
                observed,
                events: Vec::new(),
            })
            .collect();
        Self { deployment: &view.deployment, spec, bounds: RolloutBounds::from_spec(spec), all, newest }
    }

    /// Starts from a Deployment that has no ReplicaSet yet.
    pub(super) fn empty(deployment: &'a Deployment, spec: &'a DeploymentSpec) -> Self {
        Self { deployment, spec, bounds: RolloutBounds::from_spec(spec), all: Vec::new(), newest: None }
    }

    /// Returns the new ReplicaSet: the one with the Deployment's current template.
    pub(super) fn newest(&self) -> Option<&ReplicaSet> {
        let planned = self.all.get(self.newest?)?;
        Some(&planned.set)
    }

    /// Returns all ReplicaSets, oldest first.
    pub(super) fn all(&self) -> impl DoubleEndedIterator<Item = &ReplicaSet> {
        self.all.iter().map(|planned| &planned.set)
    }

    /// Returns all ReplicaSets except the new ReplicaSet, oldest first.
    pub(super) fn old(&self) -> impl DoubleEndedIterator<Item = &ReplicaSet> {
        let newest = self.newest;
        self.all
            .iter()
            .enumerate()
            .filter(move |(index, _)| Some(*index) != newest)
            .map(|(_, planned)| &planned.set)
    }

    /// Returns the ReplicaSets with at least one desired replica.
    pub(super) fn active(&self) -> impl Iterator<Item = &ReplicaSet> {
        self.all().filter(|set| spec_replicas(set) > 0)
    }

    /// Returns the sum of desired replicas over all ReplicaSets.
    pub(super) fn total_replicas(&self) -> i32 {
        self.all().map(spec_replicas).sum()
    }

    /// Returns the sum of available replicas over all ReplicaSets, without those about to be deleted.
    pub(super) fn total_available(&self) -> i32 {
        self.all().map(remaining_available_replicas).sum()
    }

    /// Returns the minimum revision of the new ReplicaSet: one more than the highest old revision.
    pub(super) fn next_revision(&self) -> i64 {
        self.old().map(history::revision).max().unwrap_or(0) + 1
    }

    /// Applies a change to the named ReplicaSet.
    pub(super) fn modify(&mut self, name: &str, change: impl FnOnce(&mut ReplicaSet)) {
        if let Some(planned) = self.find_mut(name) {
            change(&mut planned.set);
        }
    }

    /// Sets the named ReplicaSet's replicas, and its `desired-replicas` and `max-replicas` annotations.
    pub(super) fn scale(&mut self, name: &str, to: i32) {
        let Self { deployment, bounds, .. } = *self;
        let Some(PlannedReplicaSet { set, events, .. }) = self.find_mut(name) else { return };

        let from = spec_replicas(set);
        let to = to.max(0);
        if from != to {
            events.push(scaling_event(deployment, name, from, to));
        }

        // The annotations are set even if the size stays, since they mark a scaling event as handled.
        set.spec.given_mut().replicas = Some(to);
        history::set_replicas_annotations(set, bounds);
    }

    /// Returns the updates of the changed ReplicaSets, each followed by its Events.
    pub(super) fn update_actions(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for planned in &self.all {
            if planned.set != *planned.observed {
                actions.push(Action::Update(planned.set.clone().into()));
                actions.extend_from_slice(&planned.events);
            }
        }
        actions
    }

    fn find_mut(&mut self, name: &str) -> Option<&mut PlannedReplicaSet> {
        self.all.iter_mut().find(|planned| planned.set.metadata.name.as_deref() == Some(name))
    }
}

/// Returns a copy of a ReplicaSet's name, by which [`PlannedReplicaSets`] can then change it.
pub(super) fn name(set: &ReplicaSet) -> String {
    set.metadata.name.clone().unwrap_or_default()
}

/// Returns a ReplicaSet's `spec.replicas`, which defaults to 1.
pub(super) fn spec_replicas(set: &ReplicaSet) -> i32 {
    set.spec.given().and_then(|spec| spec.replicas).unwrap_or(1)
}

pub(super) fn status_replicas(set: &ReplicaSet) -> i32 {
    set.status.as_ref().map_or(0, |status| status.replicas)
}

pub(super) fn ready_replicas(set: &ReplicaSet) -> i32 {
    set.status.as_ref().and_then(|status| status.ready_replicas).unwrap_or(0)
}

pub(super) fn available_replicas(set: &ReplicaSet) -> i32 {
    set.status.as_ref().and_then(|status| status.available_replicas).unwrap_or(0)
}

/// Returns the available replicas that remain once the ReplicaSet has carried out its last scale-down.
pub(super) fn remaining_available_replicas(set: &ReplicaSet) -> i32 {
    available_replicas(set).min(spec_replicas(set))
}

/// Whether a ReplicaSet's status was computed from its current spec.
pub(super) fn is_observed(set: &ReplicaSet) -> bool {
    observed_generation(set).unwrap_or(0) >= set.metadata.generation.unwrap_or(0)
}

pub(super) fn observed_generation(set: &ReplicaSet) -> Option<i64> {
    set.status.as_ref()?.observed_generation
}

/// Builds the `ScalingReplicaSet` Event.
pub(super) fn scaling_event(deployment: &Deployment, name: &str, from: i32, to: i32) -> Action {
    let direction = if from < to { "up" } else { "down" };
    let message = format!("Scaled {direction} replica set {name} from {from} to {to}");
    EventToRecord::normal(deployment, "ScalingReplicaSet", message).into()
}
