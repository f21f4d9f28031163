//! The commands in the Raft log: store writes, each with the ID of the request that proposed it.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::codec::{RecordReader, RecordWriter, malformed_record};
use super::members::{MemberChange, decode_change, encode_change};
use super::txn_codec::{put_txn, take_txn};
use crate::mvcc::MvccState;
use crate::{LeaseResponse, Result, Revision, TxnRequest, TxnResponse};

/// The command encoding version. A member that sees a newer one stops instead of guessing.
const VERSION: u8 = 1;

/// The byte that tells the commands apart. Logs on disk contain it, so a value is never reused.
mod tag {
    pub(super) const TXN: u8 = 0;
    pub(super) const COMPACT: u8 = 1;
    pub(super) const GRANT: u8 = 2;
    pub(super) const REVOKE: u8 = 3;
    pub(super) const KEEP_ALIVE: u8 = 4;
    pub(super) const MEMBERS: u8 = 5;
    pub(super) const RECORDS: u8 = 6;
    pub(super) const SWAP_RECORDS: u8 = 7;
    pub(super) const CHECKPOINT: u8 = 8;
}

/// Identifies a Raft proposal. `nonce` identifies one run of the member's process, and `number` is a counter
/// within that run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RequestId {
    pub(crate) member: u64,
    pub(crate) nonce: u64,
    pub(crate) number: u64,
}

/// A write that is replicated through the Raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RaftCommand {
    /// Executes a transaction.
    Txn(TxnRequest),
    /// Compacts the history up to this revision.
    Compact(Revision),
    /// Grants a lease with an ID that the proposer has chosen.
    Grant(i64, Duration),
    /// Revokes a lease, on request or on expiry.
    Revoke(i64),
    /// Renews a lease. Unlike in etcd, renewals are replicated, so every member tracks the expiry and a new
    /// leader already knows it.
    KeepAlive(i64),
    /// Changes the group's membership.
    Members(Vec<MemberChange>),
    /// Writes metadata records, or deletes those whose value is `None`.
    Records(Vec<(Bytes, Option<Bytes>)>),
    /// Writes metadata records only if the record in the first field has the expected value.
    SwapRecords((Bytes, Option<Bytes>), Vec<(Bytes, Option<Bytes>)>),
    /// Checkpoints the remaining TTL of leases. Only the leader proposes it, and only if configured, because
    /// older releases do not support it.
    Checkpoint(Vec<(i64, Duration)>),
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CommandResult {
    Txn(TxnResponse),
    Compacted,
    Lease(LeaseResponse),
    Members,
    Records,
    Swapped(bool),
    Checkpointed,
}

impl RaftCommand {
    pub(crate) fn encode(&self, request: RequestId) -> Bytes {
        let mut w = RecordWriter::default();
        w.u8(VERSION);
        put_request(&mut w, request);

        match self {
            Self::Txn(txn) => {
                w.u8(tag::TXN);
                put_txn(&mut w, txn);
            }
            Self::Compact(revision) => {
                w.u8(tag::COMPACT);
                w.i64(*revision);
            }
            Self::Grant(id, ttl) => {
                w.u8(tag::GRANT);
                w.i64(*id);
                put_duration(&mut w, *ttl);
            }
            Self::Revoke(id) => {
                w.u8(tag::REVOKE);
                w.i64(*id);
            }
            Self::KeepAlive(id) => {
                w.u8(tag::KEEP_ALIVE);
                w.i64(*id);
            }
            Self::Members(changes) => {
                w.u8(tag::MEMBERS);
                w.list(changes, encode_change);
            }
            Self::Records(changes) => {
                w.u8(tag::RECORDS);
                w.list(changes, put_record);
            }
            Self::SwapRecords(expected, changes) => {
                w.u8(tag::SWAP_RECORDS);
                put_record(&mut w, expected);
                w.list(changes, put_record);
            }
            Self::Checkpoint(checkpoints) => {
                w.u8(tag::CHECKPOINT);
                w.list(checkpoints, |w, (id, remaining)| {
                    w.i64(*id);
                    put_duration(w, *remaining);
                });
            }
        }
        w.finish()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<(RequestId, Self)> {
        let mut r = RecordReader::new(bytes);
        if r.u8()? != VERSION {
            return Err(malformed_record());
        }
        let request = take_request(&mut r)?;

        let command = match r.u8()? {
            tag::TXN => Self::Txn(take_txn(&mut r)?),
            tag::COMPACT => Self::Compact(r.i64()?),
            tag::GRANT => Self::Grant(r.i64()?, take_duration(&mut r)?),
            tag::REVOKE => Self::Revoke(r.i64()?),
            tag::KEEP_ALIVE => Self::KeepAlive(r.i64()?),
            tag::MEMBERS => Self::Members(r.list(decode_change)?),
            tag::RECORDS => Self::Records(r.list(take_record)?),
            tag::SWAP_RECORDS => Self::SwapRecords(take_record(&mut r)?, r.list(take_record)?),
            tag::CHECKPOINT => Self::Checkpoint(r.list(|r| Ok((r.i64()?, take_duration(r)?)))?),
            _ => return Err(malformed_record()),
        };
        r.end()?;
        Ok((request, command))
    }

    /// Applies a command to the MVCC state. The result is deterministic: `now` only affects when this member,
    /// as leader, proposes a lease's expiry.
    pub(crate) fn apply(self, state: &mut MvccState, now: Instant) -> Result<CommandResult> {
        match self {
            Self::Txn(txn) => state.apply(txn).map(CommandResult::Txn),
            Self::Compact(revision) => state.compact(revision).map(|()| CommandResult::Compacted),
            Self::Grant(id, ttl) => state.grant(id, ttl, now).map(CommandResult::Lease),
            Self::Revoke(id) => state.revoke(id).map(CommandResult::Lease),
            Self::KeepAlive(id) => state.keep_alive(id, now).map(CommandResult::Lease),
            Self::Checkpoint(checkpoints) => {
                state.checkpoint_leases(&checkpoints, now);
                Ok(CommandResult::Checkpointed)
            }
            Self::Members(_) => Ok(CommandResult::Members),
            // The quota was checked before proposing. Checking it here would be nondeterministic, because
            // members free memory at different times.
            Self::Records(changes) => state.write_records(changes, u64::MAX).map(|()| CommandResult::Records),
            Self::SwapRecords(expected, changes) => {
                state.swap_records(&expected, changes, u64::MAX).map(CommandResult::Swapped)
            }
        }
    }
}

fn put_duration(w: &mut RecordWriter, duration: Duration) {
    w.u64(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
}

fn take_duration(r: &mut RecordReader) -> Result<Duration> {
    r.u64().map(Duration::from_millis)
}

fn put_record(w: &mut RecordWriter, (key, value): &(Bytes, Option<Bytes>)) {
    w.bytes(key);
    w.bool(value.is_some());
    w.bytes(value.as_deref().unwrap_or_default());
}

fn take_record(r: &mut RecordReader) -> Result<(Bytes, Option<Bytes>)> {
    let key = r.bytes()?;
    let is_present = r.bool()?;
    let value = r.bytes()?;
    Ok((key, if is_present { Some(value) } else { None }))
}

pub(super) fn put_request(w: &mut RecordWriter, request: RequestId) {
    w.u64(request.member);
    w.u64(request.nonce);
    w.u64(request.number);
}

pub(super) fn take_request(r: &mut RecordReader) -> Result<RequestId> {
    Ok(RequestId { member: r.u64()?, nonce: r.u64()?, number: r.u64()? })
}
