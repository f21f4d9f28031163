//! The delay between the deletion of a namespace and that of its content.

use crate::runner::Key;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a terminating namespace is left alone, as upstream. Meanwhile every API server learns to reject new
/// objects in it, and `kubectl delete -f` still finds the objects that follow the Namespace in its file.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The grace period of each terminating namespace.
#[derive(Debug, Default)]
pub(super) struct GracePeriods(Mutex<HashMap<Key, GracePeriod>>);

#[derive(Debug)]
struct GracePeriod {
    /// The namespace's UID, which tells it from an earlier namespace with the same name.
    uid: Option<String>,
    /// The end is not derived from the `deletionTimestamp`, which comes from another machine's clock.
    end: Instant,
}

impl GracePeriods {
    /// Returns the remaining grace period of a terminating namespace. The first call for its UID starts it.
    pub(super) fn remaining(&self, key: &Key, uid: Option<&str>, now: Instant) -> Duration {
        let mut periods = self.0.lock();
        match periods.get(key) {
            Some(period) if period.uid.as_deref() == uid => period.end.saturating_duration_since(now),
            _ => {
                let period = GracePeriod { uid: uid.map(str::to_owned), end: now + GRACE_PERIOD };
                periods.insert(key.clone(), period);
                GRACE_PERIOD
            }
        }
    }

    /// Forgets a namespace that is gone or finalized.
    pub(super) fn remove(&self, key: &Key) {
        self.0.lock().remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn namespace_grace_period_starts_again_for_new_uid() {
        let periods = GracePeriods::default();
        let key = Key::cluster("team");
        let start = Instant::now();
        let remaining =
            |uid, at| periods.remaining(&key, Some(uid), start + Duration::from_secs(at)).as_secs();
        assert_eq!(
            [remaining("a", 0), remaining("a", 2), remaining("a", 9), remaining("b", 9)],
            [5, 3, 0, 5]
        );
    }
}
