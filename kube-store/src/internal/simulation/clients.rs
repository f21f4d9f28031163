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

/// A client's request to a member.
#[derive(Debug, Clone)]
pub(super) enum ClientRequest {
    Read,
    Propose(RaftCommand),
}

/// A client operation on a shared key.
#[derive(Debug, Clone)]
enum ClientOp {
    Get,
    Put(Bytes),
    Swap(Revision, Bytes),
    Delete,
    /// An operation that does not touch a shared key, such as a lease operation or a compaction.
    Other,
}

/// A client operation that is awaiting its response.
#[derive(Debug)]
struct PendingClientOp {
    /// The member ID, the member's incarnation and the request number.
    request_id: (u64, u64, u64),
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
    lease: i64,
}

/// The revision of a response, with the start and end time of its operation.
#[derive(Debug)]
struct TimedResponseRevision {
    start: u64,
    end: u64,
    revision: Revision,
    wrote: bool,
}

/// All simulated clients and their recorded history.
#[derive(Debug)]
pub(super) struct SimClients {
    all: Vec<SimClient>,
    keys: Vec<Bytes>,
    calls: BTreeMap<Bytes, Vec<TimedKeyOperation>>,
    unanswered: Vec<(Bytes, ClientOp, u64)>,
    stamps: Vec<TimedResponseRevision>,
    reads: Vec<(Bytes, Revision, ObservedKeyValue)>,
    values: u64,
    variety: OperationMix,
    pub(super) operations: usize,
    pub(super) answered: usize,
}

impl SimClients {
    pub(super) fn new(settings: &Settings) -> Self {
        Self {
            all: (0..settings.clients).map(|_| SimClient::default()).collect(),
            keys: (0..settings.keys).map(|n| Bytes::from(format!("key-{n}"))).collect(),
            variety: settings.variety,
            calls: BTreeMap::new(),
            unanswered: Vec::new(),
            stamps: Vec::new(),
            reads: Vec::new(),
            values: 0,
            operations: 0,
            answered: 0,
        }
    }

    /// Returns whether the client is still waiting for a response. Abandons its request after the timeout.
    pub(super) fn is_waiting(&mut self, client: usize, now: u64) -> bool {
        let Some(sim_client) = self.all.get_mut(client) else { return true };
        let Some(pending) = sim_client.pending.take_if(|pending| pending.start + REQUEST_TIMEOUT_MS <= now)
        else {
            return sim_client.pending.is_some();
        };
        self.unanswered.push((pending.key, pending.op, pending.start));
        false
    }

    /// Picks a client's next operation, records it as pending under `request_id`, and returns the request.
    pub(super) fn next_request(
        &mut self,
        client: usize,
        request_id: (u64, u64, u64),
        now: u64,
        rng: &mut Rng,
    ) -> Option<ClientRequest> {
        let key = self.keys.get(rng.usize(..self.keys.len())).cloned()?;
        self.values += 1;
        let value = Bytes::from(self.values.to_string());
        let sim_client = self.all.get_mut(client)?;
        let txn = |txn: TxnRequest| ClientRequest::Propose(RaftCommand::Txn(txn));
        let is_wide = self.variety == OperationMix::Wide;
        let newest = sim_client.newest;
        let (op, request) = match rng.u8(..20) {
            // Send a transaction with a put and a read at an old revision. If that revision is compacted, no
            // member may apply the put.
            7..9 if is_wide => {
                let old = (newest - rng.i64(..12)).max(1);
                let put = PutRequest::new(key.clone(), value.clone());
                let read = RangeRequest::key(key.clone()).at_revision(old);
                (ClientOp::Put(value), txn(TxnRequest::of([put.into(), read.into()])))
            }
            0..7 => (ClientOp::Get, ClientRequest::Read),
            7..12 => {
                let put = PutRequest::new(key.clone(), value.clone());
                (ClientOp::Put(value), txn(TxnRequest::of([put.into()])))
            }
            12..15 => {
                let expected = sim_client.seen.get(&key).copied().unwrap_or(0);
                let swap = TxnRequest::default()
                    .when(Compare::mod_revision_eq(key.clone(), expected))
                    .and_then(PutRequest::new(key.clone(), value.clone()))
                    .or_else(RangeRequest::key(key.clone()));
                (ClientOp::Swap(expected, value), txn(swap))
            }
            15..17 => (ClientOp::Delete, txn(TxnRequest::of([DeleteRequest::key(key.clone()).into()]))),
            17 => {
                sim_client.lease = rng.i64(1..i64::MAX);
                (ClientOp::Other, ClientRequest::Propose(RaftCommand::Grant(sim_client.lease, LEASE_TTL)))
            }
            18 if sim_client.lease != 0 => {
                let put = PutRequest::new(format!("leased-{client}"), value).with_lease(sim_client.lease);
                (ClientOp::Other, txn(TxnRequest::of([put.into()])))
            }
            18 => (ClientOp::Other, ClientRequest::Propose(RaftCommand::KeepAlive(sim_client.lease))),
            // Compact at the latest revision, to cover the case where that revision is a delete, which
            // compaction removes entirely.
            _ if is_wide && rng.bool() => {
                (ClientOp::Other, ClientRequest::Propose(RaftCommand::Compact(newest.max(1))))
            }
            _ => {
                let newest = sim_client.seen.values().max().copied().unwrap_or(0);
                (ClientOp::Other, ClientRequest::Propose(RaftCommand::Compact((newest - 5).max(1))))
            }
        };
        sim_client.pending = Some(PendingClientOp { request_id, key, op, start: now });
        self.operations += 1;
        Some(request)
    }

