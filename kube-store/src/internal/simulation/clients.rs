//! Simulated clients, the history of their operations, and its consistency checks.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;

use super::invariants::RaftInvariantChecker;
use super::linearizability::{KeyOperationOutcome, ObservedKeyValue, TimedKeyOperation, is_linearizable};
use super::rule::{Invariant, InvariantResult};
use super::{OperationMix, Settings};
use crate::raft::{CommandResult, RaftCommand};
use crate::{
    Compare, DeleteRequest, KeyValue, OpResult, PutRequest, RangeRequest, Result, Revision, TxnRequest,
    TxnResponse,
};

/// The client request timeout, in milliseconds.
pub(super) const REQUEST_TIMEOUT_MS: u64 = 1500;
/// The TTL of the leases that clients grant.
const LEASE_TTL: Duration = Duration::from_millis(700);
/// A lease ID that no client grants.
const UNKNOWN_LEASE: i64 = 0;
/// The number of revisions kept by a compaction that does not go up to the latest one.
const RETAINED_REVISIONS: i64 = 5;
/// The number of recent revisions at which a transaction reads. Some of them are usually compacted.
const OLD_READ_REVISIONS: i64 = 12;

/// Identifies a request within a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RequestId {
    pub(super) member: u64,
    /// The member's incarnation, which is needed because request numbers begin again after a restart.
    pub(super) incarnation: u64,
    pub(super) number: u64,
}

/// A client's request to a member.
#[derive(Debug, Clone)]
pub(super) enum ClientRequest {
    Read,
    Propose(RaftCommand),
}

impl ClientRequest {
    fn txn(txn: TxnRequest) -> Self {
        Self::Propose(RaftCommand::Txn(txn))
    }
}

/// A client operation on a shared key.
#[derive(Debug, Clone)]
enum ClientOp {
    Get,
    Put(Bytes),
    /// A compare-and-swap, with the expected mod revision and the new value.
    Swap(Revision, Bytes),
    Delete,
    /// An operation that does not touch a shared key, such as a lease operation or a compaction.
    Other,
}

/// A client operation that has no response.
#[derive(Debug)]
struct PendingClientOp {
    request_id: RequestId,
    key: Bytes,
    op: ClientOp,
    start: u64,
}

#[derive(Debug, Default)]
struct SimClient {
    pending: Option<PendingClientOp>,
    /// The latest mod revision that the client has seen for each key.
    seen: BTreeMap<Bytes, Revision>,
    /// The latest store revision that the client has seen in a transaction response.
    newest: Revision,
    /// The ID of the last lease that the client asked for.
    lease: Option<i64>,
}

/// The revision of a response, with the start and end time of its operation.
#[derive(Debug)]
struct TimedResponseRevision {
    start: u64,
    end: u64,
    revision: Revision,
    wrote: bool,
}

/// The result of a read, and the revision at which it was served.
#[derive(Debug)]
struct RecordedRead {
    key: Bytes,
    revision: Revision,
    value: ObservedKeyValue,
}

/// All simulated clients and their recorded history.
#[derive(Debug)]
pub(super) struct SimClients {
    all: Vec<SimClient>,
    keys: Vec<Bytes>,
    /// The history of each key, for the linearizability check.
    calls: BTreeMap<Bytes, Vec<TimedKeyOperation>>,
    /// The operations that were abandoned or failed, and may or may not have taken effect.
    unanswered: Vec<PendingClientOp>,
    responses: Vec<TimedResponseRevision>,
    reads: Vec<RecordedRead>,
    /// A counter that gives each write a unique value.
    last_value: u64,
    variety: OperationMix,
    pub(super) operations: usize,
    pub(super) answered: usize,
}

