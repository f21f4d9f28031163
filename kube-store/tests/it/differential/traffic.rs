//! Generates random requests that are likely to interact: few keys, revisions near the current one, and
//! leases that often exist.

use bytes::Bytes;

use super::accounts::AuthOp;
use super::lock_election::{LockContentionScenario, LockOrElection};
use super::members::MembershipOp;
use kube_store::internal::wire::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::range_request::{SortOrder, SortTarget};
use pb::request_op::Request;

/// A request to one of etcd's gRPC services.
#[derive(Debug, Clone)]
pub(super) enum EtcdRequest {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    Delete(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(pb::CompactionRequest),
    Grant(pb::LeaseGrantRequest),
    Revoke(pb::LeaseRevokeRequest),
    KeepAlive(i64),
    TimeToLive(pb::LeaseTimeToLiveRequest),
    Leases,
    CreateWatch(pb::WatchCreateRequest),
    CancelWatch(i64),
    Membership(MembershipOp),
    Contention(LockContentionScenario),
    /// A health check of the named service, or of the whole server if the name is empty.
    Health(&'static str),
    Hash,
    Status,
    Alarm(pb::AlarmRequest),
    Defragment,
    Auth(AuthOp),
}

/// The kind of store behind this crate's server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BackingStoreKind {
    /// A standalone store, whose membership cannot be changed.
    Standalone,
    /// The only running member of a Raft group.
    Raft,
}

/// The server state that determines which requests are generated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AlarmAndAuthState {
    /// No alarm is active and auth is disabled.
    Unrestricted,
    /// An alarm of this type is active for this many more requests.
    Alarmed(pb::AlarmType, u32),
    /// Auth is enabled for this many more requests.
    AuthEnabled(u32),
}

/// At most twelve keys, because etcd's sort is stable only up to that length.
const KEYS: [&[u8]; 11] =
    [b"a", b"a/1", b"a/2", b"a/3", b"ab", b"b", b"b/1", b"b/2", b"z", b"\0", b"\xff\xff"];

/// A generator of random requests.
pub(super) struct TrafficGenerator {
    rng: fastrand::Rng,
    kind: BackingStoreKind,
    /// Whether etcd is version 3.4, which lacks `AuthStatus`.
    is_etcd_3_4: bool,
    /// The current revision.
    pub(super) revision: i64,
    compacted: i64,
    mode: AlarmAndAuthState,
    /// A stack of requests to send before any random ones.
    queued: Vec<EtcdRequest>,
}

fn alarm(action: pb::alarm_request::AlarmAction, kind: pb::AlarmType) -> EtcdRequest {
    EtcdRequest::Alarm(pb::AlarmRequest { action: action.into(), member_id: 0, alarm: kind.into() })
}

impl TrafficGenerator {
    pub(super) fn new(seed: u64, kind: BackingStoreKind) -> Self {
        Self {
            rng: fastrand::Rng::with_seed(seed),
            kind,
            is_etcd_3_4: super::is_etcd_3_4(),
            revision: 1,
            compacted: 0,
            mode: AlarmAndAuthState::Unrestricted,
            queued: Vec::new(),
        }
    }

    /// Updates the generator's state from a response.
    pub(super) fn observe(&mut self, call: &EtcdRequest, revision: Option<i64>, succeeded: bool) {
        self.revision = self.revision.max(revision.unwrap_or(0));
        if let (EtcdRequest::Compact(compact), true) = (call, succeeded) {
            self.compacted = compact.revision;
        }
        match call {
            EtcdRequest::Auth(AuthOp::Enable) if succeeded => {
                self.mode = AlarmAndAuthState::AuthEnabled(self.rng.u32(20..60))
            }
            EtcdRequest::Auth(AuthOp::Disable) if succeeded => self.mode = AlarmAndAuthState::Unrestricted,
            _ => {}
        }
    }

