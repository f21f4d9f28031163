//! Sends and receives snapshots in chunks, with a sliding window of unacknowledged chunks.
//!
//! After a timeout the sender cannot tell a lost chunk from a slow link, which resent chunks would congest. So it
//! sends an empty probe behind them, and resends only if the reply to that comes before any progress.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use protobuf::Message as _;
use raft::prelude::Message;
use tokio::time::Instant;

use super::record::AppliedState;
use super::snapshot::{SnapshotDecoder, SnapshotEncoder};
use super::wire::PeerFrame;
use crate::mvcc::MvccState;

/// The maximum number of unacknowledged chunks per peer.
const MAX_CHUNKS_IN_FLIGHT: usize = 8;
/// The number of consecutive timeouts after which a snapshot transfer is abandoned.
const MAX_ATTEMPTS: usize = 8;
/// The offset of a probe. It is not 0, which would begin a transfer.
const PROBE_OFFSET: u64 = u64::MAX;

/// This member's outgoing and incoming snapshot transfers.
#[derive(Debug, Default)]
pub(super) struct SnapshotTransfers {
    outgoing: BTreeMap<u64, OutgoingSnapshot>,
    incoming: Option<IncomingSnapshot>,
}

/// A snapshot being sent to a peer. The first chunk is the Raft message, and the others hold the state.
#[derive(Debug)]
struct OutgoingSnapshot {
    id: u64,
    encoder: SnapshotEncoder,
    /// Encoded chunks that are not yet acknowledged, in order.
    unacked: VecDeque<UnackedChunk>,
    /// The number of unacknowledged chunks that have been sent.
    sent: usize,
    next_offset: u64,
    ended: bool,
    idle_ticks: usize,
    /// The transfer ID of probes, which the receiver echoes. It changes with all progress and with each resend.
    probe_id: u64,
}

#[derive(Debug)]
struct UnackedChunk {
    offset: u64,
    last: bool,
    data: Bytes,
}

impl UnackedChunk {
    fn end(&self) -> u64 {
        self.offset + self.data.len() as u64
    }
}

/// A snapshot being received.
#[derive(Debug)]
struct IncomingSnapshot {
    from: u64,
    id: u64,
    message: Message,
    received_bytes: u64,
    /// Ticks since the last new chunk arrived.
    idle_ticks: usize,
    decoder: SnapshotDecoder,
}

/// A completely received snapshot.
#[derive(Debug)]
pub(super) struct ReceivedSnapshot {
    pub(super) applied: AppliedState,
    pub(super) state: MvccState,
}

/// A snapshot chunk received from a peer.
#[derive(Debug)]
pub(super) struct ReceivedChunk {
    pub(super) from: u64,
    pub(super) id: u64,
    pub(super) offset: u64,
    pub(super) last: bool,
    pub(super) data: Bytes,
}

/// Size limits for a received snapshot.
#[derive(Debug, Clone, Copy)]
pub(super) struct SnapshotSizeLimits {
    /// The maximum size of the snapshot, in bytes.
    pub(super) bytes: u64,
    /// The maximum size of one record, in bytes.
    pub(super) record: usize,
}

impl OutgoingSnapshot {
    fn push(&mut self, data: Bytes, last: bool) {
        let part = UnackedChunk { offset: self.next_offset, last, data };
        self.next_offset = part.end();
        self.ended = last;
        self.unacked.push_back(part);
    }

    fn probe(&self) -> PeerFrame {
        PeerFrame::Chunk { transfer: self.probe_id, offset: PROBE_OFFSET, last: false, data: Bytes::new() }
    }

    fn acknowledge(&mut self, id: u64, offset: u64) {
        if id == self.id {
            while self.unacked.pop_front_if(|chunk| chunk.end() <= offset).is_some() {
                self.sent = self.sent.saturating_sub(1);
                self.idle_ticks = 0;
                self.probe_id = self.probe_id.wrapping_sub(1);
            }
        } else if id == self.probe_id {
            // The probe has overtaken the chunks, so they were lost, and are sent again.
            self.sent = 0;
            self.probe_id = self.probe_id.wrapping_sub(1);
        } else {
            // The link still delivers earlier probes or an abandoned transfer, behind which the chunks wait.
            self.idle_ticks = 0;
        }
    }

    /// Encodes chunks until the window is full, and returns the frames to send.
    fn frames(&mut self, state: &MvccState, size: usize) -> Vec<PeerFrame> {
        while !self.ended && self.unacked.len() < MAX_CHUNKS_IN_FLIGHT {
            let (data, last) = self.encoder.next_chunk(state, size);
            self.push(data, last);
        }

        let mut frames = Vec::new();
        for chunk in self.unacked.iter().skip(self.sent) {
            frames.push(PeerFrame::Chunk {
                transfer: self.id,
                offset: chunk.offset,
                last: chunk.last,
                data: chunk.data.clone(),
            });
        }
        self.sent = self.unacked.len();
        frames
    }
}

