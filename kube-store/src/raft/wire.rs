//! The wire format of frames between Raft members. Frames are opaque to the transport. The checksum, cluster
//! ID and size are validated before the payload is decoded.

use bytes::Bytes;

use super::codec::{RecordReader, RecordWriter, malformed_record};
use super::command::{RequestId, put_request, take_request};
use super::txn_codec::{put_enum, take_enum};
use crate::Result;

const VERSION: u8 = 2;

/// The byte that tells the frames apart.
mod tag {
    pub(super) const RAFT: u8 = 0;
    pub(super) const FORWARD: u8 = 1;
    pub(super) const REJECTED: u8 = 2;
    pub(super) const CHUNK: u8 = 3;
    pub(super) const CHUNK_ACK: u8 = 4;
}

/// A message between Raft members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PeerFrame {
    /// An encoded message of the `raft` crate.
    Raft(Bytes),
    /// A forwarded proposal, which only the leader of `term` may accept.
    Forward { term: u64, request: RequestId, command: Bytes },
    /// A final rejection of a forwarded proposal: the sender will not accept it later either.
    Rejected { term: u64, request: RequestId, reason: ProposalRejectReason },
    /// A snapshot chunk.
    Chunk { transfer: u64, offset: u64, last: bool, data: Bytes },
    /// Acknowledges all snapshot bytes before `offset`.
    ChunkAck { transfer: u64, offset: u64 },
}

/// The reason why a forwarded or local proposal was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProposalRejectReason {
    /// The member is not the leader; retry with the current leader.
    NotLeader,
    /// The leader is overloaded; retry later.
    Busy,
    /// Another membership change is in progress.
    ConfChangePending,
    /// The learner to be promoted has not caught up with the leader.
    LearnerBehind,
}

const REJECT_REASONS: [ProposalRejectReason; 4] = [
    ProposalRejectReason::NotLeader,
    ProposalRejectReason::Busy,
    ProposalRejectReason::ConfChangePending,
    ProposalRejectReason::LearnerBehind,
];

impl PeerFrame {
    pub(super) fn encode(&self, cluster: u64, from: u64) -> Bytes {
        let mut w = RecordWriter::default();
        w.u8(VERSION);
        w.u64(cluster);
        w.u64(from);
        match self {
            Self::Raft(message) => {
                w.u8(tag::RAFT);
                w.raw(message);
            }
            Self::Forward { term, request, command } => {
                w.u8(tag::FORWARD);
                w.u64(*term);
                put_request(&mut w, *request);
                w.raw(command);
            }
            Self::Rejected { term, request, reason } => {
                w.u8(tag::REJECTED);
                w.u64(*term);
                put_request(&mut w, *request);
                put_enum(&mut w, &REJECT_REASONS, reason);
            }
            Self::Chunk { transfer, offset, last, data } => {
                w.u8(tag::CHUNK);
                w.u64(*transfer);
                w.u64(*offset);
                w.bool(*last);
                w.raw(data);
            }
            Self::ChunkAck { transfer, offset } => {
                w.u8(tag::CHUNK_ACK);
                w.u64(*transfer);
                w.u64(*offset);
            }
        }
        w.finish_with_checksum()
    }

    /// Decodes a frame, and returns the sender's member ID with it.
    pub(super) fn decode(bytes: Bytes, cluster: u64) -> Result<(u64, Self)> {
        let mut r = RecordReader::verified(bytes)?;
        if r.u8()? != VERSION || r.u64()? != cluster {
            return Err(malformed_record());
        }
        let from = r.u64()?;
        let frame = match r.u8()? {
            tag::RAFT => Self::Raft(r.rest()),
            tag::FORWARD => {
                Self::Forward { term: r.u64()?, request: take_request(&mut r)?, command: r.rest() }
            }
            tag::REJECTED => {
                let term = r.u64()?;
                let request = take_request(&mut r)?;
                Self::Rejected { term, request, reason: take_enum(&mut r, &REJECT_REASONS)? }
            }
            tag::CHUNK => {
                Self::Chunk { transfer: r.u64()?, offset: r.u64()?, last: r.bool()?, data: r.rest() }
            }
            tag::CHUNK_ACK => Self::ChunkAck { transfer: r.u64()?, offset: r.u64()? },
            _ => return Err(malformed_record()),
        };
        r.end()?;
        Ok((from, frame))
    }
}