    /// Returns whether no alarm or auth restricts requests, so that the harness can inspect the servers.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.mode == AlarmAndAuthState::Unrestricted
    }

    pub(super) fn next(&mut self) -> EtcdRequest {
        if let Some(call) = self.queued.pop() {
            return call;
        }
        match self.mode {
            AlarmAndAuthState::Unrestricted => self.next_unrestricted(),
            AlarmAndAuthState::Alarmed(kind, remaining) => self.next_under_alarm(kind, remaining),
            AlarmAndAuthState::AuthEnabled(remaining) => self.next_under_auth(remaining),
        }
    }

    /// Returns a request for while a NOSPACE or CORRUPT alarm is active, and finally one that disarms it.
    fn next_under_alarm(&mut self, kind: pb::AlarmType, remaining: u32) -> EtcdRequest {
        if remaining == 0 {
            self.mode = AlarmAndAuthState::Unrestricted;
            return alarm(pb::alarm_request::AlarmAction::Deactivate, kind);
        }
        self.mode = AlarmAndAuthState::Alarmed(kind, remaining - 1);
        match self.rng.u32(0..100) {
            0..30 => EtcdRequest::Put(self.put()),
            // Read only under NOSPACE: our server rejects reads under a CORRUPT alarm, while etcd serves them.
            30..50 if kind == pb::AlarmType::Nospace => EtcdRequest::Range(self.range()),
            30..60 => EtcdRequest::Delete(self.delete()),
            60..80 if kind == pb::AlarmType::Nospace => EtcdRequest::Txn(self.txn(0)),
            60..85 => EtcdRequest::Grant(self.grant()),
            85..90 => EtcdRequest::Status,
            90..95 if kind == pb::AlarmType::Nospace => EtcdRequest::Contention(self.contention()),
            _ => alarm(pb::alarm_request::AlarmAction::Get, pb::AlarmType::None),
        }
    }

    /// Returns a request for while auth is enabled, and finally those that disable it. Uses only requests
    /// that etcd 3.4 also authorizes, and no nested transactions, which it does not check.
    fn next_under_auth(&mut self, remaining: u32) -> EtcdRequest {
        if remaining == 0 {
            let end = [AuthOp::Disable, AuthOp::log_in("root")];
            self.queued = end.map(EtcdRequest::Auth).into();
            return self.next();
        }
        self.mode = AlarmAndAuthState::AuthEnabled(remaining - 1);
        match self.rng.u32(0..100) {
            0..20 => EtcdRequest::Auth(AuthOp::random_log_in(&mut self.rng)),
            20..23 => EtcdRequest::Auth(AuthOp::LogOut),
            23..40 => EtcdRequest::Put(self.put()),
            40..60 => EtcdRequest::Range(self.range()),
            60..68 => EtcdRequest::Delete(self.delete()),
            68..80 => EtcdRequest::Txn(self.auth_txn()),
            80..83 if self.kind == BackingStoreKind::Raft => {
                EtcdRequest::Membership(MembershipOp::random_change(&mut self.rng))
            }
            80..83 if !self.is_etcd_3_4 => EtcdRequest::Auth(AuthOp::Status),
            83 => EtcdRequest::Health(""),
            _ => self.auth_op(),
        }
    }

    /// Returns a non-empty transaction, because etcd does not authenticate empty ones. Omits `prev_kv` and
    /// leases, which etcd 3.4 does not authorize inside transactions.
    fn auth_txn(&mut self) -> pb::TxnRequest {
        loop {
            let mut txn = self.txn(0);
            for op in txn.success.iter_mut().chain(&mut txn.failure) {
                if let Some(Request::RequestPut(put)) = &mut op.request {
                    put.prev_kv = false;
                    put.lease = 0;
                }
            }
            if !(txn.compare.is_empty() && txn.success.is_empty() && txn.failure.is_empty()) {
                return txn;
            }
        }
    }

    fn auth_op(&mut self) -> EtcdRequest {
        let key = self.key();
        let end = self.range_end(&key);
        EtcdRequest::Auth(AuthOp::random(&mut self.rng, (key, end)))
    }

    /// Returns a request to a less common service, or one that raises an alarm or enables auth.
    fn next_rare(&mut self) -> EtcdRequest {
        match self.rng.u32(0..100) {
            0..48 => self.auth_op(),
            48..60 => EtcdRequest::Membership(MembershipOp::random(&mut self.rng, self.kind)),
            60..68 => EtcdRequest::Contention(self.contention()),
            68..71 => EtcdRequest::Hash,
            71..73 => EtcdRequest::Health(if self.rng.bool() { "" } else { "etcdserverpb.KV" }),
            73..82 => EtcdRequest::Status,
            82..84 => EtcdRequest::Defragment,
            84..86 if !self.is_etcd_3_4 => EtcdRequest::Auth(AuthOp::Status),
            84..90 => {
                self.queued = AuthOp::enable_auth_ops().into_iter().rev().map(EtcdRequest::Auth).collect();
                self.next()
            }
            90..94 => alarm(pb::alarm_request::AlarmAction::Get, pb::AlarmType::None),
            94..96 => alarm(pb::alarm_request::AlarmAction::Deactivate, pb::AlarmType::Nospace),
            _ => {
                let kind = if self.rng.bool() { pb::AlarmType::Nospace } else { pb::AlarmType::Corrupt };
                self.mode = AlarmAndAuthState::Alarmed(kind, self.rng.u32(5..20));
                alarm(pb::alarm_request::AlarmAction::Activate, kind)
            }
        }
    }

    fn next_unrestricted(&mut self) -> EtcdRequest {
        if self.chance(10) {
            return self.next_rare();
        }
        match self.rng.u32(0..100) {
            0..30 => EtcdRequest::Put(self.put()),
            30..50 => EtcdRequest::Range(self.range()),
            50..58 => EtcdRequest::Delete(self.delete()),
            58..80 => EtcdRequest::Txn(self.txn(2)),
            80..81 => EtcdRequest::Compact(self.compact()),
            81..84 => EtcdRequest::Grant(self.grant()),
            84..86 => EtcdRequest::Revoke(pb::LeaseRevokeRequest { id: self.lease() }),
            86..88 => EtcdRequest::KeepAlive(self.lease()),
            88..90 => EtcdRequest::TimeToLive(pb::LeaseTimeToLiveRequest {
                id: self.lease(),
                keys: self.rng.bool(),
            }),
            90..91 => EtcdRequest::Leases,
            91..97 => EtcdRequest::CreateWatch(self.watch()),
            _ => EtcdRequest::CancelWatch(self.rng.i64(0..30)),
        }
    }

    fn contention(&mut self) -> LockContentionScenario {
        let kind = if self.rng.bool() { LockOrElection::Lock } else { LockOrElection::Election };
        LockContentionScenario { first: self.lease(), second: self.lease(), kind }
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.u32(0..100) < percent
    }

    fn key(&mut self) -> Bytes {
        match self.rng.usize(0..KEYS.len() * 10) {
            0 => Bytes::new(),
            n => Bytes::from_static(KEYS[n % KEYS.len()]),
        }
    }

    /// Returns a random range end for `key`: none, a prefix end, open-ended, or another key.
    fn range_end(&mut self, key: &[u8]) -> Bytes {
        let end = match self.rng.u32(0..10) {
            0..5 => Bytes::new(),
            5..7 => {
                let mut end = key.to_vec();
                if let Some(last) = end.last_mut() {
                    *last = last.saturating_add(1);
                }
                end.into()
            }
            7 => Bytes::from_static(&[0]),
            _ => self.key(),
        };
        // etcd's permission check on an empty range is unpredictable.
        let is_none = !matches!(end.as_ref(), [] | [0]) && end <= key;
        if is_none && matches!(self.mode, AlarmAndAuthState::AuthEnabled(_)) { Bytes::new() } else { end }
    }

    /// Returns 0 or a revision near the current one, usually an earlier one.
    pub(super) fn random_revision(&mut self) -> i64 {
        match self.rng.u32(0..10) {
            0..6 => 0,
            6..9 => self.rng.i64((self.compacted - 3).max(1)..=self.revision.max(2)),
            _ => self.revision + self.rng.i64(0..3),
        }
    }

    fn revision_filter(&mut self) -> i64 {
        if self.chance(80) { 0 } else { self.rng.i64(0..=self.revision + 1) }
    }

    fn value(&mut self) -> Bytes {
        Bytes::from_static([&b""[..], b"1", b"2", b"three"][self.rng.usize(0..4)])
    }

    fn lease(&mut self) -> i64 {
        self.rng.i64(1..7)
    }

    fn range(&mut self) -> pb::RangeRequest {
        let key = self.key();
        let order = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend][self.rng.usize(0..3)];
        let target =
            [SortTarget::Key, SortTarget::Version, SortTarget::Create, SortTarget::Mod, SortTarget::Value]
                [self.rng.usize(0..5)];
        // Without a sort order, etcd applies the limit before sorting.
        let unsorted = order == SortOrder::None && target != SortTarget::Key;
        pb::RangeRequest {
            range_end: self.range_end(&key),
            key,
            limit: if unsorted || self.chance(50) { 0 } else { self.rng.i64(-1..5) },
            revision: self.random_revision(),
            sort_order: order.into(),
            sort_target: target.into(),
            serializable: self.rng.bool(),
            keys_only: self.chance(20),
            count_only: self.chance(15),
            min_mod_revision: self.revision_filter(),
            max_mod_revision: self.revision_filter(),
            min_create_revision: self.revision_filter(),
            max_create_revision: self.revision_filter(),
        }
    }

    fn put(&mut self) -> pb::PutRequest {
        pb::PutRequest {
            key: self.key(),
            value: self.value(),
            lease: if self.chance(20) { self.lease() } else { 0 },
            prev_kv: self.rng.bool(),
            ignore_value: self.chance(10),
            ignore_lease: self.chance(10),
        }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let key = self.key();
        pb::DeleteRangeRequest { range_end: self.range_end(&key), key, prev_kv: self.rng.bool() }
    }

    fn txn(&mut self, depth: u32) -> pb::TxnRequest {
        let compare = (0..self.rng.usize(0..3)).map(|_| self.compare()).collect();
        let success = self.ops(depth);
        pb::TxnRequest { compare, success, failure: self.ops(depth) }
    }

    fn ops(&mut self, depth: u32) -> Vec<pb::RequestOp> {
        let many = if self.chance(1) { 129 } else { self.rng.usize(0..4) };
        // Use at most one nested transaction: etcd misses a duplicate key that is put in one and deleted in a
        // later one.
        let inner = self.rng.usize(0..4);
        (0..many).map(|n| pb::RequestOp { request: self.op(if n == inner { depth } else { 0 }) }).collect()
    }

    fn op(&mut self, depth: u32) -> Option<Request> {
        Some(match self.rng.u32(0..100) {
            0..40 => Request::RequestPut(self.put()),
            40..70 => Request::RequestRange(self.range()),
            70..80 => {
                let mut delete = self.delete();
                if delete.range_end.as_ref() == [0] {
                    // etcd misses a duplicate key that is both put and covered by an open-ended delete.
                    delete.range_end.clear();
                }
                Request::RequestDeleteRange(delete)
            }
            80 => return None,
            _ if depth > 0 => Request::RequestTxn(self.txn(depth - 1)),
            _ => Request::RequestRange(self.range()),
        })
    }

    fn compare(&mut self) -> pb::Compare {
        let key = self.key();
        let number = self.rng.i64(0..=self.revision);
        let targets = [
            (CompareTarget::Version, TargetUnion::Version(self.rng.i64(0..4))),
            (CompareTarget::Create, TargetUnion::CreateRevision(number)),
            (CompareTarget::Mod, TargetUnion::ModRevision(number)),
            (CompareTarget::Value, TargetUnion::Value(self.value())),
            (CompareTarget::Lease, TargetUnion::Lease(self.rng.i64(0..4))),
        ];
        let (target, union) = self.rng.choice(targets.clone()).unwrap();
        let other = self.rng.choice(targets).unwrap().1;
        let results =
            [CompareResult::Equal, CompareResult::Greater, CompareResult::Less, CompareResult::NotEqual];
        pb::Compare {
            result: self.rng.choice(results).unwrap().into(),
            target: target.into(),
            range_end: if self.chance(30) { self.range_end(&key) } else { Bytes::new() },
            key,
            target_union: match self.rng.u32(0..20) {
                0 => None,
                1 => Some(other),
                _ => Some(union),
            },
        }
    }

    fn compact(&mut self) -> pb::CompactionRequest {
        let revision = self.rng.i64(self.compacted.max(1)..=self.revision + 1);
        pb::CompactionRequest { revision, physical: self.chance(20) }
    }

    /// Grants only long TTLs, because the expiry order of short leases is a race.
    fn grant(&mut self) -> pb::LeaseGrantRequest {
        let ttl = [3600, 10_000, 9_000_000_000, 9_000_000_001][self.rng.usize(0..4)];
        pb::LeaseGrantRequest { ttl, id: self.lease() }
    }

    fn watch(&mut self) -> pb::WatchCreateRequest {
        let key = self.key();
        let filters = match self.rng.u32(0..10) {
            0 => vec![0],
            1 => vec![1],
            2 => vec![0, 1],
            _ => Vec::new(),
        };
        pb::WatchCreateRequest {
            range_end: self.range_end(&key),
            key,
            start_revision: self.random_revision(),
            progress_notify: self.rng.bool(),
            filters,
            prev_kv: self.rng.bool(),
            watch_id: if self.rng.bool() { 0 } else { self.rng.i64(1..30) },
            fragment: self.rng.bool(),
        }
    }
}