    /// Marks the requests pending at a stopped member as unanswered.
    pub(super) fn abandon_requests_to(&mut self, member: u64) {
        for client in &mut self.all {
            if let Some(pending) = client.pending.take_if(|pending| pending.request_id.0 == member) {
                self.unanswered.push((pending.key, pending.op, pending.start));
            }
        }
    }

    fn finish(&mut self, request_id: (u64, u64, u64)) -> Option<(usize, PendingClientOp)> {
        let is = |client: &SimClient| {
            client.pending.as_ref().is_some_and(|pending| pending.request_id == request_id)
        };
        let client = self.all.iter().position(is)?;
        let pending = self.all.get_mut(client)?.pending.take()?;
        Some((client, pending))
    }

    /// Returns the key of a pending request, so that its read can be served.
    pub(super) fn key_of(&self, request_id: (u64, u64, u64)) -> Option<Bytes> {
        let pending = self
            .all
            .iter()
            .filter_map(|client| client.pending.as_ref())
            .find(|p| p.request_id == request_id)?;
        Some(pending.key.clone())
    }

    pub(super) fn record_read(
        &mut self,
        request_id: (u64, u64, u64),
        revision: Revision,
        kv: Option<KeyValue>,
        now: u64,
    ) {
        let Some((client, pending)) = self.finish(request_id) else { return };
        let value = kv.map(|kv| (kv.mod_revision, kv.value));
        self.record_seen(client, &pending.key, &value);
        self.stamps.push(TimedResponseRevision { start: pending.start, end: now, revision, wrote: false });
        self.reads.push((pending.key.clone(), revision, value.clone()));
        self.record_operation(pending, now, KeyOperationOutcome::Read(value));
    }

    pub(super) fn record_response(
        &mut self,
        request_id: (u64, u64, u64),
        answer: Result<CommandResult>,
        now: u64,
    ) {
        let Some((client, pending)) = self.finish(request_id) else { return };
        match answer {
            Ok(CommandResult::Txn(response)) => self.record_txn(client, pending, &response, now),
            // A write that returned an error may still have reached the leader, so its outcome is unknown.
            Err(_) => self.unanswered.push((pending.key, pending.op, pending.start)),
            Ok(_) => self.answered += 1,
        }
    }

    fn record_txn(&mut self, client: usize, pending: PendingClientOp, response: &TxnResponse, now: u64) {
        let revision = response.revision;
        if let Some(client) = self.all.get_mut(client) {
            client.newest = client.newest.max(revision);
        }
        let (effect, wrote) = match (&pending.op, response.results.first()) {
            (ClientOp::Put(value), _) => (KeyOperationOutcome::Wrote(revision, value.clone()), true),
            (ClientOp::Swap(old, value), _) if response.succeeded => {
                (KeyOperationOutcome::Swapped(*old, revision, value.clone()), true)
            }
            (ClientOp::Swap(old, _), Some(OpResult::Range(range))) => {
                let value = range.kvs.first().map(|kv| (kv.mod_revision, kv.value.clone()));
                self.record_seen(client, &pending.key, &value);
                (KeyOperationOutcome::SwapFailed(*old), false)
            }
            (ClientOp::Delete, Some(OpResult::Delete(delete))) if delete.deleted > 0 => {
                (KeyOperationOutcome::Deleted(revision), true)
            }
            (ClientOp::Delete, _) => (KeyOperationOutcome::Absent, false),
            _ => {
                self.answered += 1;
                return;
            }
        };
        if wrote && !matches!(effect, KeyOperationOutcome::Deleted(_)) {
            self.record_seen(client, &pending.key, &Some((revision, Bytes::new())));
        }
        self.stamps.push(TimedResponseRevision { start: pending.start, end: now, revision, wrote });
        self.record_operation(pending, now, effect);
    }

