//! Fuzzing entry points that decode and validate arbitrary bytes as requests, and valid seed inputs.

use prost::Message;

use super::auth::{RequiredAccess, sign_token, verify_token};
use super::bolt::write::{BoltWriter, BucketBuilder};
use super::history::{KEY_BUCKET, META_BUCKET, revision_key};
use super::{check, convert};
use crate::etcd::r#gen::etcdserverpb as pb;

/// Decodes and validates `bytes` as each non-trivial request type. Returns whether they are a Txn, Range or
/// Put request.
pub(crate) fn decode_requests(bytes: &[u8]) -> bool {
    /// The server's default limit of operations in a transaction.
    const MAX_TXN_OPS: usize = 128;

    // All results are dropped: arbitrary input may well be invalid, and only has to be handled without a panic.
    let mut is_request = false;
    if let Ok(request) = pb::RangeRequest::decode(bytes) {
        is_request = true;
        let _ = check::range(&request);
        let _ = RequiredAccess::for_range(&request);
        let _ = convert::range_request(request);
    }
    if let Ok(request) = pb::PutRequest::decode(bytes) {
        is_request = true;
        let _ = check::put(&request);
        let _ = RequiredAccess::for_put(&request);
        let _ = convert::put_request(request);
    }
    if let Ok(request) = pb::DeleteRangeRequest::decode(bytes) {
        let _ = check::delete(&request);
        let _ = RequiredAccess::for_delete(&request);
        let _ = convert::delete_request(request);
    }
    if let Ok(request) = pb::TxnRequest::decode(bytes) {
        is_request = true;
        let _ = check::txn(&request, MAX_TXN_OPS);
        let _ = RequiredAccess::for_txn(&request);
        let _ = convert::txn_request(request);
    }
    if let Ok(request) = pb::WatchCreateRequest::decode(bytes) {
        let _ = convert::watch_request(request);
    }

    let _ = pb::WatchRequest::decode(bytes);
    let _ = pb::AuthRoleGrantPermissionRequest::decode(bytes);
    let _ = pb::User::decode(bytes);
    let _ = pb::Role::decode(bytes);
    is_request
}

/// Returns whether `bytes` are a valid auth token of the test user.
pub(crate) fn decode_token(bytes: &[u8]) -> bool {
    std::str::from_utf8(bytes).is_ok_and(verify_token)
}

/// Returns encoded Range, Put and nested Txn requests as seed inputs.
#[cfg_attr(not(feature = "raft"), expect(dead_code, reason = "the table of decoders needs both features"))]
pub(crate) fn valid_requests() -> Vec<Vec<u8>> {
    use pb::compare::{CompareResult, CompareTarget, TargetUnion};
    use pb::request_op::Request;
    let range = pb::RangeRequest { key: "a".into(), range_end: "z".into(), limit: 7, ..Default::default() };
    let put = pb::PutRequest { key: "a".into(), value: "one".into(), lease: 7, ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: "b".into(), range_end: "c".into(), prev_kv: true };
    let compare = pb::Compare {
        result: CompareResult::Greater.into(),
        target: CompareTarget::Mod.into(),
        key: "a".into(),
        range_end: "b".into(),
        target_union: Some(TargetUnion::ModRevision(7)),
    };
    let op = |request| pb::RequestOp { request: Some(request) };
    let inner = pb::TxnRequest { success: vec![op(Request::RequestPut(put.clone()))], ..Default::default() };
    let txn = pb::TxnRequest {
        compare: vec![compare],
        success: vec![op(Request::RequestTxn(inner)), op(Request::RequestDeleteRange(delete))],
        failure: vec![op(Request::RequestRange(range.clone()))],
    };
    vec![range.encode_to_vec(), put.encode_to_vec(), txn.encode_to_vec()]
}

/// Returns a token that [`decode_token`] accepts.
#[cfg_attr(not(feature = "raft"), expect(dead_code, reason = "the table of decoders needs both features"))]
pub(crate) fn valid_token() -> Vec<u8> {
    sign_token().unwrap_or_default().into_bytes()
}

/// Returns a bbolt snapshot with two revisions of one key.
#[cfg_attr(not(feature = "raft"), expect(dead_code, reason = "the table of decoders needs both features"))]
pub(crate) fn valid_snapshot() -> Vec<u8> {
    // Writing to memory cannot fail.
    write_snapshot().unwrap_or_default()
}

fn write_snapshot() -> std::io::Result<Vec<u8>> {
    let mut writer = BoltWriter::new(std::io::Cursor::new(Vec::new()))?;
    let mut bucket = BucketBuilder::default();
    for revision in 2..4 {
        let kv = pb::KeyValue {
            key: "a".into(),
            value: "value".into(),
            create_revision: 2,
            mod_revision: revision,
            version: revision - 1,
            lease: 0,
        };
        writer.add(&mut bucket, &revision_key(revision, 0), &kv.encode_to_vec())?;
    }

    writer.finish_bucket(KEY_BUCKET.as_bytes(), bucket)?;
    writer.finish_bucket(META_BUCKET.as_bytes(), BucketBuilder::default())?;
    Ok(writer.finish()?.into_inner())
}
