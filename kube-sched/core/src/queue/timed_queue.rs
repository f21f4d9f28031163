//! A sub-queue whose pods are ordered by time.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;

/// Pod keys, earliest first. A pod's sequence number breaks ties, so pods with the same time keep their insertion order.
#[derive(Debug, Default)]
pub(super) struct TimedQueue(BTreeMap<(Instant, u64), Arc<str>>);

impl TimedQueue {
    pub(super) fn insert(&mut self, time: Instant, sequence: u64, key: &Arc<str>) {
        self.0.insert((time, sequence), Arc::clone(key));
    }

    pub(super) fn remove(&mut self, time: Instant, sequence: u64) {
        self.0.remove(&(time, sequence));
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the key of the earliest pod.
    pub(super) fn first_key(&self) -> Option<Arc<str>> {
        let (_, key) = self.0.first_key_value()?;
        Some(Arc::clone(key))
    }

    /// Returns the time of the earliest pod.
    pub(super) fn first_time(&self) -> Option<Instant> {
        let ((time, _), _) = self.0.first_key_value()?;
        Some(*time)
    }

    /// Returns the key of the earliest pod, unless its time is after `limit`.
    pub(super) fn first_due(&self, limit: Instant) -> Option<Arc<str>> {
        let ((time, _), key) = self.0.first_key_value()?;
        if *time > limit {
            return None;
        }
        Some(Arc::clone(key))
    }
}
