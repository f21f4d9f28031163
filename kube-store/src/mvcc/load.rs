//! Rebuilds the MVCC state from a storage engine.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::Bytes;
use tokio::time::Instant;

use super::history::KeyHistory;
use super::log::EventLog;
use super::version::StoredKeyVersion;
use super::{MvccChange, MvccState};
use crate::engine::{Engine, has_prefix};
use crate::{Error, Event, EventKind, KeyValue, Result, Revision};

/// The minimum number of keys that are worth a thread for sorting.
const MIN_KEYS_PER_THREAD: usize = 16_384;

impl MvccState {
    /// The sorted key prefixes of the MVCC data in an engine. A Raft member stores its own records under
    /// other prefixes.
    #[cfg(any(feature = "raft", feature = "server"))]
    pub(crate) const PREFIXES: [&[u8]; 5] = [b"f", b"l", b"m", b"s", b"v"];

    /// Loads the state from `engine`. Lease TTLs restart, and deletions that a compaction had not finished
    /// before a crash are queued.
    pub(crate) fn load(engine: &dyn Engine, now: Instant) -> Result<Self> {
        if has_prefix(engine, b"ri") {
            let reason = "the data belongs to a member of a Raft cluster: start it as that member, with \
                --force-new-cluster if the others are lost for good";
            return Err(Error::Unavailable { reason: reason.into() });
        }
        Self::load_prefixes(engine, &[&[]], now)
    }

    /// Loads the state from the engine keys with the given prefixes, ignoring all others.
    pub(crate) fn load_prefixes(engine: &dyn Engine, prefixes: &[&[u8]], now: Instant) -> Result<Self> {
        let mut loader = StateLoader::new(now);
        let decode = if engine.verifies() { MvccChange::decode_verified } else { MvccChange::decode };
        for prefix in prefixes {
            let mut outcome = Ok(());
            let loaded = engine.load(prefix, &mut |key, value| {
                outcome = decode(key, value).and_then(|change| loader.add(change));
                // This placeholder error only stops the engine scan. The real error is in `outcome`.
                if outcome.is_err() { Err(std::io::ErrorKind::InvalidData.into()) } else { Ok(()) }
            });
            outcome?;
            loaded.map_err(Error::storage)?;
        }
        loader.finish()
    }
}

/// Builds the state from persisted changes in storage order. The index is bulk-built from sorted keys at the
/// end, which takes less time and memory than single inserts.
#[derive(Debug)]
pub(crate) struct StateLoader {
    state: MvccState,
    /// The histories in the order of their first versions, and each key's position among them.
    histories: Vec<(Bytes, KeyHistory)>,
    positions: HashMap<Bytes, usize>,
    /// The revision being loaded, and its events so far.
    revision: Revision,
    events: Vec<Event>,
    has_format: bool,
    now: Instant,
}