impl SimClients {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            all: Vec::from_fn(settings.clients, |_| SimClient::default()),
            keys: Vec::from_fn(settings.keys, |n| Bytes::from(format!("key-{n}"))),
            variety: settings.variety,
            calls: BTreeMap::new(),
            unanswered: Vec::new(),
            responses: Vec::new(),
            reads: Vec::new(),
            last_value: 0,
            operations: 0,
            answered: 0,
        }
    }

    /// Returns whether the client is still waiting for a response. Abandons its request after the timeout.
    pub(super) fn is_waiting(&mut self, client: usize, now: u64) -> bool {
        let Some(client) = self.all.get_mut(client) else { return true };
        if let Some(timed_out) = client.pending.take_if(|pending| pending.start + REQUEST_TIMEOUT_MS <= now) {
            self.unanswered.push(timed_out);
        }
        client.pending.is_some()
    }

    /// Picks a client's next operation, records it as pending under `request_id`, and returns the request.
    pub(super) fn next_request(
        &mut self,
        index: usize,
        request_id: RequestId,
        now: u64,
        rng: &mut Rng,
    ) -> Option<ClientRequest> {
        let key = self.keys.get(rng.usize(..self.keys.len())).cloned()?;
        self.last_value += 1;
        let value = Bytes::from(self.last_value.to_string());

        let client = self.all.get_mut(index)?;
        let (op, request) = client.random_operation(index, &key, value, self.variety, rng);
        client.pending = Some(PendingClientOp { request_id, key, op, start: now });
        self.operations += 1;
        Some(request)
    }

    /// Marks the requests pending at a stopped member as unanswered.
    pub(super) fn abandon_requests_to(&mut self, member: u64) {
        for client in &mut self.all {
            if let Some(pending) = client.pending.take_if(|pending| pending.request_id.member == member) {
                self.unanswered.push(pending);
            }
        }
    }

    /// Takes a pending operation, with the index of its client. Returns `None` if it was abandoned.
    fn take_pending(&mut self, request_id: RequestId) -> Option<(usize, PendingClientOp)> {
        for (index, client) in self.all.iter_mut().enumerate() {
            if let Some(pending) = client.pending.take_if(|pending| pending.request_id == request_id) {
                return Some((index, pending));
            }
        }
        None
    }

    /// Returns the key of a pending request, so that its read can be served.
    pub(super) fn key_of(&self, request_id: RequestId) -> Option<Bytes> {
        self.all
            .iter()
            .filter_map(|client| client.pending.as_ref())
            .find(|pending| pending.request_id == request_id)
            .map(|pending| pending.key.clone())
    }

    /// Records the result of a read that was served at `revision`.
    pub(super) fn record_read(
        &mut self,
        request_id: RequestId,
        revision: Revision,
        kv: Option<KeyValue>,
        now: u64,
    ) {
        let Some((client, pending)) = self.take_pending(request_id) else { return };
        self.record_seen(client, &pending.key, kv.as_ref().map_or(0, |kv| kv.mod_revision));
        self.responses.push(TimedResponseRevision { start: pending.start, end: now, revision, wrote: false });

        let value = kv.map(|kv| (kv.mod_revision, kv.value));
        self.reads.push(RecordedRead { key: pending.key.clone(), revision, value: value.clone() });
        self.record_operation(pending, now, KeyOperationOutcome::Read(value));
    }

    /// Records the result of a proposal.
    pub(super) fn record_response(&mut self, request_id: RequestId, answer: Result<CommandResult>, now: u64) {
        let Some((client, pending)) = self.take_pending(request_id) else { return };
        match answer {
            Ok(CommandResult::Txn(response)) => self.record_txn(client, pending, &response, now),
            // A write that returned an error may still have reached the leader, so its outcome is unknown.
            Err(_) => self.unanswered.push(pending),
            Ok(_) => self.answered += 1,
        }
    }

    fn record_txn(&mut self, client: usize, pending: PendingClientOp, response: &TxnResponse, now: u64) {
        let revision = response.revision;
        if let Some(client) = self.all.get_mut(client) {
            client.newest = client.newest.max(revision);
        }

        let effect = match (&pending.op, response.results.first()) {
            (ClientOp::Put(value), _) => {
                self.record_seen(client, &pending.key, revision);
                KeyOperationOutcome::Wrote(revision, value.clone())
            }
            (ClientOp::Swap(old, value), _) if response.succeeded => {
                self.record_seen(client, &pending.key, revision);
                KeyOperationOutcome::Swapped(*old, revision, value.clone())
            }
            // The failure branch reads the key, which gives the client a revision for its next attempt.
            (ClientOp::Swap(old, _), Some(OpResult::Range(range))) => {
                self.record_seen(client, &pending.key, range.kvs.first().map_or(0, |kv| kv.mod_revision));
                KeyOperationOutcome::SwapFailed(*old)
            }
            (ClientOp::Delete, Some(OpResult::Delete(delete))) if delete.deleted > 0 => {
                KeyOperationOutcome::Deleted(revision)
            }
            (ClientOp::Delete, _) => KeyOperationOutcome::Absent,
            _ => {
                self.answered += 1;
                return;
            }
        };

        let wrote = effect.is_write();
        self.responses.push(TimedResponseRevision { start: pending.start, end: now, revision, wrote });
        self.record_operation(pending, now, effect);
    }

    /// Records the mod revision that a client has seen for a key, which is 0 for a missing key.
    fn record_seen(&mut self, client: usize, key: &Bytes, mod_revision: Revision) {
        if let Some(client) = self.all.get_mut(client) {
            client.seen.insert(key.clone(), mod_revision);
        }
    }

    fn record_operation(&mut self, pending: PendingClientOp, end: u64, effect: KeyOperationOutcome) {
        self.answered += 1;
        let call = TimedKeyOperation { start: pending.start, end, effect };
        self.calls.entry(pending.key).or_default().push(call);
    }

    /// Checks the client history: revision order, read results and linearizability.
    pub(super) fn check(&mut self, history: &RaftInvariantChecker) -> InvariantResult {
        self.check_revision_order()?;
        self.check_unique_write_revisions()?;

        for RecordedRead { key, revision, value } in &self.reads {
            if history.value_at(key, *revision) != *value {
                let key = key.escape_ascii();
                return Invariant::Reads.broken(format!("a read of {key} at {revision} gave {value:?}"));
            }
        }

        self.add_unanswered(history);
        for (key, calls) in &self.calls {
            if !is_linearizable(calls) {
                return Invariant::Linearizable.broken(format!("{}: {calls:?}", key.escape_ascii()));
            }
        }
        Ok(())
    }

    /// Checks that no operation sees an older revision than a response that preceded it.
    fn check_revision_order(&mut self) -> InvariantResult {
        let mut by_end: Vec<(u64, Revision)> =
            self.responses.iter().map(|response| (response.end, response.revision)).collect();
        by_end.sort_unstable();
        let mut by_end = by_end.into_iter().peekable();
        self.responses.sort_by_key(|response| response.start);

        // With both lists sorted, one pass finds the newest revision that was returned before each start.
        let mut newest = 0;
        for response in &self.responses {
            while let Some((_, revision)) = by_end.next_if(|(end, _)| *end < response.start) {
                newest = newest.max(revision);
            }
            let lowest_allowed = if response.wrote { newest + 1 } else { newest };
            if response.revision < lowest_allowed {
                let message = format!("{response:?} began after an answer at revision {newest}");
                return Invariant::Revisions.broken(message);
            }
        }
        Ok(())
    }

    fn check_unique_write_revisions(&self) -> InvariantResult {
        let writes = self.responses.iter().filter(|response| response.wrote);
        let mut revisions: Vec<Revision> = writes.map(|response| response.revision).collect();
        revisions.sort_unstable();

        if let Some(pair) = revisions.array_windows::<2>().find(|[first, second]| first == second) {
            return Invariant::Revisions
                .broken(format!("two writes were answered with one revision {pair:?}"));
        }
        Ok(())
    }

    /// Adds the unanswered writes that took effect to the history.
    fn add_unanswered(&mut self, history: &RaftInvariantChecker) {
        self.unanswered.extend(self.all.iter_mut().filter_map(|client| client.pending.take()));

        // The unique value of a put identifies its revision.
        let mut first_delete_starts: BTreeMap<Bytes, u64> = BTreeMap::new();
        for PendingClientOp { key, op, start, .. } in self.unanswered.drain(..) {
            let effect = match op {
                ClientOp::Put(value) => {
                    let Some(revision) = history.revision_of_write(&key, &value) else { continue };
                    KeyOperationOutcome::Wrote(revision, value)
                }
                ClientOp::Swap(old, value) => {
                    let Some(revision) = history.revision_of_write(&key, &value) else { continue };
                    KeyOperationOutcome::Swapped(old, revision, value)
                }
                ClientOp::Delete => {
                    let first = first_delete_starts.entry(key).or_insert(start);
                    *first = start.min(*first);
                    continue;
                }
                ClientOp::Get | ClientOp::Other => continue,
            };
            self.calls.entry(key).or_default().push(TimedKeyOperation::unanswered(start, effect));
        }

        // A delete that no response reported must be one of the unanswered deletes, so it started no earlier
        // than the first of them.
        for (key, start) in first_delete_starts {
            let calls = self.calls.entry(key.clone()).or_default();
            for revision in history.delete_revisions(&key) {
                let effect = KeyOperationOutcome::Deleted(revision);
                if calls.iter().all(|call| call.effect != effect) {
                    calls.push(TimedKeyOperation::unanswered(start, effect));
                }
            }
        }
    }
}

