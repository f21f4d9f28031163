//! Rebuilds the MVCC state from a storage engine.

use bytes::Bytes;
use tokio::time::Instant;

use super::history::KeyHistory;
use super::log::{EventLog, EventLogEntry};
use super::version::StoredKeyVersion;
use super::{MvccChange, MvccState};
use crate::engine::{Engine, has_prefix};
use crate::{Error, Event, EventKind, KeyValue, Result, Revision};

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
    /// The versions older than the event log, in load order.
    base: Vec<KeyValue>,
    /// The locations of all versions, in load order.
    locations: Vec<VersionLocation>,
    /// The revision being loaded, and its events so far.
    revision: Revision,
    events: Vec<Event>,
    has_format: bool,
    now: Instant,
}

/// The location of a loaded version: in the event log or, for an older revision, in `base`.
#[derive(Debug, Clone, Copy)]
struct VersionLocation {
    revision: Revision,
    index: usize,
    sub: u32,
}

impl StateLoader {
    /// Creates an empty loader. Lease TTLs restart at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        let (base, locations, events) = (Vec::new(), Vec::new(), Vec::new());
        Self { state: MvccState::new(true), base, locations, revision: 0, events, has_format: false, now }
    }

    /// Adds the next persisted change.
    pub(crate) fn add(&mut self, change: MvccChange) -> Result<()> {
        let state = &mut self.state;
        match change {
            MvccChange::Format => self.has_format = true,
            MvccChange::Grant { id, ttl, left } => state.leases.insert(id, ttl, left, self.now),
            MvccChange::Compact { .. } if !self.locations.is_empty() => {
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

    fn add_version(&mut self, sub: u32, kv: KeyValue) -> Result<()> {
        let revision = kv.mod_revision;
        if revision < self.state.log.first() {
            self.locations.push(VersionLocation { revision, index: self.base.len(), sub });
            self.base.push(kv);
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
        self.locations.push(VersionLocation { revision, index: self.events.len(), sub });
        let kind = if kv.version > 0 { EventKind::Put } else { EventKind::Delete };
        self.events.push(Event { kind, kv, prev: None });
        Ok(())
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

    fn kv_at(&self, location: VersionLocation) -> Option<&KeyValue> {
        if location.revision < self.state.log.first() {
            return self.base.get(location.index);
        }
        let EventLogEntry::Events(events) = self.state.log.get(location.revision)? else { return None };
        events.get(location.index).map(|event| &event.kv)
    }

    /// Sets an event's previous value and makes it share the key's allocation. Returns the key and the version.
    fn link(
        &mut self,
        location: VersionLocation,
        key: Option<&Bytes>,
        prev: Option<&StoredKeyVersion>,
    ) -> Option<(Bytes, StoredKeyVersion)> {
        let in_log = location.revision >= self.state.log.first();
        let kv = if in_log {
            let event = self.state.log.events_mut(location.revision)?.get_mut(location.index)?;
            event.prev = prev.zip(key).map(|(prev, key)| prev.kv(key));
            &mut event.kv
        } else {
            self.base.get_mut(location.index)?
        };
        if let Some(key) = key {
            kv.key = key.clone();
        }
        let kv = if in_log { kv.clone() } else { std::mem::take(kv) };
        Some(StoredKeyVersion::new(kv, location.sub))
    }

    /// Builds the key index. Every recorded location is valid.
    fn build_index(&mut self) {
        let mut locations = std::mem::take(&mut self.locations);
        locations.sort_by(|a, b| self.kv_at(*a).map(|kv| &kv.key).cmp(&self.kv_at(*b).map(|kv| &kv.key)));
        let mut all: Vec<(Bytes, KeyHistory)> = Vec::new();
        for location in locations {
            let same =
                all.last_mut().filter(|(key, _)| self.kv_at(location).is_some_and(|kv| kv.key == *key));
            if let Some((key, history)) = same {
                let version = self.link(location, Some(key), history.current());
                version.into_iter().for_each(|(_, version)| history.push(version));
                continue;
            }
            self.finish_key(&mut all);
            if let Some((key, version)) = self.link(location, None, None) {
                all.push((key, KeyHistory::new(version)));
            }
        }
        self.finish_key(&mut all);
        self.state.index = all.into_iter().collect();
    }

    /// Finishes the last key once all its versions are loaded: updates the totals and its lease, and drops
    /// compacted versions that were not deleted yet.
    fn finish_key(&mut self, all: &mut Vec<(Bytes, KeyHistory)>) {
        let Some((key, history)) = all.last_mut() else { return };
        let state = &mut self.state;
        state.bytes += history.versions().map(|version| version.cost(key)).sum::<u64>();
        let is_removed = history.first_revision() <= state.compacted && state.prune_history(key, history);
        if let Some(version) = history.current() {
            state.keys += 1;
            state.leases.reattach(key, 0, version.lease);
        }
        if is_removed {
            all.pop();
        }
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
