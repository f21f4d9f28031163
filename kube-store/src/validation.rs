//! Request validation: the rules of every store, and the configured limits of those in this crate.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use crate::{
    Compare, CompareTarget, Config, InvalidRequest, KeyRange, LeaseRequest, Op, PutRequest, RangeRequest,
    TxnRequest, WatchRequest,
};

type ValidationResult = Result<(), InvalidRequest>;

/// The maximum nesting depth of transactions, which bounds the recursion.
const MAX_DEPTH: usize = 16;
/// The maximum lease TTL, as in etcd.
const MAX_TTL: Duration = Duration::from_secs(9_000_000_000);

impl TxnRequest {
    /// Checks the rules that every [`Store`](crate::Store) enforces before it executes a transaction, in both branches
    /// and in nested transactions. It sets no limit on the size of the request.
    ///
    /// ```
    /// use kube_store::{DeleteRequest, InvalidRequest, PutRequest, TxnRequest};
    ///
    /// let txn = TxnRequest::of([PutRequest::new("/pods/web", "v1").into(), DeleteRequest::prefix("/pods/").into()]);
    /// assert_eq!(txn.validate(), Err(InvalidRequest::DuplicateKey("/pods/web".into())));
    /// ```
    ///
    /// # Errors
    /// Fails if a key is empty, a key is put twice or both put and deleted, a put has a value or lease that it says to
    /// ignore, or transactions are nested more than 16 deep.
    pub fn validate(&self) -> Result<(), InvalidRequest> {
        check_branches(self, usize::MAX, 0)?;
        check_duplicate_keys(self)
    }
}

impl RangeRequest {
    /// Checks the rule that every [`Store`](crate::Store) enforces before it reads.
    ///
    /// # Errors
    /// Fails if the request is for a single, empty key.
    pub fn validate(&self) -> Result<(), InvalidRequest> {
        check_key(&self.range)
    }
}

impl WatchRequest {
    /// Checks the rule that every [`Store`](crate::Store) enforces before it starts a watch.
    ///
    /// # Errors
    /// Fails if the request is for a single, empty key.
    pub fn validate(&self) -> Result<(), InvalidRequest> {
        check_key(&self.range)
    }
}

impl LeaseRequest {
    /// Checks the rule that every [`Store`](crate::Store) enforces before it executes a lease operation.
    ///
    /// # Errors
    /// Fails if a grant's TTL is zero, or more than 9,000,000,000 seconds.
    pub fn validate(&self) -> Result<(), InvalidRequest> {
        match self {
            Self::Grant { ttl, .. } if ttl.is_zero() || *ttl > MAX_TTL => Err(InvalidRequest::LeaseTtl),
            _ => Ok(()),
        }
    }
}

/// Validates a standalone range request, with the limits of `config`.
pub(crate) fn check_range(request: &RangeRequest, config: &Config) -> ValidationResult {
    request.validate()?;
    check_size(request.range.bytes(), config)
}

/// Validates a watch request, with the limits of `config`.
pub(crate) fn check_watch(request: &WatchRequest, config: &Config) -> ValidationResult {
    request.validate()?;
    check_size(request.range.bytes(), config)
}

/// Validates a transaction, with the limits of `config`.
pub(crate) fn check_txn(request: &TxnRequest, config: &Config) -> ValidationResult {
    check_size(check_branches(request, config.max_txn_ops, 0)?, config)?;
    check_duplicate_keys(request)
}

fn check_duplicate_keys(request: &TxnRequest) -> ValidationResult {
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
fn check_branches(txn: &TxnRequest, max_ops: usize, depth: usize) -> Result<usize, InvalidRequest> {
    if depth >= MAX_DEPTH {
        return Err(InvalidRequest::TooDeep { limit: MAX_DEPTH });
    }
    let found = txn.compares.len().max(txn.success.len()).max(txn.failure.len());
    if found > max_ops {
        return Err(InvalidRequest::TooManyOps { found, limit: max_ops });
    }
    let mut bytes = 0;
    for compare in &txn.compares {
        check_key(&compare.range)?;
        bytes += compare_bytes(compare);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        bytes += check_op(op, max_ops, depth)?;
    }
    Ok(bytes)
}

fn check_op(op: &Op, max_ops: usize, depth: usize) -> Result<usize, InvalidRequest> {
    match op {
        Op::Range(range) => check_key(&range.range).map(|()| range.range.bytes()),
        Op::Delete(delete) => check_key(&delete.range).map(|()| delete.range.bytes()),
        Op::Put(put) => check_put(put).map(|()| put.key.len() + put.value.len()),
        Op::Txn(txn) => check_branches(txn, max_ops, depth + 1),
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
