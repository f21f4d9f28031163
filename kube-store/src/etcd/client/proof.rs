//! Reports of progress where the server's own are wrong.
//!
//! etcd before 3.4.31 and 3.5.13 tells a watcher that everything up to a revision was told before it was (its issues 15220 and 17507). There
//! its reports count for nothing; whoever asks for one gets it once a read shows that no watched key has changed since the newest event. A
//! key that came and went in between shows in no read: if its events come after such a report, the watch ends with an error, and whoever
//! watches reads again.

use std::time::Duration;

use futures::future;
use tokio::sync::watch;

use crate::{
    Error, KeyRange, OpResult, RangeRequest, Result, Revision, Store, TxnRequest, TxnResponse, WatchProgress,
};

/// How long events that are known to exist may take before they are looked for again, at first and at most.
const PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_secs(1)];

/// Whether an etcd of this version reports no progress that there is not.
pub(in crate::etcd) fn is_truthful(version: &str) -> bool {
    let mut parts = version.split(['.', '-', '+']).map(|part| part.parse::<u32>().ok());
    let mut next = || parts.next().flatten();
    match (next(), next(), next()) {
        (Some(3), Some(4), Some(patch)) => patch >= 31,
        (Some(3), Some(5), Some(patch)) => patch >= 13,
        (Some(major), Some(minor), Some(_)) => (major, minor) > (3, 5),
        _ => false,
    }
}

/// Finds out how far a watch is.
pub(in crate::etcd) struct Proof<S> {
    store: S,
    range: KeyRange,
    asked: watch::Receiver<u64>,
    answered: u64,
}

impl<S: Store> Proof<S> {
    /// For a watch of these keys, with the handle that asks for reports.
    pub(in crate::etcd) fn new(store: S, range: KeyRange) -> (Self, WatchProgress) {
        let (sender, asked) = watch::channel(0);
        let progress = WatchProgress::new(move || sender.send_modify(|count| *count += 1));
        (Self { store, range, asked, answered: 0 }, progress)
    }

    /// Waits until a report is asked for, and then until nothing is missing after `seen`, the newest revision that was told. Can be dropped and
    /// called again when an event comes first.
    pub(in crate::etcd) async fn reached(&mut self, seen: Revision) -> Result<Revision> {
        let [mut pause, longest] = PAUSES;
        loop {
            let asked = *self.asked.borrow_and_update();
            if asked == self.answered {
                if self.asked.changed().await.is_err() {
                    future::pending::<()>().await;
                }
                continue;
            }
            if let Some(revision) = self.quiet_until(seen).await? {
                self.answered = asked;
                return Ok(revision);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(longest);
        }
    }

    /// The store's revision, if the keys are what they were at `seen`.
    async fn quiet_until(&self, seen: Revision) -> Result<Option<Revision>> {
        // An empty etcd is at revision 1.
        let seen = seen.max(1);
        let keys = || RangeRequest::new(self.range.clone());
        let changed = RangeRequest { min_mod_revision: seen + 1, ..keys().with_limit(1).keys_only() };
        let before = keys().count_only().at_revision(seen);
        let answer = self.store.txn(TxnRequest::of([changed.into(), before.into()])).await;
        let TxnResponse { revision, results, .. } = match answer {
            // The watch begins later.
            Err(Error::FutureRevision { .. }) => return Ok(None),
            answer => answer?,
        };
        match results.as_slice() {
            [OpResult::Range(now), OpResult::Range(before)] => {
                Ok((now.kvs.is_empty() && now.count == before.count).then_some(revision))
            }
            _ => Err(Error::corrupt("store response does not match the requested operation")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{MemoryStore, StoreExt};

    #[test]
    fn versions_are_trusted_from_the_ones_that_mended_it() {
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
            assert_eq!(is_truthful(version), trusted, "{version}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_that_was_not_told_is_seen() {
        let store = Arc::new(MemoryStore::new());
        let created = store.put("a/1", "").await.unwrap();
        let (mut proof, progress) = Proof::new(store.clone(), KeyRange::Prefix("a/".into()));
        let elsewhere = store.put("b", "").await.unwrap();
        let waits = async |proof: &mut Proof<_>, seen| {
            tokio::time::timeout(Duration::from_secs(1), proof.reached(seen)).await.is_err()
        };
        assert!(waits(&mut proof, created).await, "nobody asked");
        progress.request();
        assert!(waits(&mut proof, created - 1).await, "a key came");
        assert_eq!(proof.reached(created).await.unwrap(), elsewhere);
        assert!(waits(&mut proof, created).await, "it is answered");
        let deleted = store.delete("a/1").await.unwrap().revision;
        progress.request();
        assert!(waits(&mut proof, created).await, "a key went");
        assert_eq!(proof.reached(deleted).await.unwrap(), deleted);
    }
}