impl StateLoader {
    /// Creates an empty loader. Lease TTLs restart at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        let (histories, positions, events) = Default::default();
        Self {
            state: MvccState::new(true),
            histories,
            positions,
            revision: 0,
            events,
            has_format: false,
            now,
        }
    }

    /// Adds the next persisted change.
    pub(crate) fn add(&mut self, change: MvccChange) -> Result<()> {
        let state = &mut self.state;
        match change {
            MvccChange::Format => self.has_format = true,
            MvccChange::Grant { id, ttl, left } => state.leases.insert(id, ttl, left, self.now),
            MvccChange::Compact { .. } if !self.histories.is_empty() => {
                return Err(Error::corrupt("compaction record follows the key revisions"));
            }
            MvccChange::Compact { revision } => {
                state.compacted = revision;
                state.head = state.head.max(revision);
                state.log = EventLog::starting_at(state.log.first().max(revision));
            }
            MvccChange::Write { sub, kv } => return self.add_version(sub, kv),
            MvccChange::Record { key, value: Some(value) } => state.insert_record(key, value),
            MvccChange::Drop { .. } | MvccChange::Revoke { .. } | MvccChange::Record { value: None, .. } => {}
        }
        Ok(())
    }

    fn add_version(&mut self, sub: u32, mut kv: KeyValue) -> Result<()> {
        let revision = kv.mod_revision;
        if revision < self.state.log.first() {
            self.push_history(sub, kv);
            return Ok(());
        }
        if revision != self.revision {
            self.end_revision();
            self.revision = revision;
            if revision > self.state.compacted {
                self.fill_compacted();
            }
            if revision != self.state.log.next() {
                let expected = self.state.log.next();
                return Err(Error::corrupt(format!(
                    "found revision {revision}, but revision {expected} is missing"
                )));
            }
        }
        let kind = if kv.version > 0 { EventKind::Put } else { EventKind::Delete };
        let prev = self.push_history(sub, kv.clone()).and_then(|(key, history)| {
            // All versions of a key share its allocation.
            kv.key = key.clone();
            history.version_with_prev(revision, sub)?.0.map(|prev| prev.kv(key))
        });
        self.events.push(Event { kind, kv, prev });
        Ok(())
    }

    /// Appends a version to its key's history. Returns the key and the history if there are earlier versions.
    fn push_history(&mut self, sub: u32, kv: KeyValue) -> Option<(&Bytes, &KeyHistory)> {
        let (key, version) = StoredKeyVersion::new(kv, sub);
        match self.positions.entry(key) {
            Entry::Occupied(known) => {
                let (key, history) = self.histories.get_mut(*known.get())?;
                history.push(version);
                Some((&*key, &*history))
            }
            Entry::Vacant(new) => {
                self.histories.push((new.key().clone(), KeyHistory::new(version)));
                new.insert(self.histories.len() - 1);
                None
            }
        }
    }

    /// Adds an empty log entry for the compaction revision if it has no events. A snapshot has none if that
    /// revision was a delete or was bumped.
    fn fill_compacted(&mut self) {
        if self.state.log.next() == self.state.compacted {
            self.state.log.push(Box::default());
        }
    }

    fn end_revision(&mut self) {
        if !self.events.is_empty() {
            self.state.log.push(std::mem::take(&mut self.events).into());
            self.state.head = self.revision;
        }
    }

    /// Builds the key index, updates the totals and the leases, and drops compacted versions that were not
    /// deleted yet.
    fn build_index(&mut self) {
        self.positions = HashMap::new();
        let (mut histories, state) = (std::mem::take(&mut self.histories), &mut self.state);
        sort_by_key(&mut histories);
        histories.retain_mut(|(key, history)| {
            state.bytes += history.versions().map(|version| version.cost(key)).sum::<u64>();
            let is_removed = history.first_revision() <= state.compacted && state.prune_history(key, history);
            if let Some(version) = history.current() {
                state.keys += 1;
                state.leases.reattach(key, 0, version.lease);
            }
            !is_removed
        });
        state.index = histories.into_iter().collect();
    }

    /// Returns the loaded state.
    pub(crate) fn finish(mut self) -> Result<MvccState> {
        self.end_revision();
        self.fill_compacted();
        self.build_index();
        let mut state = self.state;
        (state.visible, state.staged_revision) = (state.head, state.head);
        if !self.has_format {
            if state.head > 1 {
                return Err(Error::corrupt("format record is missing"));
            }
            state.queue_change(MvccChange::Format);
        }
        Ok(state)
    }
}

/// Sorts distinct keys, on several threads if there are many.
fn sort_by_key<T: Send>(entries: &mut [(Bytes, T)]) {
    let by_key = |a: &(Bytes, T), b: &(Bytes, T)| a.0.cmp(&b.0);
    if entries.len() >= 2 * MIN_KEYS_PER_THREAD {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let length = entries.len().div_ceil(threads).max(MIN_KEYS_PER_THREAD);
        std::thread::scope(|scope| {
            for part in entries.chunks_mut(length) {
                scope.spawn(move || part.sort_unstable_by(by_key));
            }
        });
    }
    // The stable sort only merges parts that are already sorted.
    entries.sort_by(by_key);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_sort_orders_all_keys() {
        let numbers = 0..u32::try_from(2 * MIN_KEYS_PER_THREAD + 7).unwrap();
        let sorted: Vec<_> = numbers.map(|n| (Bytes::copy_from_slice(&n.to_be_bytes()), n)).collect();
        let mut entries = sorted.clone();
        fastrand::Rng::with_seed(1).shuffle(&mut entries);
        sort_by_key(&mut entries);
        assert!(entries == sorted);
    }
}