/// The probes to send and the snapshot transfers that failed in one tick.
#[derive(Debug, Default)]
pub(super) struct SnapshotTransferTimeouts {
    pub(super) probes: Vec<(u64, PeerFrame)>,
    pub(super) failed: Vec<u64>,
}

impl SnapshotTransfers {
    /// Starts sending a snapshot of the current state, and returns the first chunks.
    pub(super) fn start(
        &mut self,
        id: u64,
        message: &Message,
        state: &MvccState,
        applied: &AppliedState,
        size: usize,
    ) -> Vec<PeerFrame> {
        let mut outgoing = OutgoingSnapshot {
            id,
            encoder: SnapshotEncoder::new(state, applied),
            unacked: VecDeque::new(),
            sent: 0,
            next_offset: 0,
            ended: false,
            idle_ticks: 0,
            probe_id: !id,
        };
        outgoing.push(message.write_to_bytes().unwrap_or_default().into(), false);
        let frames = outgoing.frames(state, size);
        self.outgoing.insert(message.to, outgoing);
        frames
    }

    /// Returns whether no snapshot is being sent.
    pub(super) fn is_empty(&self) -> bool {
        self.outgoing.is_empty()
    }

    /// Aborts all outgoing transfers. Called when leadership changes.
    pub(super) fn abort_outgoing(&mut self) {
        self.outgoing.clear();
    }

    /// Handles the acknowledgement of all bytes before `offset`. Returns the next chunks, or `None` when the
    /// transfer is complete.
    pub(super) fn handle_ack(
        &mut self,
        from: u64,
        id: u64,
        offset: u64,
        state: &MvccState,
        size: usize,
    ) -> Option<Vec<PeerFrame>> {
        let Some(outgoing) = self.outgoing.get_mut(&from) else { return Some(Vec::new()) };
        outgoing.acknowledge(id, offset);
        if outgoing.ended && outgoing.unacked.is_empty() {
            self.outgoing.remove(&from);
            return None;
        }
        Some(outgoing.frames(state, size))
    }

    /// Probes a silent peer every `timeout_ticks`, and abandons a transfer after `MAX_ATTEMPTS` timeouts. Also drops
    /// a partially received snapshot whose sender must have given up or died.
    pub(super) fn tick(&mut self, timeout_ticks: usize) -> SnapshotTransferTimeouts {
        let mut outcome = SnapshotTransferTimeouts::default();
        if let Some(incoming) = &mut self.incoming {
            incoming.idle_ticks += 1;
        }
        self.incoming.take_if(|incoming| incoming.idle_ticks > timeout_ticks * MAX_ATTEMPTS);
        self.outgoing.retain(|to, outgoing| {
            outgoing.idle_ticks += 1;
            if outgoing.idle_ticks >= timeout_ticks * MAX_ATTEMPTS {
                outcome.failed.push(*to);
                return false;
            }
            if outgoing.idle_ticks.is_multiple_of(timeout_ticks) {
                outcome.probes.push((*to, outgoing.probe()));
            }
            true
        });
        outcome
    }

    /// Handles a received chunk. Returns the offset to acknowledge, and the snapshot once it is complete and valid.
    pub(super) fn receive_chunk(
        &mut self,
        chunk: ReceivedChunk,
        limits: SnapshotSizeLimits,
        now: Instant,
    ) -> (u64, Option<(Message, ReceivedSnapshot)>) {
        let is_known = self.incoming.as_ref().is_some_and(|incoming| incoming.includes(&chunk));
        if chunk.offset == 0 && !is_known {
            self.incoming = IncomingSnapshot::begin(&chunk, limits, now);
        }
        let Some(mut incoming) = self.incoming.take_if(|incoming| incoming.includes(&chunk)) else {
            return (0, None);
        };

        // The first chunk has been handled by `begin`. Any other that is out of order is answered with the
        // offset from which to resend.
        if chunk.offset == 0 || chunk.offset != incoming.received_bytes {
            let received_bytes = incoming.received_bytes;
            self.incoming = Some(incoming);
            return (received_bytes, None);
        }

        incoming.idle_ticks = 0;
        incoming.received_bytes += chunk.data.len() as u64;
        let received_bytes = incoming.received_bytes;
        let outcome = if received_bytes > limits.bytes {
            Err(super::codec::malformed_record())
        } else {
            incoming.decoder.add(&chunk.data)
        };
        match outcome {
            Ok(()) if !chunk.last => {
                self.incoming = Some(incoming);
                (received_bytes, None)
            }
            Ok(()) => (received_bytes, incoming.finish()),
            Err(error) => {
                tracing::warn!(from = chunk.from, %error, "received invalid snapshot chunk");
                (0, None)
            }
        }
    }
}

