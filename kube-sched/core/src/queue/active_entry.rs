//! The entries of the active queue.

use std::cmp::Ordering;
use std::sync::Arc;

use crate::framework::Profile;
use crate::framework::queued_pod::QueuedPod;

/// A pod in the active queue's max-heap. The greatest element is scheduled first.
#[derive(Debug)]
pub(super) struct ActiveQueueEntry {
    pub(super) queued: QueuedPod,
    /// The pod's sequence number when it was pushed. It breaks ties, and tells whether the entry is stale.
    pub(super) sequence: u64,
    /// The profile whose QueueSort plugin orders the heap, which cannot take a comparison function.
    pub(super) profile: Arc<Profile>,
}

impl Ord for ActiveQueueEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = match self.profile.as_queue_sort() {
            Some(queue_sort) => queue_sort.compare(&self.queued, &other.queued),
            None => Ordering::Equal,
        };

        // QueueSort schedules the least pod first, but the heap pops the greatest.
        order.then(self.sequence.cmp(&other.sequence)).reverse()
    }
}

impl PartialOrd for ActiveQueueEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ActiveQueueEntry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for ActiveQueueEntry {}
