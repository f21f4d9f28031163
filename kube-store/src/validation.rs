//! Request validation.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::{
    Compare, CompareTarget, Config, InvalidRequest, KeyRange, Op, PutRequest, RangeRequest, TxnRequest,
    WatchRequest,
};

type ValidationResult = Result<(), InvalidRequest>;

/// The maximum nesting depth of transactions, which bounds the recursion.
const MAX_DEPTH: usize = 16;

/// Validates a standalone range request.
pub(crate) fn check_range(request: &RangeRequest, config: &Config) -> ValidationResult {
    check_key(&request.range)?;
    check_size(request.range.bytes(), config)
}

/// Validates a watch request.
pub(crate) fn check_watch(request: &WatchRequest, config: &Config) -> ValidationResult {
    check_key(&request.range)?;
    check_size(request.range.bytes(), config)
}

/// Validates a transaction's size, operations and duplicate keys.
pub(crate) fn check_txn(request: &TxnRequest, config: &Config) -> ValidationResult {
    check_size(check_branches(request, config, 0)?, config)?;
    write_set(&request.success)?;
    write_set(&request.failure)?;
    Ok(())
}

fn check_key(range: &KeyRange) -> ValidationResult {
    if range.is_empty_key() { Err(InvalidRequest::EmptyKey) } else { Ok(()) }
}

fn check_size(found: usize, config: &Config) -> ValidationResult {
    let limit = config.max_request_bytes;
    if found > limit { Err(InvalidRequest::TooLarge { found, limit }) } else { Ok(()) }
}

/// Validates each operation separately and returns their total size in bytes.
fn check_branches(txn: &TxnRequest, config: &Config, depth: usize) -> Result<usize, InvalidRequest> {
    if depth >= MAX_DEPTH {
        return Err(InvalidRequest::TooDeep { limit: MAX_DEPTH });
    }
    let limit = config.max_txn_ops;
    let found = txn.compares.len().max(txn.success.len()).max(txn.failure.len());
    if found > limit {
        return Err(InvalidRequest::TooManyOps { found, limit });
    }
    let mut bytes = 0;
    for compare in &txn.compares {
        check_key(&compare.range)?;
        bytes += compare_bytes(compare);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        bytes += check_op(op, config, depth)?;
    }
    Ok(bytes)
}

fn check_op(op: &Op, config: &Config, depth: usize) -> Result<usize, InvalidRequest> {
    match op {
        Op::Range(range) => check_key(&range.range).map(|()| range.range.bytes()),
        Op::Delete(delete) => check_key(&delete.range).map(|()| delete.range.bytes()),
        Op::Put(put) => check_put(put).map(|()| put.key.len() + put.value.len()),
        Op::Txn(txn) => check_branches(txn, config, depth + 1),
    }
}

fn check_put(put: &PutRequest) -> ValidationResult {
    if put.key.is_empty() {
        return Err(InvalidRequest::EmptyKey);
    }
    if put.ignore_value && !put.value.is_empty() {
        return Err(InvalidRequest::ValueProvided);
    }
    if put.ignore_lease && put.lease != 0 {
        return Err(InvalidRequest::LeaseProvided);
    }
    Ok(())
}

fn compare_bytes(compare: &Compare) -> usize {
    compare.range.bytes()
        + match &compare.target {
            CompareTarget::Value(value) => value.len(),
            _ => size_of::<i64>(),
        }
}

/// The keys and ranges that a branch of a transaction may modify.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a Bytes>,
    deletes: Vec<&'a KeyRange>,
}

impl<'a> WriteSet<'a> {
    fn deletes(&self, key: &[u8]) -> bool {
        self.deletes.iter().any(|range| range.contains(key))
    }

    fn add_put(&mut self, key: &'a Bytes) -> ValidationResult {
        if self.deletes(key) || !self.puts.insert(key) {
            return Err(InvalidRequest::DuplicateKey(key.clone()));
        }
        Ok(())
    }

    /// Merges in the write set of a nested transaction, which covers both of its branches.
    fn merge(&mut self, inner: Self) -> ValidationResult {
        if let Some(key) = self.puts.iter().find(|key| inner.deletes(key)) {
            return Err(InvalidRequest::DuplicateKey((*key).clone()));
        }
        inner.puts.into_iter().try_for_each(|key| self.add_put(key))?;
        self.deletes.extend(inner.deletes);
        Ok(())
    }
}

/// Computes a branch's write set. Rejects a key that is put twice, or both put and deleted.
fn write_set(ops: &[Op]) -> Result<WriteSet<'_>, InvalidRequest> {
    let mut all = WriteSet::default();
    if let [Op::Put(_) | Op::Range(_)] | [] = ops {
        // Fast path: a single operation cannot conflict, but an enclosing branch still needs its key.
        if let [Op::Put(put)] = ops {
            all.puts.insert(&put.key);
        }
        return Ok(all);
    }
    all.deletes
        .extend(ops.iter().filter_map(|op| if let Op::Delete(d) = op { Some(&d.range) } else { None }));
    for op in ops {
        if let Op::Txn(txn) = op {
            let mut inner = write_set(&txn.success)?;
            let other = write_set(&txn.failure)?;
            // The two branches are mutually exclusive, so they may write the same keys.
            inner.puts.extend(other.puts);
            inner.deletes.extend(other.deletes);
            all.merge(inner)?;
        }
    }
    for op in ops {
        if let Op::Put(put) = op {
            all.add_put(&put.key)?;
        }
    }
    Ok(all)
}
