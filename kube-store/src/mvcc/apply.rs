//! Executes transactions on the MVCC state.

use bytes::Bytes;

use super::MvccState;
use super::history::KeyHistory;
use super::scan::RangeScan;
use super::version::StoredKeyVersion;
use crate::{
    Compare, DeleteRequest, DeleteResponse, Event, EventKind, KeyRange, KeyValue, Op, OpResult, Precondition,
    PutRequest, PutResponse, RangeRequest, Result, Revision, TxnRequest, TxnResponse,
};

/// The branches that a transaction and its nested transactions take, decided before any write.
struct TxnBranchChoices {
    succeeded: bool,
    /// The branch choices of each nested transaction in the chosen branch, in order.
    inner: Vec<TxnBranchChoices>,
}

impl MvccState {
    /// Executes a read-write transaction at the head revision. On error, nothing is changed.
    pub(crate) fn apply(&mut self, request: TxnRequest) -> Result<TxnResponse> {
        let path = self.evaluate_compares(&request, self.head);
        self.check_path(&request, &path, self.head)?;
        // Reserve room for only one event: most transactions write one key, and the allocation lives as long
        // as the event.
        let mut run = WriteTxn { revision: self.head + 1, state: self, events: Vec::with_capacity(1) };
        let response = run.txn(request, path)?;
        run.finish();
        Ok(response)
    }

    /// Executes a read-only transaction at the visible revision.
    pub(crate) fn read(&self, request: TxnRequest) -> Result<TxnResponse> {
        let path = self.evaluate_compares(&request, self.visible);
        self.check_path(&request, &path, self.visible)?;
        self.read_path(request, path)
    }

    fn read_path(&self, request: TxnRequest, path: TxnBranchChoices) -> Result<TxnResponse> {
        let TxnBranchChoices { succeeded, inner } = path;
        let mut inner = inner.into_iter();
        let mut response = TxnResponse { revision: self.visible, succeeded, results: Vec::new() };
        for op in if succeeded { request.success } else { request.failure } {
            response.results.push(match op {
                Op::Range(range) => OpResult::Range(RangeScan::all(self, range, self.visible)?),
                Op::Txn(txn) => match inner.next() {
                    Some(path) => OpResult::Txn(self.read_path(*txn, path)?),
                    None => continue,
                },
                // Unreachable: the caller has checked that the transaction is read-only.
                Op::Put(_) | Op::Delete(_) => continue,
            });
        }
        Ok(response)
    }

    fn evaluate_compares(&self, request: &TxnRequest, at: Revision) -> TxnBranchChoices {
        let succeeded = request.compares.iter().all(|compare| self.compare(compare, at));
        let branch = if succeeded { &request.success } else { &request.failure };
        let inner = branch.iter().filter_map(|op| match op {
            Op::Txn(txn) => Some(self.evaluate_compares(txn, at)),
            _ => None,
        });
        TxnBranchChoices { succeeded, inner: inner.collect() }
    }

    fn compare(&self, compare: &Compare, at: Revision) -> bool {
        if let KeyRange::Key(key) = &compare.range {
            return self
                .at(key, at)
                .map_or_else(|| compare.holds(None), |version| version.satisfies(compare));
        }
        let mut kvs = self.histories(&compare.range).filter_map(|(_, h)| h.at(at)).peekable();
        if kvs.peek().is_none() {
            return compare.holds(None);
        }
        kvs.all(|version| version.satisfies(compare))
    }

    /// Rejects a transaction that would fail partway. Checks puts before ranges, so that the error matches etcd's.
    fn check_path(&self, request: &TxnRequest, path: &TxnBranchChoices, at: Revision) -> Result<()> {
        check_chosen_ops(request, path, &|op| match op {
            Op::Put(put) => self.check_put(put),
            _ => Ok(()),
        })?;
        check_chosen_ops(request, path, &|op| match op {
            Op::Range(range) => self.check_revision(range.revision().unwrap_or(at), at),
            _ => Ok(()),
        })
    }

    fn check_put(&self, put: &PutRequest) -> Result<()> {
        if (put.ignore_value || put.ignore_lease) && self.at(&put.key, self.head).is_none() {
            return Err(Precondition::KeyNotFound.into());
        }
        if put.lease != 0 && !self.leases.exists(put.lease) {
            return Err(Precondition::LeaseNotFound(put.lease).into());
        }
        Ok(())
    }
}

