//! Rebuilds the MVCC state from a storage engine.

use bytes::Bytes;
use tokio::time::Instant;

use super::loaded_versions::LoadedVersions;
use super::log::EventLog;
use super::pack::PackCursor;
use super::version::StoredKeyVersion;
use super::{MvccChange, MvccState};
use crate::engine::{Engine, has_prefix};
use crate::{Error, KeyValue, Result, Revision};

/// The key under which a Raft member stores its cluster and member IDs.
const RAFT_IDENTITY_KEY: &[u8] = b"ri";

impl MvccState {
    /// The sorted key prefixes of the MVCC data in an engine. A Raft member stores its own records under
    /// other prefixes.
    #[cfg(any(feature = "raft", feature = "server"))]
    pub(crate) const PREFIXES: [&[u8]; 5] = [b"f", b"l", b"m", b"s", b"v"];

    /// Loads the state from `engine`. Lease TTLs restart, and deletions that a compaction had not finished
    /// before a crash are queued.
    pub(crate) fn load(engine: &dyn Engine, now: Instant) -> Result<Self> {
        if has_prefix(engine, RAFT_IDENTITY_KEY) {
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

/// Builds the state from persisted changes in storage order. No key is looked up meanwhile: the index is
/// bulk-built at the end, and the event log gets only keys, from which a watch reconstructs the events it needs.
#[derive(Debug)]
pub(crate) struct StateLoader {
    state: MvccState,
    versions: LoadedVersions,
    /// The revision being loaded, and its changed keys so far with their sub-revisions.
    revision: Revision,
    changes: Vec<(Bytes, u32)>,
    /// The revisions whose sub-revisions have gaps, which a compaction leaves. Their keys alone would not
    /// identify their events.
    sparse_revisions: Vec<(Revision, Vec<(Bytes, u32)>)>,
    has_format: bool,
    now: Instant,
}

impl StateLoader {
    /// Creates an empty loader. Lease TTLs restart at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            state: MvccState::new(true),
            versions: LoadedVersions::default(),
            revision: 0,
            changes: Vec::new(),
            sparse_revisions: Vec::new(),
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
            MvccChange::Compact { .. } if !self.versions.is_empty() => {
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
        let (key, version) = StoredKeyVersion::new(kv, sub);
        if version.revision >= self.state.log.first() {
            if version.revision != self.revision {
                self.start_revision(version.revision)?;
            }
            self.changes.push((key.clone(), sub));
        }
        self.versions.push(key, version);
        Ok(())
    }

    fn start_revision(&mut self, revision: Revision) -> Result<()> {
        self.end_revision();
        self.revision = revision;
        if revision > self.state.compacted {
            self.fill_compacted();
        }
        let expected = self.state.log.next();
        if revision != expected {
            return Err(Error::corrupt(format!(
                "found revision {revision}, but revision {expected} is missing"
            )));
        }
        Ok(())
    }

    /// Adds an empty log entry for the compaction revision if it has no events. A snapshot has none if that
    /// revision was a delete or was bumped.
    fn fill_compacted(&mut self) {
        if self.state.log.next() == self.state.compacted {
            self.state.log.push_reduced(Box::default());
        }
    }

    fn end_revision(&mut self) {
        if self.changes.is_empty() {
            return;
        }
        if self.changes.iter().zip(0..).any(|((_, sub), position)| *sub != position) {
            self.sparse_revisions.push((self.revision, self.changes.clone()));
        }
        self.state.log.push_reduced(self.changes.drain(..).map(|(key, _)| key).collect());
        self.state.head = self.revision;
    }

    /// Builds the key index, updates the totals and the leases, and drops compacted versions that were not
    /// deleted yet.
    fn build_index(&mut self) {
        let versions = std::mem::take(&mut self.versions);
        let state = &mut self.state;
        let mut histories = Vec::with_capacity(versions.len());
        for (key, mut history) in versions.into_histories() {
            state.bytes += history.versions().map(|version| version.cost(&key)).sum::<u64>();
            if history.first_revision() <= state.compacted && state.prune_history(&key, &mut history) {
                continue;
            }
            if let Some(version) = history.current() {
                state.keys += 1;
                state.live_bytes += version.cost(&key);
                state.leases.reattach(&key, 0, version.lease);
            }
            histories.push((key, history));
        }
        state.index = histories.into_iter().collect();
    }

    /// Returns the loaded state.
    pub(crate) fn finish(mut self) -> Result<MvccState> {
        self.end_revision();
        self.fill_compacted();
        self.build_index();
        let mut state = self.state;
        for (revision, changes) in self.sparse_revisions {
            let events = changes.iter().filter_map(|(key, sub)| state.reconstruct_event(key, revision, *sub));
            let events = events.collect();
            state.log.expand(revision, events);
        }
        state.visible = state.head;
        state.staged_revision = state.head;
        state.unpacked = Some(PackCursor::default());
        if !self.has_format {
            // Only a store that was never written to may lack the record, and it gets one with its first batch.
            if state.head > MvccState::INITIAL_REVISION {
                return Err(Error::corrupt("format record is missing"));
            }
            state.queue_change(MvccChange::Format);
        }
        Ok(state)
    }
}
