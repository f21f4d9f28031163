//! Tracks linearizable reads with Raft's ReadIndex protocol. The leader confirms its leadership and returns
//! its commit index at the time of the request, and a member that has applied that index may serve the read
//! locally. A leader with a read lease skips the confirmation.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::codec::{RecordReader, RecordWriter};
use super::command::RequestId;

/// A member's pending linearizable reads, identified by token.
#[derive(Debug, Default)]
pub(super) struct PendingReads {
    next: u64,
    waiting: Vec<u64>,
    in_flight: BTreeMap<u64, InFlightReadIndexRound>,
    /// Reads with a known read index, keyed by the index that must be applied first.
    by_read_index: BTreeMap<u64, Vec<u64>>,
}

#[derive(Debug)]
struct InFlightReadIndexRound {
    tokens: Vec<u64>,
    since: Instant,
    ticks: usize,
}

/// A ReadIndex round that the leader has confirmed.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConfirmedReadIndexRound {
    pub(super) number: u64,
    pub(super) since: Instant,
}

impl PendingReads {
    pub(super) fn add(&mut self, token: u64) {
        self.waiting.push(token);
    }

    /// Starts one ReadIndex round for all waiting reads and returns its request context. The context includes
    /// `nonce`, so that a late response from before a restart cannot match a new round with the same number.
    pub(super) fn start_round(&mut self, member: u64, nonce: u64, now: Instant) -> Vec<u8> {
        self.next += 1;
        let tokens = std::mem::take(&mut self.waiting);
        self.in_flight.insert(self.next, InFlightReadIndexRound { tokens, since: now, ticks: 0 });
        let mut w = RecordWriter::default();
        super::command::put_request(&mut w, RequestId { member, nonce, number: self.next });
        w.finish().to_vec()
    }

    /// Returns whether any read is waiting for a ReadIndex round to start.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns whether a ReadIndex round is in flight.
    pub(super) fn has_round_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns the number of the latest ReadIndex round.
    pub(super) fn last_round(&self) -> u64 {
        self.next
    }

    /// Handles the leader's ReadIndex response.
    pub(super) fn complete_round(
        &mut self,
        context: &[u8],
        index: u64,
        member: u64,
        nonce: u64,
    ) -> Option<ConfirmedReadIndexRound> {
        let mut r = RecordReader::new(bytes::Bytes::copy_from_slice(context));
        let request = super::command::take_request(&mut r).ok()?;
        if request.member != member || request.nonce != nonce {
            return None;
        }
        let InFlightReadIndexRound { tokens, since, .. } = self.in_flight.remove(&request.number)?;
        self.by_read_index.entry(index).or_default().extend(tokens);
        Some(ConfirmedReadIndexRound { number: request.number, since })
    }

    /// Assigns the read index `index` to all waiting reads.
    pub(super) fn grant(&mut self, index: u64) {
        if !self.waiting.is_empty() {
            self.by_read_index.entry(index).or_default().append(&mut self.waiting);
        }
    }

    /// Removes and returns the reads whose read index is at most `applied`.
    pub(super) fn release(&mut self, applied: u64) -> Vec<u64> {
        let later = self.by_read_index.split_off(&(applied + 1));
        std::mem::replace(&mut self.by_read_index, later).into_values().flatten().collect()
    }

    /// Requeues reads whose round got no response within `timeout_ticks`, because the leader changed or had
    /// not yet committed an entry in its term.
    pub(super) fn tick(&mut self, timeout_ticks: usize) {
        self.in_flight.retain(|_, round| {
            round.ticks += 1;
            let timed_out = round.ticks >= timeout_ticks;
            if timed_out {
                self.waiting.append(&mut round.tokens);
            }
            !timed_out
        });
    }
}
