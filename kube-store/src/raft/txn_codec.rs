//! The binary encoding of transactions, used in the Raft log and between peers.

use bytes::Bytes;

use super::codec::{RecordReader, RecordWriter, malformed_record};
use crate::{
    Compare, CompareOp, CompareTarget, DeleteRequest, KeyRange, Op, PutRequest, RangeContent, RangeRequest,
    Result, Sort, SortOrder, SortTarget, TxnRequest,
};

/// The nesting limit when decoding. It exceeds that of any valid request, and keeps a corrupt record from
/// overflowing the stack.
const MAX_DEPTH: usize = 32;

/// The byte that tells the variants of [`KeyRange`] apart. Logs on disk contain these tags, so none may change.
mod range_tag {
    pub(super) const KEY: u8 = 0;
    pub(super) const PREFIX: u8 = 1;
    pub(super) const RANGE: u8 = 2;
    pub(super) const FROM: u8 = 3;
    pub(super) const ALL: u8 = 4;
}

/// The byte that tells the variants of [`CompareTarget`] apart.
mod target_tag {
    pub(super) const VALUE: u8 = 0;
    pub(super) const VERSION: u8 = 1;
    pub(super) const CREATE_REVISION: u8 = 2;
    pub(super) const MOD_REVISION: u8 = 3;
    pub(super) const LEASE: u8 = 4;
}

/// The byte that tells the variants of [`Op`] apart.
mod op_tag {
    pub(super) const RANGE: u8 = 0;
    pub(super) const PUT: u8 = 1;
    pub(super) const DELETE: u8 = 2;
    pub(super) const TXN: u8 = 3;
}

pub(super) fn put_txn(w: &mut RecordWriter, txn: &TxnRequest) {
    w.list(&txn.compares, put_compare);
    w.list(&txn.success, put_op);
    w.list(&txn.failure, put_op);
}

pub(super) fn take_txn(r: &mut RecordReader) -> Result<TxnRequest> {
    take_nested(r, 0)
}

fn take_nested(r: &mut RecordReader, depth: usize) -> Result<TxnRequest> {
    if depth > MAX_DEPTH {
        return Err(malformed_record());
    }
    Ok(TxnRequest {
        compares: r.list(take_compare)?,
        success: r.list(|r| take_op(r, depth))?,
        failure: r.list(|r| take_op(r, depth))?,
    })
}

fn put_key_range(w: &mut RecordWriter, range: &KeyRange) {
    match range {
        KeyRange::Key(key) => {
            w.u8(range_tag::KEY);
            w.bytes(key);
        }
        KeyRange::Prefix(prefix) => {
            w.u8(range_tag::PREFIX);
            w.bytes(prefix);
        }
        KeyRange::Range(start, end) => {
            w.u8(range_tag::RANGE);
            w.bytes(start);
            w.bytes(end);
        }
        KeyRange::From(start) => {
            w.u8(range_tag::FROM);
            w.bytes(start);
        }
        KeyRange::All => w.u8(range_tag::ALL),
    }
}

fn take_key_range(r: &mut RecordReader) -> Result<KeyRange> {
    Ok(match r.u8()? {
        range_tag::KEY => KeyRange::Key(r.bytes()?),
        range_tag::PREFIX => KeyRange::Prefix(r.bytes()?),
        range_tag::RANGE => KeyRange::Range(r.bytes()?, r.bytes()?),
        range_tag::FROM => KeyRange::From(r.bytes()?),
        range_tag::ALL => KeyRange::All,
        _ => return Err(malformed_record()),
    })
}

const OPS: [CompareOp; 4] = [CompareOp::Equal, CompareOp::NotEqual, CompareOp::Greater, CompareOp::Less];

fn put_compare(w: &mut RecordWriter, compare: &Compare) {
    put_key_range(w, &compare.range);
    put_enum(w, &OPS, &compare.op);
    match &compare.target {
        CompareTarget::Value(value) => {
            w.u8(target_tag::VALUE);
            w.bytes(value);
        }
        CompareTarget::Version(version) => put_tagged_number(w, target_tag::VERSION, *version),
        CompareTarget::CreateRevision(revision) => {
            put_tagged_number(w, target_tag::CREATE_REVISION, *revision)
        }
        CompareTarget::ModRevision(revision) => put_tagged_number(w, target_tag::MOD_REVISION, *revision),
        CompareTarget::Lease(id) => put_tagged_number(w, target_tag::LEASE, *id),
    }
}

fn put_tagged_number(w: &mut RecordWriter, tag: u8, number: i64) {
    w.u8(tag);
    w.i64(number);
}