impl SimClient {
    /// Picks an operation, and returns it with the request that carries it out.
    fn random_operation(
        &mut self,
        index: usize,
        key: &Bytes,
        value: Bytes,
        variety: OperationMix,
        rng: &mut Rng,
    ) -> (ClientOp, ClientRequest) {
        let is_wide = variety == OperationMix::Wide;
        match rng.u8(..20) {
            0..7 => (ClientOp::Get, ClientRequest::Read),
            // Send a transaction with a put and a read at an old revision. If that revision is compacted, no
            // member may apply the put.
            7..9 if is_wide => {
                let old = (self.newest - rng.i64(0..OLD_READ_REVISIONS)).max(1);
                let put = PutRequest::new(key.clone(), value.clone());
                let read = RangeRequest::key(key.clone()).at_revision(old);
                (ClientOp::Put(value), ClientRequest::txn(TxnRequest::of([put.into(), read.into()])))
            }
            7..12 => {
                let put = PutRequest::new(key.clone(), value.clone());
                (ClientOp::Put(value), ClientRequest::txn(TxnRequest::of([put.into()])))
            }
            12..15 => {
                let expected = self.seen.get(key).copied().unwrap_or(0);
                let swap = TxnRequest::default()
                    .when(Compare::mod_revision_eq(key.clone(), expected))
                    .and_then(PutRequest::new(key.clone(), value.clone()))
                    .or_else(RangeRequest::key(key.clone()));
                (ClientOp::Swap(expected, value), ClientRequest::txn(swap))
            }
            15..17 => {
                let delete = DeleteRequest::key(key.clone());
                (ClientOp::Delete, ClientRequest::txn(TxnRequest::of([delete.into()])))
            }
            17 => {
                let lease = rng.i64(1..i64::MAX);
                self.lease = Some(lease);
                (ClientOp::Other, ClientRequest::Propose(RaftCommand::Grant(lease, LEASE_TTL)))
            }
            18 if is_wide && rng.bool() => {
                let lease = self.lease.unwrap_or(UNKNOWN_LEASE);
                (ClientOp::Other, ClientRequest::Propose(RaftCommand::KeepAlive(lease)))
            }
            18 => (ClientOp::Other, self.lease_request(index, value)),
            _ => {
                let revision = self.compaction_revision(variety, rng);
                (ClientOp::Other, ClientRequest::Propose(RaftCommand::Compact(revision)))
            }
        }
    }

