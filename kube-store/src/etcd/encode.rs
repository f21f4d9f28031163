//! Client-side conversions: this crate's requests to etcd protobuf messages, and etcd's responses back.

use tonic::{Code, Status};

use super::r#gen::etcdserverpb as pb;
use crate::{
    Compare, CompareOp, CompareTarget, DeleteRequest, DeleteResponse, Error, Event, EventFilter, EventKind,
    InvalidRequest, KeyRange, KeyValue, Op, OpResult, Precondition, PutRequest, PutResponse, RangeContent,
    RangeRequest, RangeResponse, Revision, SortOrder, SortTarget, TxnRequest, TxnResponse, WatchRequest,
};

/// Converts a key range to etcd's `key` and `range_end`.
fn key_and_range_end(range: &KeyRange) -> (bytes::Bytes, bytes::Bytes) {
    /// A single zero byte, etcd's marker for both the smallest key and an open end.
    const ZERO: bytes::Bytes = bytes::Bytes::from_static(&[0]);
    const ONE: bytes::Bytes = bytes::Bytes::from_static(&[1]);

    let start = range.start();
    let start_or_zero = if start.is_empty() { ZERO } else { start.clone() };
    match range {
        KeyRange::Key(_) => (start, bytes::Bytes::new()),
        // No key is below these ends, but etcd would read them as a single key and as an open end.
        KeyRange::Range(_, end) if end.is_empty() || *end == ZERO => (ONE, ONE),
        _ => (start_or_zero, range.end().unwrap_or(ZERO)),
    }
}

/// Copies the key and value, because a slice would keep the whole response buffer alive.
fn key_value(kv: pb::KeyValue) -> KeyValue {
    KeyValue {
        key: bytes::Bytes::copy_from_slice(&kv.key),
        value: bytes::Bytes::copy_from_slice(&kv.value),
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        lease: kv.lease,
    }
}

pub(super) fn event(event: pb::Event) -> Event {
    let kind = match event.r#type() {
        pb::event::EventType::Put => EventKind::Put,
        pb::event::EventType::Delete => EventKind::Delete,
    };
    Event { kind, kv: event.kv.map(key_value).unwrap_or_default(), prev: event.prev_kv.map(key_value) }
}

pub(super) fn revision(header: Option<&pb::ResponseHeader>) -> Revision {
    header.map_or(0, |header| header.revision)
}

pub(super) fn range_request(request: RangeRequest) -> pb::RangeRequest {
    use pb::range_request::{SortOrder as Order, SortTarget as Target};
    let (key, range_end) = key_and_range_end(&request.range);
    let (order, target) = match request.sort {
        None => (Order::None, Target::Key),
        Some(sort) => (
            match sort.order {
                SortOrder::Ascending => Order::Ascend,
                SortOrder::Descending => Order::Descend,
            },
            match sort.target {
                SortTarget::Key => Target::Key,
                SortTarget::Version => Target::Version,
                SortTarget::CreateRevision => Target::Create,
                SortTarget::ModRevision => Target::Mod,
                SortTarget::Value => Target::Value,
            },
        ),
    };
    pb::RangeRequest {
        key,
        range_end,
        limit: i64::try_from(request.limit).unwrap_or(i64::MAX),
        revision: request.revision().unwrap_or(0),
        sort_order: order.into(),
        sort_target: target.into(),
        serializable: false,
        keys_only: request.content == RangeContent::KeysOnly,
        count_only: request.content == RangeContent::CountOnly,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    }
}

pub(super) fn range_response(response: pb::RangeResponse, at: Revision) -> RangeResponse {
    RangeResponse {
        revision: response.header.as_ref().map_or(at, |header| header.revision),
        kvs: response.kvs.into_iter().map(key_value).collect(),
        more: response.more,
        count: u64::try_from(response.count).unwrap_or(0),
    }
}

fn put_request(put: PutRequest) -> pb::PutRequest {
    pb::PutRequest {
        key: put.key,
        value: put.value,
        lease: put.lease,
        prev_kv: put.prev_kv,
        ignore_value: put.ignore_value,
        ignore_lease: put.ignore_lease,
    }
}

fn delete_request(delete: &DeleteRequest) -> pb::DeleteRangeRequest {
    let (key, range_end) = key_and_range_end(&delete.range);
    pb::DeleteRangeRequest { key, range_end, prev_kv: delete.prev_kv }
}

pub(super) fn txn_request(request: TxnRequest) -> pb::TxnRequest {
    pb::TxnRequest {
        compare: request.compares.into_iter().map(compare).collect(),
        success: request.success.into_iter().map(op).collect(),
        failure: request.failure.into_iter().map(op).collect(),
    }
}

fn op(op: Op) -> pb::RequestOp {
    use pb::request_op::Request;
    let request = match op {
        Op::Range(range) => Request::RequestRange(range_request(range)),
        Op::Put(put) => Request::RequestPut(put_request(put)),
        Op::Delete(delete) => Request::RequestDeleteRange(delete_request(&delete)),
        Op::Txn(txn) => Request::RequestTxn(txn_request(*txn)),
    };
    pb::RequestOp { request: Some(request) }
}

