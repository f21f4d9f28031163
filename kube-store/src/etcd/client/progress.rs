//! Emulates watch progress notifications for etcd versions whose own are unreliable.
//!
//! etcd before 3.4.31 and 3.5.13 can send a progress notification ahead of earlier events (etcd issues 15220
//! and 17507). Its notifications are ignored there. A progress request is instead answered once a read shows
//! that no watched key has changed since the last event. A read cannot detect a key that was created and
//! deleted in between: if its events arrive after such a notification, the watch fails and the client must
//! relist.

use std::time::Duration;

use futures::future;
use tokio::sync::watch;

use crate::{
    Error, KeyRange, OpResult, RangeRequest, Result, Revision, Store, TxnRequest, TxnResponse, WatchProgress,
};

/// The initial and maximum backoff between checks while events are still outstanding.
const INITIAL_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// Whether this etcd version sends reliable progress notifications.
pub(in crate::etcd) fn has_reliable_progress(version: &str) -> bool {
    let mut numbers = version.split(['.', '-', '+']).map(str::parse::<u32>);
    let Some(Ok(major)) = numbers.next() else { return false };
    let Some(Ok(minor)) = numbers.next() else { return false };
    let Some(Ok(patch)) = numbers.next() else { return false };

    match (major, minor) {
        (3, 4) => patch >= 31,
        (3, 5) => patch >= 13,
        release => release > (3, 5),
    }
}

/// Answers a watch's progress requests by verifying with reads that no events are outstanding.
pub(in crate::etcd) struct ProgressVerifier<S> {
    store: S,
    range: KeyRange,
    /// The number of progress requests so far.
    requested: watch::Receiver<u64>,
    /// The value of `requested` that the last notification answered.
    answered: u64,
}

impl<S: Store> ProgressVerifier<S> {
    /// Creates a verifier for a watch on `range`, and the handle for requesting progress.
    pub(in crate::etcd) fn new(store: S, range: KeyRange) -> (Self, WatchProgress) {
        let (sender, requested) = watch::channel(0);
        let mut progress = WatchProgress::new(move || sender.send_modify(|count| *count += 1));
        progress.is_exact = false;
        (Self { store, range, requested, answered: 0 }, progress)
    }

    /// Waits for a progress request, and then until no events are outstanding after `seen`, the last
    /// delivered revision. Cancel-safe, so it can be restarted when an event arrives first.
    pub(in crate::etcd) async fn next_progress(&mut self, seen: Revision) -> Result<Revision> {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            let requested = *self.requested.borrow_and_update();
            if requested == self.answered {
                if self.requested.changed().await.is_err() {
                    // The handle is gone, so there will be no more requests. The watch itself goes on.
                    future::pending::<()>().await;
                }
                continue;
            }

            if let Some(revision) = self.revision_if_unchanged(seen).await? {
                self.answered = requested;
                return Ok(revision);
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Returns the store's revision if the watched keys have not changed since revision `seen`.
    async fn revision_if_unchanged(&self, seen: Revision) -> Result<Option<Revision>> {
        // An empty etcd is at revision 1.
        let seen = seen.max(1);

        // A put shows as a key with a newer revision, and a deletion as a different number of keys.
        let keys = RangeRequest::new(self.range.clone());
        let changed = RangeRequest { min_mod_revision: seen + 1, ..keys.clone().with_limit(1).keys_only() };
        let before = keys.count_only().at_revision(seen);
        let result = self.store.txn(TxnRequest::of([changed.into(), before.into()])).await;
        let TxnResponse { revision, results, .. } = match result {
            // A watch that starts at a future revision has no progress to report yet.
            Err(Error::FutureRevision { .. }) => return Ok(None),
            result => result?,
        };

        let [OpResult::Range(now), OpResult::Range(before)] = results.as_slice() else {
            return Err(Error::corrupt("store response does not match the requested operation"));
        };
        if !now.kvs.is_empty() || now.count != before.count {
            return Ok(None);
        }
        Ok(Some(revision))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{MemoryStore, StoreExt};

    #[test]
    fn progress_notifications_are_trusted_from_fixed_etcd_versions() {
        for (version, trusted) in [
            ("3.4.23", false),
            ("3.4.31", true),
            ("3.5.0-rc.1", false),
            ("3.5.12", false),
            ("3.5.13", true),
            ("3.6.0", true),
            ("4.0.0", true),
            ("3.3.27", false),
            ("new", false),
        ] {
            assert_eq!(has_reliable_progress(version), trusted, "{version}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn progress_is_withheld_while_events_are_outstanding() {
        let store = Arc::new(MemoryStore::new());
        let created = store.put("a/1", "").await.unwrap();
        let (mut verifier, progress) = ProgressVerifier::new(store.clone(), KeyRange::Prefix("a/".into()));
        assert!(!progress.is_exact);
        let elsewhere = store.put("b", "").await.unwrap();
        let waits = async |verifier: &mut ProgressVerifier<_>, seen| {
            tokio::time::timeout(Duration::from_secs(1), verifier.next_progress(seen)).await.is_err()
        };
        assert!(waits(&mut verifier, created).await, "nobody asked");
        progress.request();
        assert!(waits(&mut verifier, created - 1).await, "a key came");
        assert_eq!(verifier.next_progress(created).await.unwrap(), elsewhere);
        assert!(waits(&mut verifier, created).await, "it is answered");
        let deleted = store.delete("a/1").await.unwrap().revision;
        progress.request();
        assert!(waits(&mut verifier, created).await, "a key went");
        assert_eq!(verifier.next_progress(deleted).await.unwrap(), deleted);
    }
}
