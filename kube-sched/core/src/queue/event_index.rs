//! Finds the waiting pods that a kind of cluster event may concern.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::QueuedPod;
use crate::framework::{EventKind, Profile};

/// The keys of the pods that wait for events, by event kind and then by the pod's sequence number.
///
/// Every assigned pod causes an event, so unaffected pods must not be scanned.
#[derive(Debug, Default)]
pub(super) struct EventIndex([BTreeMap<u64, Arc<str>>; EventKind::ALL.len()]);

impl EventIndex {
    /// Registers a pod for the events of every plugin that rejected it.
    pub(super) fn insert(&mut self, sequence: u64, queued: &QueuedPod, profile: &Profile) {
        for plugin in &queued.rejected_by {
            // Without hints, any event may help.
            let kinds = match profile.queueing_hints(plugin) {
                Some(hints) => hints.events(),
                None => EventKind::ALL,
            };
            for &kind in kinds {
                self.0[kind as usize].insert(sequence, Arc::clone(&queued.pod.key));
            }
        }
    }

    pub(super) fn remove(&mut self, sequence: u64) {
        for pods in &mut self.0 {
            pods.remove(&sequence);
        }
    }

    /// Returns the keys of the pods that are registered for `kind`, in the order in which they were queued.
    pub(super) fn pods(&self, kind: EventKind) -> impl Iterator<Item = &Arc<str>> {
        self.0[kind as usize].values()
    }
}
