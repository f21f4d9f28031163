//! Exponential backoff for replacing failed DaemonSet pods.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The initial minimum delay between replacements of failed pods on a node. It doubles with each failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_mins(15);
/// The time without a failure after which a backoff starts over.
const RESET_AFTER: Duration = MAX_BACKOFF.saturating_mul(2);
/// The maximum number of backoff entries kept.
const MAX_ENTRIES: usize = 10_000;

/// The backoff of each DaemonSet on each node. It is kept only in memory, so a restarted controller begins with the
/// initial delay.
#[derive(Debug, Default)]
pub(super) struct FailedPodBackoff {
    entries: Mutex<HashMap<BackoffKey, BackoffEntry>>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct BackoffKey {
    /// The DaemonSet's UID and generation.
    set_version: String,
    node: String,
}

#[derive(Debug)]
struct BackoffEntry {
    /// The UID of the last pod that failed.
    pod_uid: String,
    /// The earliest time at which that pod may be replaced.
    replace_at: Instant,
    /// The minimum time between that replacement and the next.
    delay: Duration,
}

impl BackoffEntry {
    /// Creates the entry for a first failure, which is replaced at once.
    fn first(pod_uid: &str, now: Instant) -> Self {
        Self { pod_uid: pod_uid.to_owned(), replace_at: now, delay: INITIAL_BACKOFF }
    }
}

impl FailedPodBackoff {
    /// Records a failed pod of a DaemonSet, and returns the backoff that remains before the pod may be replaced.
    pub(super) fn remaining(&self, set_version: &str, node: &str, pod_uid: &str) -> Duration {
        let now = Instant::now();
        let mut entries = self.entries.lock();

        // Entries are not removed with their DaemonSet or node, so expired ones are dropped when the map is full.
        if entries.len() >= MAX_ENTRIES {
            entries.retain(|_, entry| entry.replace_at + RESET_AFTER > now);
            if entries.len() >= MAX_ENTRIES {
                tracing::debug!("too many failing daemon pods, resetting their backoff");
                entries.clear();
            }
        }

        let key = BackoffKey { set_version: set_version.to_owned(), node: node.to_owned() };
        let entry = entries.entry(key).or_insert_with(|| BackoffEntry::first(pod_uid, now));
        if entry.replace_at + RESET_AFTER < now {
            *entry = BackoffEntry::first(pod_uid, now);
        } else if entry.pod_uid != pod_uid {
            // Every reconcile sees the same failed pod again, so only a different pod counts as a further failure.
            *entry = BackoffEntry {
                pod_uid: pod_uid.to_owned(),
                replace_at: now.max(entry.replace_at + entry.delay),
                delay: (entry.delay * 2).min(MAX_BACKOFF),
            };
        }

        entry.replace_at.saturating_duration_since(now)
    }
}
