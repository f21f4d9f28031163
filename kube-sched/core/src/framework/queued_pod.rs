//! A pod in the scheduling queue, as QueueSort plugins compare it.

use std::sync::Arc;

use tokio::time::Instant;

use crate::pod::PodInfo;

/// A pod in the scheduling queue, with its attempt history.
#[doc(alias = "QueuedPodInfo")]
#[derive(Debug, Clone)]
pub struct QueuedPod {
    /// The pending pod.
    pub pod: Arc<PodInfo>,
    /// The number of scheduling attempts so far.
    pub attempts: u32,
    /// The time when the pod first entered the queue, or when its last gate was removed.
    pub added_at: Instant,
    /// The time when the pod most recently entered the queue.
    pub queued_at: Instant,
    /// The time when the pod's backoff expires.
    pub backoff_until: Instant,
    /// The plugins that rejected the pod in its last attempt; empty after an error.
    pub rejected_by: Vec<&'static str>,
}

impl QueuedPod {
    /// A pod that enters the queue for the first time, and so has no backoff.
    pub(crate) fn new(pod: Arc<PodInfo>, now: Instant) -> Self {
        Self { pod, attempts: 0, added_at: now, queued_at: now, backoff_until: now, rejected_by: Vec::new() }
    }
}
