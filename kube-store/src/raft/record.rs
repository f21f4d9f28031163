//! The on-disk records of a Raft member, stored next to the store's own records.
//!
//! | key | value |
//! |---|---|
//! | `r` `a` | applied index and term, membership, and the Raft `ConfState` |
//! | `r` `e` index | log entry: term, type, context, data |
//! | `r` `h` | hard state: term, vote, commit index |
//! | `r` `i` | cluster ID, member ID |
//! | `r` `o` | index and term up to which the log was lost; candidates behind it get no vote |
//! | `r` `s` | index and term of a snapshot being installed; invalidates all records except `r` `h`, `r` `i` and `r` `o` |
//! | `r` `t` | index and term of the last truncated entry |
//!
//! Every value ends with a checksum of its key and value. The engine commits each batch atomically, so the
//! applied index always matches the store's records.

use std::io;

use bytes::Bytes;
use raft::prelude::{ConfState, Entry, EntryType, HardState};

use super::codec::{RecordReader, RecordWriter, malformed_record};
use super::members::Membership;
use crate::engine::{Batch, Engine};
use crate::{Error, Result};

/// The first byte of every Raft record's key.
const PREFIX: u8 = b'r';

/// The key of the marker that is present while a snapshot is being installed.
const INSTALL_MARKER_KEY: &[u8] = b"rs";
/// The key of the record that holds the position up to which an interrupted snapshot install lost the log.
const LOST_POSITION_KEY: &[u8] = b"ro";
const APPLIED_KEY: &[u8] = b"ra";
const HARD_STATE_KEY: &[u8] = b"rh";
const IDENTITY_KEY: &[u8] = b"ri";
const TRUNCATED_POSITION_KEY: &[u8] = b"rt";
/// The start of a log entry's key, which its index follows.
const ENTRY_PREFIX: &[u8] = b"re";

/// A position in the Raft log, ordered by term and then by index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogPosition {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// The last applied log position, and the membership at that position.
#[derive(Debug, Clone, Default)]
pub(super) struct AppliedState {
    pub(super) position: LogPosition,
    pub(super) members: Membership,
    pub(super) conf: ConfState,
}

/// The Raft state loaded from a member's disk.
#[derive(Debug, Default)]
pub(super) struct PersistedRaftState {
    pub(super) identity: Option<(u64, u64)>,
    pub(super) hard_state: HardState,
    pub(super) applied: AppliedState,
    pub(super) truncated: LogPosition,
    pub(super) entries: Vec<Entry>,
    /// The position of a snapshot whose install was interrupted.
    pub(super) interrupted_install: Option<LogPosition>,
    /// The position up to which this member lost its log in an interrupted snapshot install.
    pub(super) lost: Option<LogPosition>,
}

pub(super) fn put_identity(batch: &mut Batch, cluster: u64, member: u64) {
    put(batch, IDENTITY_KEY, |w| {
        w.u64(cluster);
        w.u64(member);
    });
}

pub(super) fn put_hard_state(batch: &mut Batch, hard: &HardState) {
    put(batch, HARD_STATE_KEY, |w| {
        w.u64(hard.term);
        w.u64(hard.vote);
        w.u64(hard.commit);
    });
}

/// Marks a snapshot install as in progress.
pub(super) fn put_install_marker(batch: &mut Batch, at: LogPosition) {
    put(batch, INSTALL_MARKER_KEY, |w| put_position(w, at));
}

/// Marks the snapshot install as complete.
pub(super) fn delete_install_marker(batch: &mut Batch) {
    batch.delete(INSTALL_MARKER_KEY);
}

/// Records the position up to which this member lost its log in an interrupted snapshot install.
pub(super) fn put_lost_position(batch: &mut Batch, at: LogPosition) {
    put(batch, LOST_POSITION_KEY, |w| put_position(w, at));
}

/// Deletes the record of the log entries lost in an interrupted snapshot install, once the log has caught up.
pub(super) fn delete_lost_position(batch: &mut Batch) {
    batch.delete(LOST_POSITION_KEY);
}