fn compare(compare: Compare) -> pb::Compare {
    use pb::compare::{CompareResult, CompareTarget as Target, TargetUnion};
    let (key, range_end) = key_and_range_end(&compare.range);
    let result = match compare.op {
        CompareOp::Equal => CompareResult::Equal,
        CompareOp::NotEqual => CompareResult::NotEqual,
        CompareOp::Greater => CompareResult::Greater,
        CompareOp::Less => CompareResult::Less,
    };
    let (target, union) = match compare.target {
        CompareTarget::Value(value) => (Target::Value, TargetUnion::Value(value)),
        CompareTarget::Version(n) => (Target::Version, TargetUnion::Version(n)),
        CompareTarget::CreateRevision(n) => (Target::Create, TargetUnion::CreateRevision(n)),
        CompareTarget::ModRevision(n) => (Target::Mod, TargetUnion::ModRevision(n)),
        CompareTarget::Lease(n) => (Target::Lease, TargetUnion::Lease(n)),
    };
    pb::Compare { result: result.into(), target: target.into(), key, target_union: Some(union), range_end }
}

/// Converts a transaction response. Nested responses carry no revision on the wire, so they get the
/// transaction's revision, `at`.
pub(super) fn txn_response(response: pb::TxnResponse, at: Revision) -> TxnResponse {
    use pb::response_op::Response;
    let results = response.responses.into_iter().filter_map(|op| {
        Some(match op.response? {
            Response::ResponseRange(range) => OpResult::Range(range_response(range, at)),
            Response::ResponsePut(put) => {
                let revision = put.header.map_or(at, |header| header.revision);
                OpResult::Put(PutResponse { revision, prev: put.prev_kv.map(key_value) })
            }
            Response::ResponseDeleteRange(delete) => OpResult::Delete(DeleteResponse {
                revision: delete.header.map_or(at, |header| header.revision),
                deleted: u64::try_from(delete.deleted).unwrap_or(0),
                prev: delete.prev_kvs.into_iter().map(key_value).collect(),
            }),
            Response::ResponseTxn(txn) => OpResult::Txn(txn_response(txn, at)),
        })
    });
    TxnResponse { revision: at, succeeded: response.succeeded, results: results.collect() }
}

pub(super) fn watch_request(request: &WatchRequest) -> pb::WatchRequest {
    use pb::watch_create_request::FilterType;
    let (key, range_end) = key_and_range_end(&request.range);
    let filters = match request.filter {
        EventFilter::All => Vec::new(),
        EventFilter::PutsOnly => vec![FilterType::Nodelete.into()],
        EventFilter::DeletesOnly => vec![FilterType::Noput.into()],
        EventFilter::Nothing => vec![FilterType::Noput.into(), FilterType::Nodelete.into()],
    };
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision: request.start_revision.unwrap_or(0).max(0),
        progress_notify: request.progress_notify,
        filters,
        prev_kv: request.prev_kv,
        watch_id: 0,
        fragment: false,
    };
    pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
}

/// Converts a gRPC status to an error, using the message where the code is ambiguous. The status lacks the
/// compaction revision, which must be fetched separately.
pub(super) fn error(status: &Status, requested: Revision, lease: i64) -> Error {
    let message_has = |text: &str| status.message().contains(text);
    match status.code() {
        Code::OutOfRange if message_has("compacted") => Error::Compacted { compacted: 0 },
        Code::OutOfRange if message_has("future") => Error::FutureRevision { requested, current: 0 },
        Code::OutOfRange => InvalidRequest::LeaseTtl.into(),
        Code::NotFound if message_has("lease") => Precondition::LeaseNotFound(lease).into(),
        Code::FailedPrecondition if message_has("lease already exists") => {
            Precondition::LeaseExists(lease).into()
        }
        Code::InvalidArgument => invalid_argument_error(status),
        Code::ResourceExhausted if message_has("space exceeded") => Error::NoSpace { used: 0, quota: 0 },
        Code::ResourceExhausted if message_has("message larger than max") => {
            let (found, limit) = message_sizes(status.message()).unwrap_or_default();
            InvalidRequest::TooLarge { found, limit }.into()
        }
        Code::DataLoss => Error::Corrupt { what: status.message().to_owned() },
        _ => Error::Unavailable { reason: describe_status(status) },
    }
}

/// Describes a gRPC status and its causes. Its own `Display` includes a debug dump of them.
pub(super) fn describe_status(status: &Status) -> String {
    let message = if status.message().is_empty() { status.code().description() } else { status.message() };
    match std::error::Error::source(status).map(kube_shared_base::error_chain) {
        Some(causes) if causes.contains(message) => causes,
        Some(causes) => format!("{message}: {causes}"),
        None => message.to_owned(),
    }
}

/// Parses the `(SIZE vs. LIMIT)` with which gRPC rejects a message, before etcd can apply its own, lower limit.
fn message_sizes(message: &str) -> Option<(usize, usize)> {
    let (_, sizes) = message.rsplit_once('(')?;
    let (found, limit) = sizes.strip_suffix(')')?.split_once(" vs. ")?;
    Some((found.parse().ok()?, limit.parse().ok()?))
}

/// Converts an `InvalidArgument` status. Only etcd's message tells the causes apart.
fn invalid_argument_error(status: &Status) -> Error {
    let message = status.message();
    if message.contains("key not found") {
        Precondition::KeyNotFound.into()
    } else if message.contains("key is not provided") {
        InvalidRequest::EmptyKey.into()
    } else if message.contains("duplicate key") {
        InvalidRequest::DuplicateKey(bytes::Bytes::new()).into()
    } else if message.contains("too many operations") {
        InvalidRequest::TooManyOps { found: 0, limit: 0 }.into()
    } else if message.contains("too large") {
        InvalidRequest::TooLarge { found: 0, limit: 0 }.into()
    } else if message.contains("value is provided") {
        InvalidRequest::ValueProvided.into()
    } else if message.contains("lease is provided") {
        InvalidRequest::LeaseProvided.into()
    } else {
        Error::Unavailable { reason: describe_status(status) }
    }
}
