//! Executes transactions on the MVCC state.

use bytes::Bytes;

use super::MvccState;
use super::scan::RangeScan;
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
            return match self.at(key, at) {
                Some(version) => version.satisfies(compare),
                None => compare.holds(None),
            };
        }

        // As in etcd, an empty range is compared like one absent key.
        let mut kvs = self.histories(&compare.range).filter_map(|(_, history)| history.at(at)).peekable();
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
        let mut kv = KeyValue {
            key: put.key,
            value: put.value,
            create_revision: self.revision,
            mod_revision: self.revision,
            version: 1,
            lease: put.lease,
        };

        if let Some((key, history)) = self.state.index.get_key_value(&kv.key) {
            // Reuse the index's key, so that all versions of a key share one allocation.
            kv.key = key.clone();
            if let Some(old) = history.current() {
                let before = old.metadata();
                kv.create_revision = before.create_revision;
                kv.version = before.version + 1;
                if put.ignore_value {
                    kv.value = old.value();
                }
                if put.ignore_lease {
                    kv.lease = old.lease;
                }
            }
        }

        let prev = self.record(EventKind::Put, kv);
        PutResponse { revision: self.current_revision(), prev: if put.prev_kv { prev } else { None } }
    }

    fn delete(&mut self, request: DeleteRequest) -> DeleteResponse {
        let mut response = DeleteResponse::default();
        for key in self.live_keys(&request.range) {
            let tombstone = KeyValue { key, mod_revision: self.revision, ..KeyValue::default() };
            let prev = self.record(EventKind::Delete, tombstone);
            response.deleted += 1;
            if request.prev_kv
                && let Some(prev) = prev
            {
                response.prev.push(prev);
            }
        }
        response.revision = self.current_revision();
        response
    }

    fn live_keys(&self, range: &KeyRange) -> Vec<Bytes> {
        // A single key, the usual case, is looked up without building the bounds of a range.
        if let KeyRange::Key(key) = range {
            return match self.state.index.get_key_value(key) {
                Some((key, history)) if history.current().is_some() => vec![key.clone()],
                _ => Vec::new(),
            };
        }
        let live = self.state.histories(range).filter(|(_, history)| history.current().is_some());
        live.map(|(key, _)| key.clone()).collect()
    }

    /// Adds a version and its event, and returns the version that it replaces.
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