/// Calls `check` on every operation in the chosen branches.
fn check_chosen_ops(
    request: &TxnRequest,
    path: &TxnBranchChoices,
    check: &dyn Fn(&Op) -> Result<()>,
) -> Result<()> {
    let mut inner = path.inner.iter();
    for op in if path.succeeded { &request.success } else { &request.failure } {
        check(op)?;
        if let Op::Txn(txn) = op
            && let Some(path) = inner.next()
        {
            check_chosen_ops(txn, path, check)?;
        }
    }
    Ok(())
}

/// A write transaction in progress.
struct WriteTxn<'a> {
    state: &'a mut MvccState,
    revision: Revision,
    events: Vec<Event>,
}

impl WriteTxn<'_> {
    fn txn(&mut self, request: TxnRequest, path: TxnBranchChoices) -> Result<TxnResponse> {
        let TxnBranchChoices { succeeded, inner } = path;
        let mut inner = inner.into_iter();
        let ops = if succeeded { request.success } else { request.failure };
        let mut results = Vec::with_capacity(ops.len());
        for op in ops {
            results.push(match op {
                Op::Range(range) => OpResult::Range(self.range(range)?),
                Op::Put(put) => OpResult::Put(self.put(put)),
                Op::Delete(delete) => OpResult::Delete(self.delete(delete)),
                Op::Txn(txn) => match inner.next() {
                    Some(path) => OpResult::Txn(self.txn(*txn, path)?),
                    None => continue,
                },
            });
        }
        Ok(TxnResponse { revision: self.current_revision(), succeeded, results })
    }

    /// Returns the revision as of the operations executed so far.
    fn current_revision(&self) -> Revision {
        if self.events.is_empty() { self.state.head } else { self.revision }
    }

    fn range(&self, request: RangeRequest) -> Result<crate::RangeResponse> {
        RangeScan::all(self.state, request, self.current_revision())
    }

    fn put(&mut self, put: PutRequest) -> PutResponse {
        let existing = self.state.index.get_key_value(&put.key);
        let old = existing.and_then(|(_, history)| history.current());
        let before = old.map(StoredKeyVersion::metadata);
        let kv = KeyValue {
            // Reuse the index's key, so that all versions of a key share one allocation.
            key: existing.map_or(put.key, |(key, _)| key.clone()),
            value: old.filter(|_| put.ignore_value).map_or(put.value, StoredKeyVersion::value),
            create_revision: before.as_ref().map_or(self.revision, |old| old.create_revision),
            mod_revision: self.revision,
            version: before.map_or(1, |old| old.version + 1),
            lease: old.filter(|_| put.ignore_lease).map_or(put.lease, |old| old.lease),
        };
        let prev = self.record(EventKind::Put, kv);
        PutResponse { revision: self.current_revision(), prev: prev.filter(|_| put.prev_kv) }
    }

    fn delete(&mut self, request: DeleteRequest) -> DeleteResponse {
        let mut response = DeleteResponse::default();
        let live = |(key, history): (&Bytes, &KeyHistory)| history.current().map(|_| key.clone());
        let keys: Vec<_> = match &request.range {
            KeyRange::Key(key) => self.state.index.get_key_value(key).and_then(live).into_iter().collect(),
            range => self.state.histories(range).filter_map(live).collect(),
        };
        for key in keys {
            let tombstone = KeyValue { key, mod_revision: self.revision, ..KeyValue::default() };
            let prev = self.record(EventKind::Delete, tombstone);
            response.deleted += 1;
            response.prev.extend(prev.filter(|_| request.prev_kv));
        }
        response.revision = self.current_revision();
        response
    }

    fn record(&mut self, kind: EventKind, kv: KeyValue) -> Option<KeyValue> {
        let sub = u32::try_from(self.events.len()).unwrap_or(u32::MAX);
        let prev = self.state.add_version(kv.clone(), sub);
        self.events.push(Event { kind, kv, prev: prev.clone() });
        prev
    }

    fn finish(self) {
        if !self.events.is_empty() {
            self.state.head = self.revision;
            self.state.log.push(self.events.into_boxed_slice());
        }
    }
}