    /// Returns a put with the client's lease. A client that has none renews a lease that does not exist.
    fn lease_request(&self, index: usize, value: Bytes) -> ClientRequest {
        let Some(lease) = self.lease else {
            return ClientRequest::Propose(RaftCommand::KeepAlive(UNKNOWN_LEASE));
        };
        let put = PutRequest::new(format!("leased-{index}"), value).with_lease(lease);
        ClientRequest::txn(TxnRequest::of([put.into()]))
    }

    fn compaction_revision(&self, variety: OperationMix, rng: &mut Rng) -> Revision {
        // Compact at the latest revision, to cover the case where that revision is a delete, which compaction
        // removes entirely.
        if variety == OperationMix::Wide && rng.bool() {
            return self.newest.max(1);
        }
        let newest_seen = self.seen.values().max().copied().unwrap_or(0);
        (newest_seen - RETAINED_REVISIONS).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Op;

    /// Returns the commands that a client at revision 100 proposes.
    fn proposals() -> Vec<RaftCommand> {
        let mut client = SimClient { newest: 100, ..SimClient::default() };
        let mut rng = Rng::with_seed(1);
        let key = Bytes::from("key");

        let mut commands = Vec::new();
        for _ in 0..5000 {
            let (_, request) = client.random_operation(0, &key, Bytes::new(), OperationMix::Wide, &mut rng);
            if let ClientRequest::Propose(command) = request {
                commands.push(command);
            }
        }
        commands
    }

    #[test]
    fn simulated_client_reads_recent_revisions() {
        let mut revisions = Vec::new();
        for command in proposals() {
            if let RaftCommand::Txn(txn) = command
                && let Some(Op::Range(read)) = txn.success.last()
            {
                revisions.push(read.revision.unwrap());
            }
        }

        revisions.sort_unstable();
        revisions.dedup();
        assert_eq!(revisions, Vec::from_iter(89..=100_i64));
    }

    #[test]
    fn simulated_client_renews_its_lease() {
        let mut granted = None;
        let mut renewals = 0;
        for command in proposals() {
            match command {
                RaftCommand::Grant(lease, _) => granted = Some(lease),
                RaftCommand::KeepAlive(lease) if granted == Some(lease) => renewals += 1,
                _ => {}
            }
        }
        assert!(renewals > 0);
    }
}