    fn record_seen(&mut self, client: usize, key: &Bytes, value: &ObservedKeyValue) {
        if let Some(client) = self.all.get_mut(client) {
            client.seen.insert(key.clone(), value.as_ref().map_or(0, |(revision, _)| *revision));
        }
    }

    fn record_operation(&mut self, pending: PendingClientOp, end: u64, effect: KeyOperationOutcome) {
        self.answered += 1;
        let call = TimedKeyOperation { start: pending.start, end, effect };
        self.calls.entry(pending.key).or_default().push(call);
    }

    /// Checks the client history: revision order, read results and linearizability.
    pub(super) fn check(&mut self, history: &RaftInvariantChecker) -> InvariantResult {
        self.check_order()?;
        for (key, revision, value) in &self.reads {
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

    /// Checks that no operation sees an older revision than a response that preceded it, and that each write
    /// gets a unique revision.
    fn check_order(&mut self) -> InvariantResult {
        let mut ended: Vec<(u64, Revision)> = self.stamps.iter().map(|s| (s.end, s.revision)).collect();
        ended.sort_unstable();
        self.stamps.sort_by_key(|stamp| stamp.start);
        let mut ended = ended.into_iter().peekable();
        let mut newest = 0;
        for stamp in &self.stamps {
            while let Some((_, revision)) = ended.next_if(|(end, _)| *end < stamp.start) {
                newest = newest.max(revision);
            }
            if stamp.revision < newest + i64::from(stamp.wrote) {
                return Invariant::Revisions
                    .broken(format!("{stamp:?} began after an answer at revision {newest}"));
            }
        }
        let mut writes: Vec<Revision> = self.stamps.iter().filter(|s| s.wrote).map(|s| s.revision).collect();
        writes.sort_unstable();
        match writes.windows(2).find(|pair| matches!(pair, [a, b] if a == b)) {
            Some(pair) => {
                Invariant::Revisions.broken(format!("two writes were answered with one revision {pair:?}"))
            }
            None => Ok(()),
        }
    }

    /// Adds unanswered writes that took effect to the history; their unique values identify the revision. A
    /// delete that no response reported must be one of the unanswered deletes, so it started no earlier than
    /// the first of them.
    fn add_unanswered(&mut self, history: &RaftInvariantChecker) {
        let pending = self.all.iter_mut().filter_map(|client| client.pending.take());
        self.unanswered.extend(pending.map(|pending| (pending.key, pending.op, pending.start)));
        let mut deletes: BTreeMap<Bytes, u64> = BTreeMap::new();
        for (key, op, start) in self.unanswered.drain(..) {
            let effect = match op {
                ClientOp::Put(value) => history
                    .revision_of_write(&key, &value)
                    .map(|revision| KeyOperationOutcome::Wrote(revision, value)),
                ClientOp::Swap(old, value) => history
                    .revision_of_write(&key, &value)
                    .map(|revision| KeyOperationOutcome::Swapped(old, revision, value)),
                ClientOp::Delete => {
                    let first = deletes.entry(key.clone()).or_insert(start);
                    *first = start.min(*first);
                    None
                }
                ClientOp::Get | ClientOp::Other => None,
            };
            if let Some(effect) = effect {
                self.calls.entry(key).or_default().push(TimedKeyOperation { start, end: u64::MAX, effect });
            }
        }
        for (key, start) in deletes {
            let calls = self.calls.entry(key.clone()).or_default();
            for revision in history.delete_revisions(&key) {
                let effect = KeyOperationOutcome::Deleted(revision);
                if calls.iter().all(|call| call.effect != effect) {
                    calls.push(TimedKeyOperation { start, end: u64::MAX, effect });
                }
            }
        }
    }
}
