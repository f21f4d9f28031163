//! Exponential backoff for replacing failed DaemonSet pods.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The initial minimum delay between replacements of failed pods on a node. It doubles with each failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// The maximum delay. A backoff is reset after twice this time without a failure.
const MAX_BACKOFF: Duration = Duration::from_secs(15 * 60);
/// The maximum number of backoff entries kept.
const MAX_ENTRIES: usize = 10_000;

/// The backoff state by DaemonSet UID, generation and node. It is kept only in memory, so a restarted
/// controller begins with the initial delay.
#[derive(Debug, Default)]
pub(super) struct FailedPodBackoff(Mutex<HashMap<(String, String), FailedPodBackoffEntry>>);

#[derive(Debug)]
struct FailedPodBackoffEntry {
    pod: String,
    /// The earliest time at which the failed pod may be replaced.
    replace_at: Instant,
    delay: Duration,
}

impl FailedPodBackoff {
    /// Records a failed pod of a DaemonSet, and returns the backoff that remains before the pod may be replaced.
    pub(super) fn remaining(&self, set: &str, node: &str, pod: &str) -> Duration {
        let now = Instant::now();
        let mut entries = self.0.lock();
        if entries.len() >= MAX_ENTRIES {
            entries.retain(|_, entry| entry.replace_at + 2 * MAX_BACKOFF > now);
            if entries.len() >= MAX_ENTRIES {
                entries.clear();
            }
        }
        let key = (set.to_owned(), node.to_owned());
        let first = || FailedPodBackoffEntry { pod: pod.to_owned(), replace_at: now, delay: INITIAL_BACKOFF };
        let entry = entries.entry(key).or_insert_with(first);
        if entry.replace_at + 2 * MAX_BACKOFF < now {
            *entry = first();
        } else if entry.pod != pod {
            let due = now.max(entry.replace_at + entry.delay);
            *entry = FailedPodBackoffEntry {
                pod: pod.to_owned(),
                replace_at: due,
                delay: (entry.delay * 2).min(MAX_BACKOFF),
            };
        }
        entry.replace_at.saturating_duration_since(now)
    }
}
