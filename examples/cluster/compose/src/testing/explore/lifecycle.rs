//! Counts the deletions and rollouts of each object, to find damage that heals and steps that are skipped.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::State;
use super::disruptions::is_rollout;
use super::snapshot::{Difference, normalize_key};
use super::state::{ObjectKey, Transition, owner_uids, uid};

/// The lifecycles of a run's objects, by normalized key.
#[derive(Debug, Default)]
pub(super) struct Lifecycles(BTreeMap<ObjectKey, Lifecycle>);

#[derive(Clone, Copy, Debug, Default)]
struct Lifecycle {
    live: usize,
    deletions: usize,
    /// The deletions that left no object of the group. Removing a surplus replica is not one.
    outages: usize,
    /// The changes of `spec.template`.
    rollouts: usize,
}

/// Whether the operator of a run saw every state in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caches {
    Current,
    /// Even a correct operator may have merged two steps, and skipped or repeated a temporary object.
    Stale,
    /// Like `Stale`, and it may also have written earlier settings again.
    Rewound,
}

impl Lifecycles {
    pub(super) fn new(state: &State, resources: &BTreeSet<&str>) -> Self {
        let mut lifecycles = BTreeMap::<ObjectKey, Lifecycle>::new();
        // ReplicaSets are rarely compared, but their deletion makes orphans of pods.
        let with_owners = resources | &BTreeSet::from(["replicasets.apps"]);
        let mut transitions = without_orphans(state.transitions(&with_owners));
        transitions.retain(|transition| resources.contains(transition.key.resource.as_str()));

        for transition in transitions {
            let key = normalize_key(transition.key, &state.generated);
            let initial =
                if transition.old.is_some() { Lifecycle::PREEXISTING } else { Lifecycle::default() };
            lifecycles.entry(key).or_insert(initial).record(transition.old, transition.new);
        }
        Self(lifecycles)
    }

    /// Compares a run with the clean run, whose lifecycles these are and whose end state is `clean`.
    pub(super) fn differences(&self, clean: &State, actual: &Self, caches: Caches) -> Vec<Difference> {
        let keys: BTreeSet<_> = self.0.keys().chain(actual.0.keys()).collect();

        let mut differences = Vec::new();
        for key in keys {
            let expected = match self.0.get(key) {
                Some(lifecycle) => *lifecycle,
                None if clean.value(key).is_some() => Lifecycle::PREEXISTING,
                None => continue,
            };

            let lifecycle = actual.0.get(key).copied().unwrap_or_default();
            if let Some(difference) = expected.difference(key, lifecycle, caches) {
                differences.push(difference);
            }
        }
        differences
    }
}

impl Lifecycle {
    /// An object that existed before the operator started, and has not changed yet.
    const PREEXISTING: Self = Self { live: 1, deletions: 0, outages: 0, rollouts: 0 };

    fn record(&mut self, old: Option<&Value>, new: Option<&Value>) {
        match (old, new) {
            (None, _) => self.live += 1,
            (_, None) => {
                self.live = self.live.saturating_sub(1);
                self.deletions += 1;
                if self.live == 0 {
                    self.outages += 1;
                }
            }
            (Some(old), Some(new)) if is_rollout(old, new) => self.rollouts += 1,
            (Some(_), Some(_)) => {}
        }
    }

    fn difference(self, key: &ObjectKey, other: Self, caches: Caches) -> Option<Difference> {
        // With a stale cache, even a correct operator may skip or repeat a temporary object.
        if self.live == 0 && caches != Caches::Current {
            return None;
        }

        let is_repeated = other.outages > self.outages && other.deletions > self.deletions;
        if is_repeated || is_skipped(self.deletions, other.deletions, caches) {
            return Some(Difference::Count {
                object: key.clone(),
                event: "deletions",
                expected: self.deletions,
                actual: other.deletions,
            });
        }

        if is_skipped(self.rollouts, other.rollouts, caches) {
            return Some(Difference::Count {
                object: key.clone(),
                event: "rollouts",
                expected: self.rollouts,
                actual: other.rollouts,
            });
        }
        None
    }
}

/// Whether an event happened too rarely. With a stale cache steps may be merged, but one event must remain.
fn is_skipped(expected: usize, actual: usize, caches: Caches) -> bool {
    actual < expected && (actual == 0 || caches == Caches::Current)
}

/// Leaves out the dependents that were created for a deleted owner. Any operator with a cache may create them, and
/// they are then collected.
pub(super) fn without_orphans(mut transitions: Vec<Transition<'_>>) -> Vec<Transition<'_>> {
    let mut deleted = BTreeSet::new();
    let mut orphans = BTreeSet::new();

    transitions.retain(|transition| {
        let Some(object) = transition.new.or(transition.old) else { return false };
        if transition.new.is_none() || !object["metadata"]["deletionTimestamp"].is_null() {
            deleted.insert(uid(object));
        }

        if transition.old.is_none()
            && owner_uids(object).any(|owner| deleted.contains(owner) || orphans.contains(owner))
        {
            orphans.insert(uid(object));
        }
        !orphans.contains(uid(object))
    });
    transitions
}
