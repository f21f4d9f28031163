//! Computes the permissions that a request requires: every key that it reads or writes, in both branches of
//! every nested transaction, and the leases that it attaches keys to.

use bytes::Bytes;

use super::model::KeyAccess;
use crate::etcd::r#gen::etcdserverpb as pb;

/// The key ranges and leases for which a request must be authorized.
#[derive(Debug, Default)]
pub(in crate::etcd::server) struct RequiredAccess {
    pub(super) keys: Vec<RangeAccess>,
    /// Leases that the request attaches a key to, which requires write access to their other keys.
    pub(super) leases: Vec<i64>,
}

/// The access that a request needs to one key range, which is in etcd's notation.
#[derive(Debug)]
pub(super) struct RangeAccess {
    pub(super) access: KeyAccess,
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
}

impl RequiredAccess {
    pub(in crate::etcd::server) fn for_range(request: &pb::RangeRequest) -> Self {
        let mut required = Self::default();
        required.add_range(request);
        required
    }

    pub(in crate::etcd::server) fn for_put(request: &pb::PutRequest) -> Self {
        let mut required = Self::default();
        required.add_put(request);
        required
    }

    pub(in crate::etcd::server) fn for_delete(request: &pb::DeleteRangeRequest) -> Self {
        let mut required = Self::default();
        required.add_delete(request);
        required
    }

    pub(in crate::etcd::server) fn for_txn(request: &pb::TxnRequest) -> Self {
        let mut required = Self::default();
        required.add_txn(request);
        required
    }

    fn add_keys(&mut self, access: KeyAccess, key: &Bytes, end: &Bytes) {
        self.keys.push(RangeAccess { access, key: key.clone(), range_end: end.clone() });
    }

    fn add_range(&mut self, request: &pb::RangeRequest) {
        self.add_keys(KeyAccess::Read, &request.key, &request.range_end);
    }

    fn add_put(&mut self, request: &pb::PutRequest) {
        self.add_keys(KeyAccess::Write, &request.key, &Bytes::new());
        if request.prev_kv {
            self.add_keys(KeyAccess::Read, &request.key, &Bytes::new());
        }
        if request.lease != 0 {
            self.leases.push(request.lease);
        }
    }

    fn add_delete(&mut self, request: &pb::DeleteRangeRequest) {
        self.add_keys(KeyAccess::Write, &request.key, &request.range_end);
        if request.prev_kv {
            self.add_keys(KeyAccess::Read, &request.key, &request.range_end);
        }
    }

    fn add_txn(&mut self, request: &pb::TxnRequest) {
        use pb::request_op::Request;

        for compare in &request.compare {
            self.add_keys(KeyAccess::Read, &compare.key, &compare.range_end);
        }
        for op in request.success.iter().chain(&request.failure) {
            match &op.request {
                Some(Request::RequestRange(range)) => self.add_range(range),
                Some(Request::RequestPut(put)) => self.add_put(put),
                Some(Request::RequestDeleteRange(delete)) => self.add_delete(delete),
                Some(Request::RequestTxn(txn)) => self.add_txn(txn),
                None => {}
            }
        }
    }
}
