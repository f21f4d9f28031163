//! What this server has written and the watch of the store has not yet brought: the cache answers with it, so that nobody finds an
//! object older than what he was told.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use kube_api_schema::dated::Dated;
use kube_store::Revision;

/// Bytes that may wait for the watch. Beyond them nothing is answered from here until it has caught up.
const BUDGET: usize = 8 * 1024 * 1024;
/// About what a write takes besides its key and its object, in bytes.
const OVERHEAD: usize = 128;

/// Writes by key, each with its revision and what was stored; `None`: it was deleted.
#[derive(Debug, Default)]
pub(super) struct Ahead {
    writes: BTreeMap<Bytes, (Revision, Option<Bytes>)>,
    /// Their keys in the order in which the watch brings them.
    order: BTreeMap<Revision, Bytes>,
    bytes: usize,
    /// Writes up to this one may be missing here.
    missed: Revision,
}

fn size(key: &Bytes, stored: Option<&Bytes>) -> usize {
    OVERHEAD + key.len() + stored.map_or(0, Bytes::len)
}

impl Ahead {
    /// Takes a write into account.
    pub(super) fn wrote(&mut self, key: Bytes, revision: Revision, stored: Option<Bytes>) {
        if self.writes.get(&key).is_some_and(|(known, _)| *known >= revision) {
            return;
        }
        self.bytes += size(&key, stored.as_ref());
        self.order.insert(revision, key.clone());
        if let Some((known, before)) = self.writes.insert(key.clone(), (revision, stored)) {
            self.order.remove(&known);
            self.bytes = self.bytes.saturating_sub(size(&key, before.as_ref()));
        }
        if self.bytes > BUDGET {
            self.forget(self.last());
        }
    }

    /// The newest revision that is waited for.
    pub(super) fn last(&self) -> Revision {
        self.order.last_key_value().map_or(0, |(revision, _)| *revision).max(self.missed)
    }

    /// Knows of no write any more, and of all from a revision on.
    pub(super) fn forget(&mut self, missed: Revision) {
        *self = Self { missed, ..Self::default() };
    }

    /// The watch has brought everything up to this revision.
    pub(super) fn reached(&mut self, revision: Revision) {
        while let Some(first) = self.order.first_entry().filter(|first| *first.key() <= revision) {
            let key = first.remove();
            if let Some((_, stored)) = self.writes.remove(&key) {
                self.bytes = self.bytes.saturating_sub(size(&key, stored.as_ref()));
            }
        }
    }

    /// Whether the cache, which shows `revision`, and this together know all that this server has written.
    pub(super) fn is_whole(&self, revision: Revision) -> bool {
        revision >= self.missed
    }

    /// The last write of a key; `Some(None)`: it was deleted.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Dated>> {
        let (revision, stored) = self.writes.get(key)?;
        Some(stored.clone().map(|bytes| Dated::new(bytes, *revision)))
    }

    /// Whether anything below a prefix waits for the watch.
    pub(super) fn touches(&self, prefix: &[u8]) -> bool {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        self.writes.range::<[u8], _>(from).next().is_some_and(|(key, _)| key.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_known_until_the_watch_brings_them() {
        let mut ahead = Ahead::default();
        let (key, stored) = (Bytes::from("a/b"), Bytes::from("new"));
        ahead.wrote(key.clone(), 5, Some(stored.clone()));
        ahead.wrote(key.clone(), 4, None);
        let known = ahead.get(&key).unwrap().unwrap();
        assert_eq!(
            (known.revision, known.stored),
            (5, stored),
            "the later one counts, whichever is told first"
        );
        assert!(ahead.touches(b"a/") && !ahead.touches(b"b/"));
        ahead.reached(4);
        assert!(ahead.touches(b"a/"));
        ahead.reached(5);
        assert!(ahead.get(&key).is_none() && ahead.order.is_empty() && ahead.bytes == 0);
    }

    #[test]
    fn deletions_take_room_too() {
        let mut ahead = Ahead::default();
        for revision in 1..=100_000 {
            ahead.wrote(Bytes::from(revision.to_string()), revision, None);
        }
        assert!(ahead.writes.len() < 100_000 && !ahead.is_whole(1));
    }

    #[test]
    fn too_much_is_forgotten_and_not_answered() {
        let mut ahead = Ahead::default();
        for revision in 1..=3 {
            ahead.wrote(Bytes::from(revision.to_string()), revision, Some(vec![0; BUDGET / 3 + 1].into()));
        }
        assert_eq!((ahead.writes.len(), ahead.bytes), (0, 0));
        assert!(!ahead.is_whole(2) && ahead.is_whole(3));
    }
}
