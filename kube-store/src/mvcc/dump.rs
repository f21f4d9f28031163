//! Reads all persistent state incrementally, while the state keeps changing.
//!
//! Only leases and metadata records are copied up front. Key versions are immutable, new ones come after the
//! dump's last revision, and old ones are removed only when compacted revisions are freed (`sweep`), which
//! must therefore not happen during a dump.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;

use super::{MvccChange, MvccState};
use crate::Revision;

/// A cursor over the state as it was when the dump started.
#[derive(Debug)]
pub(crate) struct StateDump {
    /// The changes without a revision: format, leases, compaction revision and metadata records.
    preamble: VecDeque<MvccChange>,
    /// The first revision in the event log when the dump started.
    first: Revision,
    /// The last revision to dump.
    last: Revision,
    next: DumpPosition,
}

/// The position of a dump.
#[derive(Debug)]
enum DumpPosition {
    /// Dumping the key versions that are older than the event log, resuming after the given key. Each key has
    /// at most one such version.
    Key(Option<Bytes>),
    /// Dumping the event with this revision and index.
    Event(Revision, usize),
}

impl StateDump {
    /// Starts a dump of `state`.
    pub(crate) fn new(state: &MvccState) -> Self {
        let mut preamble = VecDeque::from([MvccChange::Format]);
        preamble.extend(state.leases.iter().map(|(id, ttl, left)| MvccChange::Grant { id, ttl, left }));
        if state.compacted > 0 {
            preamble.push_back(MvccChange::Compact { revision: state.compacted });
        }
        for (key, value) in &state.records {
            preamble.push_back(MvccChange::Record { key: key.clone(), value: Some(value.clone()) });
        }
        Self { preamble, first: state.log.first(), last: state.head, next: DumpPosition::Key(None) }
    }

    /// Returns the next change, in the order that [`StateLoader`](super::StateLoader) expects, or `None` at
    /// the end.
    pub(crate) fn next(&mut self, state: &MvccState) -> Option<MvccChange> {
        if let Some(change) = self.preamble.pop_front() {
            return Some(change);
        }
        if let DumpPosition::Key(after) = &mut self.next {
            let from = after.as_ref().map_or(Bound::Unbounded, |key| Bound::Excluded(key.as_ref()));
            let mut histories = state.index.range::<[u8], _>((from, Bound::Unbounded));
            let found = histories.find_map(|(key, history)| Some((key, history.at(self.first - 1)?)));
            if let Some((key, version)) = found {
                *after = Some(key.clone());
                return Some(MvccChange::Write { sub: version.sub, kv: version.kv(key) });
            }
            self.next = DumpPosition::Event(self.first, 0);
        }
        self.next_event(state)
    }

    fn next_event(&mut self, state: &MvccState) -> Option<MvccChange> {
        let DumpPosition::Event(revision, number) = &mut self.next else { return None };
        while *revision <= self.last {
            let entry = state.log.get(*revision)?;
            let sub = u32::try_from(*number).unwrap_or(u32::MAX);
            let Some(key) = entry.key(*number) else {
                *revision += 1;
                *number = 0;
                continue;
            };
            *number += 1;
            // The index has the true sub-revision, which is greater than the position if the revision has gaps.
            // It lacks the versions that compaction has freed, whose tombstones may be gone too.
            let version = state.index.get(key).map(|history| history.version_from(*revision, sub));
            if let Some(version) = version.filter(|version| version.revision == *revision) {
                return Some(MvccChange::Write { sub: version.sub, kv: version.kv(key) });
            }
        }
        None
    }
}

#[cfg(any(test, feature = "testing"))]
impl MvccState {
    /// Returns all changes needed to rebuild this state.
    pub(crate) fn dump(&self) -> Vec<MvccChange> {
        let mut dump = StateDump::new(self);
        std::iter::from_fn(|| dump.next(self)).collect()
    }
}
