//! Fuzz entry points for the decoders of peer input, and their seed corpus.

use bytes::Bytes;
use protobuf::Message as _;
use raft::prelude::Message;
use tokio::time::Instant;

use super::codec::{RecordReader, RecordWriter};
use super::command::RaftCommand;
use super::command::RequestId;
use super::record::{AppliedState, decode_applied};
use super::snapshot::{SnapshotDecoder, SnapshotEncoder};
use super::wire::{PeerFrame, ProposalRejectReason};
use crate::mvcc::MvccState;
use crate::{Compare, DeleteRequest, PutRequest, TxnRequest};

/// Decodes `bytes` as a frame (with a valid checksum added), as a command and as an applied state. Returns
/// whether any of them succeeds.
pub(crate) fn decode_peer(bytes: &[u8]) -> bool {
    let mut frame = RecordWriter::default();
    frame.raw(bytes);
    let frame = PeerFrame::decode(frame.finish_with_checksum(), 0);
    let is_frame = match frame {
        Ok((_, PeerFrame::Raft(message))) => Message::parse_from_bytes(&message).is_ok(),
        other => other.is_ok(),
    };
    let is_command = RaftCommand::decode(Bytes::copy_from_slice(bytes)).is_ok();
    let is_applied = decode_applied(&mut RecordReader::new(Bytes::copy_from_slice(bytes))).is_ok();
    is_frame || is_command || is_applied
}

/// Decodes `bytes` as a snapshot, in chunks whose size is given by the first byte. Returns whether the
/// snapshot is complete and valid.
pub(crate) fn decode_snapshot(bytes: &[u8]) -> bool {
    let mut sink = SnapshotDecoder::new(bytes.len(), Instant::now());
    let size = usize::from(bytes.first().copied().unwrap_or(0)) + 1;
    bytes.chunks(size).all(|chunk| sink.add(chunk).is_ok()) && sink.finish().is_ok()
}

/// Returns valid encoded frames, without their checksums, and valid encoded commands.
#[cfg_attr(not(feature = "server"), expect(dead_code, reason = "the table of decoders needs both features"))]
pub(crate) fn valid_frames() -> Vec<Vec<u8>> {
    let request = RequestId { member: 2, nonce: 3, number: 4 };
    let txn = TxnRequest::default()
        .when(Compare::mod_revision_eq("a", 7))
        .and_then(PutRequest::new("a", "one").with_lease(7))
        .or_else(DeleteRequest::key("b"));
    let commands = [RaftCommand::Txn(txn), RaftCommand::Compact(7), RaftCommand::KeepAlive(7)];
    let commands: Vec<Bytes> = commands.iter().map(|command| command.encode(request)).collect();
    let message = Message { from: 2, to: 1, term: 3, index: 4, ..Message::default() };
    let mut frames = vec![
        PeerFrame::Raft(message.write_to_bytes().unwrap_or_default().into()),
        PeerFrame::Rejected { term: 3, request, reason: ProposalRejectReason::Busy },
        PeerFrame::Chunk { transfer: 5, offset: 6, last: true, data: "part".into() },
        PeerFrame::ChunkAck { transfer: 5, offset: 6 },
    ];
    frames.extend(commands.iter().map(|command| PeerFrame::Forward {
        term: 3,
        request,
        command: command.clone(),
    }));
    let frames = frames.iter().map(|frame| {
        let frame = frame.encode(0, 2);
        frame.split_last_chunk::<4>().map_or_else(Vec::new, |(frame, _sum)| frame.to_vec())
    });
    frames.chain(commands.iter().map(|command| command.to_vec())).collect()
}

/// Returns an encoded snapshot of `state`.
#[cfg_attr(not(feature = "server"), expect(dead_code, reason = "the table of decoders needs both features"))]
pub(crate) fn valid_snapshot(state: &MvccState) -> Vec<u8> {
    let mut source = SnapshotEncoder::new(state, &AppliedState::default());
    let mut bytes = Vec::new();
    loop {
        let (part, last) = source.next_chunk(state, 1 << 10);
        bytes.extend_from_slice(&part);
        if last {
            return bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Other versions of the `protobuf` crate overflow the stack here (RUSTSEC-2024-0437).
    #[test]
    fn raft_message_with_nested_groups_is_refused() {
        let start_of_unknown_group = [0xa3, 0x06];

        assert!(Message::parse_from_bytes(&start_of_unknown_group.repeat(1 << 20)).is_err());
    }
}
