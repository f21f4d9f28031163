//! Store-independent validation of etcd API requests, in the order in which etcd checks them.

use tonic::Status;

use crate::etcd::r#gen::etcdserverpb as pb;

type ValidationResult = Result<(), Status>;

/// Validates a Range request.
pub(super) fn range(request: &pb::RangeRequest) -> ValidationResult {
    key(&request.key)
}

/// Validates a Put request.
pub(super) fn put(request: &pb::PutRequest) -> ValidationResult {
    key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(Status::invalid_argument("etcdserver: value is provided"));
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Status::invalid_argument("etcdserver: lease is provided"));
    }
    Ok(())
}

/// Validates a DeleteRange request.
pub(super) fn delete(request: &pb::DeleteRangeRequest) -> ValidationResult {
    key(&request.key)
}

/// Validates a transaction with at most `max_ops` operations per list. Nested transactions share that budget.
pub(super) fn txn(request: &pb::TxnRequest, max_ops: usize) -> ValidationResult {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    let remaining_ops = max_ops
        .checked_sub(ops)
        .ok_or_else(|| Status::invalid_argument("etcdserver: too many operations in txn request"))?;

    for compare in &request.compare {
        key(&compare.key)?;
    }
    for operation in request.success.iter().chain(&request.failure) {
        op(operation, remaining_ops)?;
    }
    Ok(())
}

fn op(op: &pb::RequestOp, remaining_ops: usize) -> ValidationResult {
    use pb::request_op::Request;
    match &op.request {
        Some(Request::RequestRange(request)) => range(request),
        Some(Request::RequestPut(request)) => put(request),
        Some(Request::RequestDeleteRange(request)) => delete(request),
        Some(Request::RequestTxn(request)) => txn(request, remaining_ops),
        // etcd returns this error for an empty operation.
        None => Err(Status::invalid_argument("etcdserver: key not found")),
    }
}

fn key(key: &[u8]) -> ValidationResult {
    if key.is_empty() { Err(Status::invalid_argument("etcdserver: key is not provided")) } else { Ok(()) }
}