fn take_compare(r: &mut RecordReader) -> Result<Compare> {
    let range = take_key_range(r)?;
    let op = take_enum(r, &OPS)?;
    let target = match r.u8()? {
        target_tag::VALUE => CompareTarget::Value(r.bytes()?),
        target_tag::VERSION => CompareTarget::Version(r.i64()?),
        target_tag::CREATE_REVISION => CompareTarget::CreateRevision(r.i64()?),
        target_tag::MOD_REVISION => CompareTarget::ModRevision(r.i64()?),
        target_tag::LEASE => CompareTarget::Lease(r.i64()?),
        _ => return Err(malformed_record()),
    };
    Ok(Compare { range, target, op })
}

fn put_op(w: &mut RecordWriter, op: &Op) {
    match op {
        Op::Range(range) => {
            w.u8(op_tag::RANGE);
            put_range(w, range);
        }
        Op::Put(put) => {
            w.u8(op_tag::PUT);
            w.bytes(&put.key);
            w.bytes(&put.value);
            w.i64(put.lease);
            w.bool(put.prev_kv);
            w.bool(put.ignore_value);
            w.bool(put.ignore_lease);
        }
        Op::Delete(delete) => {
            w.u8(op_tag::DELETE);
            put_key_range(w, &delete.range);
            w.bool(delete.prev_kv);
        }
        Op::Txn(txn) => {
            w.u8(op_tag::TXN);
            put_txn(w, txn);
        }
    }
}

fn take_op(r: &mut RecordReader, depth: usize) -> Result<Op> {
    Ok(match r.u8()? {
        op_tag::RANGE => Op::Range(take_range(r)?),
        op_tag::PUT => Op::Put(PutRequest {
            // The index keeps a key for all its versions. As a slice, it would keep the first value alive too.
            key: Bytes::copy_from_slice(&r.bytes()?),
            value: r.bytes()?,
            lease: r.i64()?,
            prev_kv: r.bool()?,
            ignore_value: r.bool()?,
            ignore_lease: r.bool()?,
        }),
        op_tag::DELETE => Op::Delete(DeleteRequest { range: take_key_range(r)?, prev_kv: r.bool()? }),
        op_tag::TXN => Op::Txn(Box::new(take_nested(r, depth + 1)?)),
        _ => return Err(malformed_record()),
    })
}

const CONTENTS: [RangeContent; 3] =
    [RangeContent::KeysAndValues, RangeContent::KeysOnly, RangeContent::CountOnly];
const TARGETS: [SortTarget; 5] = [
    SortTarget::Key,
    SortTarget::Version,
    SortTarget::CreateRevision,
    SortTarget::ModRevision,
    SortTarget::Value,
];
const ORDERS: [SortOrder; 2] = [SortOrder::Ascending, SortOrder::Descending];

fn put_range(w: &mut RecordWriter, range: &RangeRequest) {
    put_key_range(w, &range.range);
    w.i64(range.revision.unwrap_or(0));
    w.u64(range.limit as u64);
    w.bool(range.sort.is_some());
    if let Some(sort) = range.sort {
        put_enum(w, &TARGETS, &sort.target);
        put_enum(w, &ORDERS, &sort.order);
    }
    put_enum(w, &CONTENTS, &range.content);
    w.i64(range.min_mod_revision);
    w.i64(range.max_mod_revision);
    w.i64(range.min_create_revision);
    w.i64(range.max_create_revision);
}

fn take_range(r: &mut RecordReader) -> Result<RangeRequest> {
    let mut range = RangeRequest::new(take_key_range(r)?);
    range.revision = Some(r.i64()?).filter(|revision| *revision > 0);
    range.limit = usize::try_from(r.u64()?).map_err(|_| malformed_record())?;
    if r.bool()? {
        range.sort = Some(Sort { target: take_enum(r, &TARGETS)?, order: take_enum(r, &ORDERS)? });
    }
    range.content = take_enum(r, &CONTENTS)?;
    range.min_mod_revision = r.i64()?;
    range.max_mod_revision = r.i64()?;
    range.min_create_revision = r.i64()?;
    range.max_create_revision = r.i64()?;
    Ok(range)
}

/// Writes a variant as its index in `all`, whose order is therefore part of the format.
pub(super) fn put_enum<T: PartialEq>(w: &mut RecordWriter, all: &[T], one: &T) {
    let at = all.iter().position(|other| other == one);
    w.u8(at.and_then(|at| u8::try_from(at).ok()).unwrap_or(u8::MAX));
}

pub(super) fn take_enum<T: Copy>(r: &mut RecordReader, all: &[T]) -> Result<T> {
    all.get(usize::from(r.u8()?)).copied().ok_or_else(malformed_record)
}