pub(super) fn put_truncated(batch: &mut Batch, at: LogPosition) {
    put(batch, TRUNCATED_POSITION_KEY, |w| put_position(w, at));
}

pub(super) fn put_applied(batch: &mut Batch, applied: &AppliedState) {
    put(batch, APPLIED_KEY, |w| encode_applied(w, applied));
}

pub(super) fn put_entry(batch: &mut Batch, entry: &Entry) {
    put(batch, &entry_key(entry.index), |w| {
        w.u64(entry.term);
        w.u8(match entry.get_entry_type() {
            EntryType::EntryNormal => 0,
            EntryType::EntryConfChange => 1,
            EntryType::EntryConfChangeV2 => 2,
        });
        w.bytes(&entry.context);
        w.raw(&entry.data);
    });
}

pub(super) fn delete_entry(batch: &mut Batch, index: u64) {
    batch.delete(&entry_key(index));
}

pub(super) fn encode_applied(w: &mut RecordWriter, applied: &AppliedState) {
    put_position(w, applied.position);
    applied.members.encode(w);
    let conf = &applied.conf;
    for ids in [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next] {
        w.list(ids, |w, id| w.u64(*id));
    }
    w.bool(conf.auto_leave);
}

pub(super) fn decode_applied(r: &mut RecordReader) -> Result<AppliedState> {
    let at = take_position(r)?;
    let members = Membership::decode(r)?;
    let mut conf = ConfState { voters: r.list(RecordReader::u64)?, ..ConfState::default() };
    conf.learners = r.list(RecordReader::u64)?;
    conf.voters_outgoing = r.list(RecordReader::u64)?;
    conf.learners_next = r.list(RecordReader::u64)?;
    conf.auto_leave = r.bool()?;
    Ok(AppliedState { position: at, members, conf })
}

fn put_position(w: &mut RecordWriter, at: LogPosition) {
    w.u64(at.index);
    w.u64(at.term);
}

fn take_position(r: &mut RecordReader) -> Result<LogPosition> {
    Ok(LogPosition { index: r.u64()?, term: r.u64()? })
}

fn entry_key(index: u64) -> [u8; 10] {
    let mut key = [0; 10];
    let (prefix, suffix) = key.split_at_mut(ENTRY_PREFIX.len());
    prefix.copy_from_slice(ENTRY_PREFIX);
    suffix.copy_from_slice(&index.to_be_bytes());
    key
}

fn put(batch: &mut Batch, key: &[u8], write: impl FnOnce(&mut RecordWriter)) {
    let mut w = RecordWriter::default();
    w.raw(key);
    write(&mut w);
    let sealed = w.finish_with_checksum();
    batch.put(key, |buffer| buffer.extend_from_slice(sealed.get(key.len()..).unwrap_or_default()));
}

/// Loads a member's Raft state from disk. Fails if the records are corrupt or inconsistent.
pub(super) fn load(engine: &dyn Engine) -> Result<PersistedRaftState> {
    let mut loaded = PersistedRaftState::default();
    scan(engine, &[PREFIX], |key, value| loaded.add(key, value))?;

    // An interrupted install has invalidated the log and the applied state. The term and the vote must survive.
    if loaded.interrupted_install.is_some() {
        return Ok(PersistedRaftState {
            identity: loaded.identity,
            hard_state: HardState { commit: 0, ..loaded.hard_state },
            interrupted_install: loaded.interrupted_install,
            lost: loaded.lost.max(loaded.interrupted_install),
            ..PersistedRaftState::default()
        });
    }
    loaded.check()?;
    Ok(loaded)
}

/// Returns the keys of all log entries and store records, which an interrupted snapshot install invalidates.
pub(super) fn stale_keys(engine: &dyn Engine) -> Result<Vec<Bytes>> {
    let mut keys = Vec::new();
    for prefix in [[ENTRY_PREFIX].as_slice(), STORE_PREFIXES.as_slice()].concat() {
        scan(engine, prefix, |key, _| {
            keys.push(Bytes::copy_from_slice(key));
            Ok(())
        })?;
    }
    Ok(keys)
}

