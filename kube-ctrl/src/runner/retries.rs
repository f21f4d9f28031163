//! The backoff of a work queue's keys.

use super::Key;
use std::collections::HashMap;
use std::time::Duration;

/// The backoff before the first retry. It doubles with each further retry.
const BASE_DELAY: Duration = Duration::from_millis(5);
/// The upper bound of the retry backoff.
const MAX_DELAY: Duration = Duration::from_secs(1000);
/// The number of failing keys in a namespace beyond which their retries are paced, and no longer logged one by one.
const MANY_FAILING_KEYS: usize = 100;
/// The least delay of a paced retry for each failing key, which allows a namespace 100 retries a second.
const DELAY_PER_FAILING_KEY: Duration = Duration::from_millis(10);

/// The retries of the keys that have not succeeded since their last retry.
#[derive(Debug, Default)]
pub(super) struct Retries {
    by_key: HashMap<Key, RetryCounts>,
    /// The number of failing keys in each namespace.
    failing: HashMap<String, usize>,
}

#[derive(Debug, Default)]
struct RetryCounts {
    total: u32,
    /// The retries after a failure, as opposed to a wait or an outage.
    failures: u32,
    /// Whether the key is counted in [`Retries::failing`].
    is_failing: bool,
}

impl Retries {
    /// Counts a retry, and returns the key's own backoff.
    pub(super) fn next_delay(&mut self, key: &Key) -> Duration {
        let counts = self.by_key.entry(key.clone()).or_default();
        let factor = 1u32.checked_shl(counts.total).unwrap_or(u32::MAX);
        counts.total = counts.total.saturating_add(1);
        BASE_DELAY.saturating_mul(factor).min(MAX_DELAY)
    }

    /// Counts a key as failing, and returns the least delay that keeps its namespace within the rate of retries.
    pub(super) fn pace(&mut self, key: &Key) -> Duration {
        let counts = self.by_key.entry(key.clone()).or_default();
        let failing = self.failing.entry(key.namespace.clone()).or_default();
        if !counts.is_failing {
            counts.is_failing = true;
            *failing += 1;
        }

        if *failing <= MANY_FAILING_KEYS {
            return Duration::ZERO;
        }
        DELAY_PER_FAILING_KEY.saturating_mul(u32::try_from(*failing).unwrap_or(u32::MAX)).min(MAX_DELAY)
    }

    /// Counts a failure, and returns the number counted since the last [`Self::forget`].
    pub(super) fn count_failure(&mut self, key: &Key) -> u32 {
        let counts = self.by_key.entry(key.clone()).or_default();
        counts.failures = counts.failures.saturating_add(1);
        counts.failures
    }

    pub(super) fn has_many_failing_keys(&self, namespace: &str) -> bool {
        self.failing.get(namespace).is_some_and(|failing| *failing > MANY_FAILING_KEYS)
    }

    pub(super) fn forget(&mut self, key: &Key) {
        if self.by_key.remove(key).is_some_and(|counts| counts.is_failing)
            && let Some(failing) = self.failing.get_mut(&key.namespace)
        {
            *failing -= 1;
            if *failing == 0 {
                self.failing.remove(&key.namespace);
            }
        }
    }
}