impl IncomingSnapshot {
    fn begin(chunk: &ReceivedChunk, limits: SnapshotSizeLimits, now: Instant) -> Option<Self> {
        let message = match Message::parse_from_bytes(&chunk.data) {
            Ok(message) => message,
            Err(error) => {
                tracing::debug!(from = chunk.from, %error, "ignoring a snapshot whose Raft message is malformed");
                return None;
            }
        };
        let decoder = SnapshotDecoder::new(limits.record, now);
        let received_bytes = chunk.data.len() as u64;
        Some(Self { from: chunk.from, id: chunk.id, message, received_bytes, idle_ticks: 0, decoder })
    }

    fn includes(&self, chunk: &ReceivedChunk) -> bool {
        self.from == chunk.from && self.id == chunk.id
    }

    fn finish(self) -> Option<(Message, ReceivedSnapshot)> {
        match self.decoder.finish() {
            Ok((applied, state)) => Some((self.message, ReceivedSnapshot { applied, state })),
            Err(error) => {
                tracing::warn!(from = self.from, %error, "received incomplete snapshot");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::MemoryEngine;

    const LIMITS: SnapshotSizeLimits = SnapshotSizeLimits { bytes: 1 << 20, record: 1 << 20 };

    fn received(frame: PeerFrame) -> Option<ReceivedChunk> {
        let PeerFrame::Chunk { transfer: id, offset, last, data } = frame else { return None };
        Some(ReceivedChunk { from: 1, id, offset, last, data })
    }

    fn state() -> MvccState {
        MvccState::load(&MemoryEngine::default(), Instant::now()).unwrap()
    }

    /// Starts a transfer and delivers its first chunk. Returns the sender, the receiver and the remaining chunks.
    fn start_transfer(state: &MvccState) -> (SnapshotTransfers, SnapshotTransfers, Vec<ReceivedChunk>) {
        let mut from = SnapshotTransfers::default();
        let mut to = SnapshotTransfers::default();
        let message = Message { to: 2, ..Message::default() };
        let frames = from.start(7, &message, state, &AppliedState::default(), 4);
        let mut chunks = Vec::from_iter(frames.into_iter().filter_map(received));
        to.receive_chunk(chunks.remove(0), LIMITS, Instant::now());
        (from, to, chunks)
    }

    /// Completes a transfer over an ordered link on which each chunk takes three timeouts. Returns the offsets of
    /// the chunks that the link delivered.
    fn transfer_slowly(lost_chunks: usize) -> Vec<u64> {
        let state = state();
        let (mut from, mut to, chunks) = start_transfer(&state);
        let mut link = VecDeque::from_iter(chunks.into_iter().skip(lost_chunks));
        let mut delivered = Vec::new();

        while delivered.len() < 1000 {
            let is_probe_next = link.front().is_some_and(|chunk| chunk.data.is_empty());
            let ticks = if is_probe_next { 0 } else { 3 };
            for _ in 0..ticks {
                let timeouts = from.tick(1);
                assert!(timeouts.failed.is_empty(), "abandoned after {delivered:?}");
                link.extend(timeouts.probes.into_iter().filter_map(|(_, frame)| received(frame)));
            }

            let chunk = link.pop_front().unwrap();
            delivered.extend((!chunk.data.is_empty()).then_some(chunk.offset));
            let id = chunk.id;
            let (offset, snapshot) = to.receive_chunk(chunk, LIMITS, Instant::now());
            match from.handle_ack(2, id, offset, &state, 4) {
                Some(frames) => link.extend(frames.into_iter().filter_map(received)),
                None => return snapshot.map(|_| delivered).unwrap(),
            }
        }
        panic!("the transfer does not end");
    }

    #[test]
    fn slow_link_carries_each_chunk_once() {
        let offsets = transfer_slowly(0);

        assert!(offsets.len() > MAX_CHUNKS_IN_FLIGHT);
        assert!(offsets.is_sorted_by(|earlier, later| earlier < later), "{offsets:?}");
    }

    #[test]
    fn lost_chunks_are_resent_after_a_probe() {
        // The acknowledgement of the first chunk is lost too, so the window is resent with it.
        assert_eq!(transfer_slowly(MAX_CHUNKS_IN_FLIGHT), [vec![0], transfer_slowly(0)].concat());
    }

    #[test]
    fn stalled_snapshot_transfer_times_out_on_both_sides() {
        let state = state();
        let (mut from, mut to, chunks) = start_transfer(&state);
        let timeout_ticks = 3;
        for chunk in chunks.into_iter().take(3) {
            // Each chunk is late, but arrives before the sender would give up.
            for _ in 0..timeout_ticks * MAX_ATTEMPTS {
                to.tick(timeout_ticks);
            }
            to.receive_chunk(chunk, LIMITS, Instant::now());
            assert!(to.incoming.is_some());
        }
        let failed = (0..timeout_ticks * MAX_ATTEMPTS).flat_map(|_| {
            to.tick(timeout_ticks);
            from.tick(timeout_ticks).failed
        });
        assert_eq!(failed.collect::<Vec<_>>(), [2], "the sender gives up");
        assert!(to.incoming.is_some(), "its last try may be under way");
        to.tick(timeout_ticks);
        assert!(to.incoming.is_none());
    }
}