/// Reads the cluster ID and member ID from disk.
pub(super) fn identity(engine: &dyn Engine) -> Result<Option<(u64, u64)>> {
    let mut loaded = PersistedRaftState::default();
    scan(engine, IDENTITY_KEY, |key, value| loaded.add(key, value))?;
    Ok(loaded.identity)
}

/// Reads the membership as of the last applied entry.
pub(super) fn members(engine: &dyn Engine) -> Result<Membership> {
    let mut loaded = PersistedRaftState::default();
    scan(engine, APPLIED_KEY, |key, value| loaded.add(key, value))?;
    Ok(loaded.applied.members)
}

/// Visits every record under `prefix`, passing on the visitor's error.
fn scan(engine: &dyn Engine, prefix: &[u8], mut visit: impl FnMut(&[u8], Bytes) -> Result<()>) -> Result<()> {
    let mut outcome = Ok(());
    let scanned = engine.load(prefix, &mut |key, value| {
        outcome = visit(key, value);
        // This placeholder error only stops the engine scan; the real error is kept in `outcome`.
        if outcome.is_err() { Err(io::ErrorKind::InvalidData.into()) } else { Ok(()) }
    });
    outcome?;
    scanned.map_err(Error::storage)
}

impl PersistedRaftState {
    fn add(&mut self, key: &[u8], value: Bytes) -> Result<()> {
        let mut r = RecordReader::verified_with_prefix(key, value)?;
        if let Some(index) = key.strip_prefix(ENTRY_PREFIX) {
            let index = index.try_into().map_err(|_| malformed_record())?;
            return self.add_entry(u64::from_be_bytes(index), r);
        }

        match key {
            APPLIED_KEY => self.applied = decode_applied(&mut r)?,
            HARD_STATE_KEY => {
                self.hard_state =
                    HardState { term: r.u64()?, vote: r.u64()?, commit: r.u64()?, ..HardState::default() }
            }
            IDENTITY_KEY => self.identity = Some((r.u64()?, r.u64()?)),
            LOST_POSITION_KEY => self.lost = Some(take_position(&mut r)?),
            INSTALL_MARKER_KEY => self.interrupted_install = Some(take_position(&mut r)?),
            TRUNCATED_POSITION_KEY => self.truncated = take_position(&mut r)?,
            _ => return Err(malformed_record()),
        }
        r.end()
    }

    fn add_entry(&mut self, index: u64, mut r: RecordReader) -> Result<()> {
        let mut entry = Entry { index, term: r.u64()?, ..Entry::default() };
        entry.set_entry_type(match r.u8()? {
            0 => EntryType::EntryNormal,
            1 => EntryType::EntryConfChange,
            2 => EntryType::EntryConfChangeV2,
            _ => return Err(malformed_record()),
        });
        entry.context = r.bytes()?;
        entry.data = r.rest();
        self.entries.push(entry);
        Ok(())
    }

    /// Checks that the log, the hard state and the applied index agree, as they must since they are written
    /// atomically.
    fn check(&self) -> Result<()> {
        let mut last = self.truncated;
        for entry in &self.entries {
            if entry.index != last.index + 1 || entry.term < last.term {
                return Err(Error::corrupt(format!("log entry {} follows {}", entry.index, last.index)));
            }
            last = LogPosition { index: entry.index, term: entry.term };
        }
        let applied = self.applied.position.index;
        let commit = self.hard_state.commit;
        if applied < self.truncated.index
            || commit < applied
            || commit > last.index
            || self.hard_state.term < last.term
        {
            return Err(Error::corrupt(format!(
                "log {}..={}, applied {applied}, committed {commit}",
                self.truncated.index, last.index
            )));
        }
        Ok(())
    }
}

/// The key prefixes of the store's own records, in sorted order.
pub(super) const STORE_PREFIXES: [&[u8]; 5] = crate::mvcc::MvccState::PREFIXES;
