//! The `PrioritySort` plugin: higher priority first, and FIFO within a priority.

use std::cmp::Ordering;

use crate::framework::{Plugin, QueueSort};
use crate::queue::QueuedPod;

/// The default QueueSort plugin: orders pods by priority.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PrioritySort;

impl Plugin for PrioritySort {
    fn name(&self) -> &'static str {
        "PrioritySort"
    }

    crate::takes_part!(QueueSort);
}

impl QueueSort for PrioritySort {
    fn compare(&self, a: &QueuedPod, b: &QueuedPod) -> Ordering {
        b.pod.priority.cmp(&a.pod.priority).then(a.queued_at.cmp(&b.queued_at))
    }
}
