//! Tracks the victims that each preemptor is waiting for.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tokio::time::Instant;

use crate::PodInfo;

/// The preemption victims that were chosen, but whose eviction was not observed yet. Each victim belongs to
/// one preemptor, so the size is bounded by the number of pods.
#[derive(Debug, Default)]
pub(super) struct PendingEvictions {
    /// The outstanding victims, by preemptor key.
    victims: HashMap<Arc<str>, PendingVictims>,
    /// The preemptor of each victim, by victim key.
    preemptors: HashMap<Arc<str>, VictimOwner>,
}

/// The preemptor that a victim belongs to.
#[derive(Debug)]
struct VictimOwner {
    preemptor: Arc<str>,
    /// Tells the victim from a later pod of the same name.
    victim_uid: Arc<str>,
}

/// The victims that one preemptor is waiting for.
#[derive(Debug)]
struct PendingVictims {
    victims: HashSet<Arc<str>>,
    since: Instant,
}

/// A preemptor that is no longer waiting for victims.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnblockedPreemptor {
    pub(super) preemptor: Arc<str>,
    /// The time at which the preemption started.
    pub(super) since: Instant,
}

impl PendingEvictions {
    /// Assigns the victims to this preemptor exclusively. Returns the other preemptors that are left without
    /// victims.
    pub(super) fn begin<'a>(
        &mut self,
        preemptor: &Arc<str>,
        victims: impl Iterator<Item = &'a Arc<PodInfo>>,
        now: Instant,
    ) -> Vec<UnblockedPreemptor> {
        self.forget(preemptor);

        let mut unblocked = Vec::new();
        for victim in victims {
            // For an earlier preemptor of this victim, losing it is the same as seeing it evicted.
            if let Some(other) = self.mark_evicted(&victim.key) {
                unblocked.push(other);
            }

            let owner = VictimOwner { preemptor: Arc::clone(preemptor), victim_uid: Arc::clone(&victim.uid) };
            self.preemptors.insert(Arc::clone(&victim.key), owner);

            let pending = self
                .victims
                .entry(Arc::clone(preemptor))
                .or_insert_with(|| PendingVictims { victims: HashSet::new(), since: now });
            pending.victims.insert(Arc::clone(&victim.key));
        }
        unblocked
    }

    /// Whether the preemptor is waiting for victims to be evicted.
    pub(super) fn has_victims(&self, preemptor: &str) -> bool {
        self.victims.contains_key(preemptor)
    }

    /// Whether this pod update shows that a victim is terminating, has finished, or was replaced by a pod
    /// with a new UID.
    pub(super) fn is_evicted(&self, pod: &PodInfo) -> bool {
        let Some(owner) = self.preemptors.get(&pod.key) else { return false };
        pod.is_terminating() || pod.is_finished() || pod.uid != owner.victim_uid
    }

    /// Records a victim's eviction. Returns its preemptor if this was the last victim.
    pub(super) fn mark_evicted(&mut self, victim: &str) -> Option<UnblockedPreemptor> {
        let preemptor = self.preemptors.remove(victim)?.preemptor;
        let pending = self.victims.get_mut(&preemptor)?;
        pending.victims.remove(victim);
        if !pending.victims.is_empty() {
            return None;
        }

        let since = pending.since;
        self.victims.remove(&preemptor);
        Some(UnblockedPreemptor { preemptor, since })
    }

    /// Records a failed eviction. Returns the victim's preemptor, which stops waiting for its other victims too.
    pub(super) fn mark_failed(&mut self, victim: &str) -> Option<UnblockedPreemptor> {
        let preemptor = Arc::clone(&self.preemptors.get(victim)?.preemptor);
        let since = self.victims.get(&preemptor)?.since;
        self.forget(&preemptor);
        Some(UnblockedPreemptor { preemptor, since })
    }

    /// Stops tracking the preemptor's victims.
    pub(super) fn forget(&mut self, preemptor: &str) {
        let Some(pending) = self.victims.remove(preemptor) else { return };
        for victim in pending.victims {
            self.preemptors.remove(&victim);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn pod(name: &str, uid: &str, metadata: Value, phase: &str) -> Arc<PodInfo> {
        let mut object =
            json!({"metadata": {"name": name, "namespace": "ns", "uid": uid}, "status": {"phase": phase}});
        for (field, value) in metadata.as_object().into_iter().flatten() {
            object["metadata"][field] = value.clone();
        }
        let object: k8s_openapi::api::core::v1::Pod = from_value(object).unwrap();
        Arc::new(PodInfo::parse(object).unwrap())
    }

    fn preemptor_key(ended: Option<UnblockedPreemptor>) -> Option<Arc<str>> {
        ended.map(|ended| ended.preemptor)
    }

    fn victim(name: &str) -> Arc<PodInfo> {
        pod(name, name, json!({}), "Running")
    }

    #[test]
    fn preemptor_is_requeued_after_last_victim() {
        let mut evictions = PendingEvictions::default();
        let start = Instant::now();
        assert!(evictions.begin(&"ns/p".into(), [victim("a"), victim("b")].iter(), start).is_empty());
        assert!(evictions.has_victims("ns/p") && !evictions.has_victims("ns/a"));
        assert_eq!(evictions.mark_evicted("ns/a"), None);
        assert_eq!(evictions.mark_evicted("ns/a"), None, "once is enough");
        let ended = UnblockedPreemptor { preemptor: "ns/p".into(), since: start };
        assert_eq!(evictions.mark_evicted("ns/b"), Some(ended));
        assert!(!evictions.has_victims("ns/p"));
        assert!(evictions.preemptors.is_empty() && evictions.victims.is_empty());
    }

    #[test]
    fn victim_belongs_to_one_preemptor() {
        let mut evictions = PendingEvictions::default();
        let now = Instant::now();
        evictions.begin(&"ns/p".into(), [victim("a"), victim("b")].iter(), now);
        assert!(evictions.begin(&"ns/q".into(), [victim("a")].iter(), now).is_empty());
        let ended = evictions.begin(&"ns/r".into(), [victim("b")].iter(), now);
        assert_eq!(ended, [UnblockedPreemptor { preemptor: "ns/p".into(), since: now }]);
        assert_eq!(preemptor_key(evictions.mark_evicted("ns/a")).as_deref(), Some("ns/q"));
        // A second preemption by the same pod replaces its earlier victims.
        evictions.begin(&"ns/r".into(), [victim("c")].iter(), now);
        assert_eq!(evictions.mark_evicted("ns/b"), None);
        assert_eq!(preemptor_key(evictions.mark_failed("ns/c")).as_deref(), Some("ns/r"));
        assert!(evictions.preemptors.is_empty() && evictions.victims.is_empty());
    }

    #[test]
    fn victim_counts_as_evicted_when_terminating_finished_or_replaced() {
        let mut evictions = PendingEvictions::default();
        let now = Instant::now();
        evictions.begin(&"ns/p".into(), [victim("a")].iter(), now);
        let terminating = json!({"deletionTimestamp": "2026-01-01T00:00:00Z"});
        for (pod, expected) in [
            (victim("a"), false),
            (victim("b"), false),
            (pod("a", "a", terminating, "Running"), true),
            (pod("a", "a", json!({}), "Failed"), true),
            (pod("a", "z", json!({}), "Pending"), true),
        ] {
            assert_eq!(evictions.is_evicted(&pod), expected, "{pod:?}");
        }
    }
}
