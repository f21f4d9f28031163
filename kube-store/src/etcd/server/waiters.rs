//! The waiter queue behind etcd's locks and elections. Each waiter creates a leased key under the lock's
//! name. The key with the lowest create revision is the owner, and every other waiter waits for its
//! predecessor's deletion. Operations go through the KV service with the caller's credentials, so the
//! caller's permissions apply.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status};

use super::convert;
use super::etcd_server::EtcdServer;
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::{
    DeleteRequest, EventKind, KeyRange, Store, TxnRequest, WatchRequest, WatchResponse, WatchStream,
};
use pb::kv_server::Kv;
use pb::lease_server::Lease;

/// The TTL in seconds of the lease created for a caller that has none, as in etcd.
const DEFAULT_LEASE_TTL: i64 = 60;

type OptionalResponseHeader = Option<pb::ResponseHeader>;

/// An in-process client that issues requests with the original caller's credentials.
#[derive(Debug)]
pub(super) struct ImpersonatingKvClient {
    server: EtcdServer,
    metadata: MetadataMap,
    extensions: Extensions,
}

/// A waiter's key in a lock or election queue.
#[derive(Debug)]
pub(super) struct LockWaiterKey {
    pub(super) key: Bytes,
    /// The key's create revision, which determines its position in the queue.
    pub(super) revision: i64,
    pub(super) lease: i64,
    pub(super) header: OptionalResponseHeader,
    /// The existing key, if this lease was already in the queue.
    pub(super) existing: Option<pb::KeyValue>,
}

/// Deletes a waiter's key on drop, unless cancelled.
#[derive(Debug)]
pub(super) struct WaiterKeyCleanupGuard {
    store: Arc<dyn Store>,
    key: Bytes,
    is_armed: bool,
}

/// Returns the key prefix of the queue `name`.
pub(super) fn queue_prefix(name: &[u8]) -> Bytes {
    [name, b"/"].concat().into()
}

fn last_created_before(prefix: Bytes, revision: i64) -> pb::RangeRequest {
    pb::RangeRequest {
        max_create_revision: revision - 1,
        sort_order: pb::range_request::SortOrder::Descend.into(),
        ..first_created(prefix)
    }
}

fn first_created(prefix: Bytes) -> pb::RangeRequest {
    pb::RangeRequest {
        range_end: KeyRange::Prefix(prefix.clone()).end().unwrap_or(Bytes::from_static(b"\0")),
        key: prefix,
        limit: 1,
        sort_order: pb::range_request::SortOrder::Ascend.into(),
        sort_target: pb::range_request::SortTarget::Create.into(),
        ..pb::RangeRequest::default()
    }
}

fn created_at(key: Bytes, revision: i64) -> pb::Compare {
    pb::Compare {
        result: pb::compare::CompareResult::Equal.into(),
        target: pb::compare::CompareTarget::Create.into(),
        key,
        target_union: Some(pb::compare::TargetUnion::CreateRevision(revision)),
        ..pb::Compare::default()
    }
}

fn op(request: pb::request_op::Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

impl ImpersonatingKvClient {
    /// Splits a gRPC request into its message, and a handle that makes further calls with the request's
    /// credentials.
    pub(super) fn from_request<T>(server: &EtcdServer, request: Request<T>) -> (Self, T) {
        let (metadata, extensions, message) = request.into_parts();
        (Self { server: server.clone(), metadata, extensions }, message)
    }

    fn request<M>(&self, message: M) -> Request<M> {
        Request::from_parts(self.metadata.clone(), self.extensions.clone(), message)
    }

    pub(super) async fn range(&self, range: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        Ok(self.server.range(self.request(range)).await?.into_inner())
    }

    /// Returns the oldest key in the queue, which is the lock owner or leader.
    pub(super) async fn first_waiter(
        &self,
        name: &[u8],
    ) -> Result<(OptionalResponseHeader, Option<pb::KeyValue>), Status> {
        let mut response = self.range(first_created(queue_prefix(name))).await?;
        Ok((response.header, response.kvs.pop()))
    }

    pub(super) async fn delete(&self, key: Bytes) -> Result<OptionalResponseHeader, Status> {
        let request = pb::DeleteRangeRequest { key, ..pb::DeleteRangeRequest::default() };
        Ok(self.server.delete_range(self.request(request)).await?.into_inner().header)
    }

    /// Executes `request` only if the create revision of `key` equals `revision`. Returns whether that
    /// comparison succeeded.
    pub(super) async fn if_created(
        &self,
        key: Bytes,
        revision: i64,
        request: pb::request_op::Request,
    ) -> Result<(OptionalResponseHeader, bool), Status> {
        let txn = pb::TxnRequest {
            compare: vec![created_at(key, revision)],
            success: vec![op(request)],
            failure: Vec::new(),
        };
        let txn_response = self.server.txn(self.request(txn)).await?.into_inner();
        Ok((txn_response.header, txn_response.succeeded))
    }

    /// Adds the lease's key to the queue `name`, or finds its existing key. Grants a new lease if `lease` is 0.
    pub(super) async fn enqueue(
        &self,
        name: &[u8],
        lease: i64,
        value: Bytes,
    ) -> Result<LockWaiterKey, Status> {
        let lease = match lease {
            0 => {
                let grant = pb::LeaseGrantRequest { id: 0, ttl: DEFAULT_LEASE_TTL };
                self.server.lease_grant(self.request(grant)).await?.into_inner().id
            }
            lease => lease,
        };

        // A create revision of 0 means that the key does not exist. An existing key keeps its place in the queue.
        let key = Bytes::from([&queue_prefix(name)[..], format!("{lease:x}").as_bytes()].concat());
        let put = pb::PutRequest { key: key.clone(), value, lease, ..pb::PutRequest::default() };
        let get = pb::RangeRequest { key: key.clone(), ..pb::RangeRequest::default() };
        let txn = pb::TxnRequest {
            compare: vec![created_at(key.clone(), 0)],
            success: vec![op(pb::request_op::Request::RequestPut(put))],
            failure: vec![op(pb::request_op::Request::RequestRange(get))],
        };
        let txn_response = self.server.txn(self.request(txn)).await?.into_inner();
        let existing = txn_response.responses.into_iter().find_map(|response| match response.response {
            Some(pb::response_op::Response::ResponseRange(mut range)) => range.kvs.pop(),
            _ => None,
        });
        let now = txn_response.header.as_ref().map_or(0, |header| header.revision);
        let revision = existing.as_ref().map_or(now, |kv| kv.create_revision);
        Ok(LockWaiterKey { key, revision, lease, header: txn_response.header, existing })
    }

    /// Waits until all keys in the queue that were created before `revision` are deleted.
    pub(super) async fn wait_for_predecessors(
        &self,
        name: &[u8],
        revision: i64,
    ) -> Result<OptionalResponseHeader, Status> {
        loop {
            let mut before = self.range(last_created_before(queue_prefix(name), revision)).await?;
            let Some(kv) = before.kvs.pop() else { return Ok(before.header) };
            self.wait_for_delete(kv.key, before.header.map_or(0, |header| header.revision)).await?;
        }
    }

    /// Waits until `key` is deleted after `revision`.
    async fn wait_for_delete(&self, key: Bytes, revision: i64) -> Result<(), Status> {
        let mut changes = self.watch_after(WatchRequest::key(key), revision).await?;
        loop {
            let change = self.next_response(&mut changes).await?;
            if change.events.iter().any(|event| event.kind == EventKind::Delete) {
                return Ok(());
            }
        }
    }

    /// Starts a watch after `revision`. It bypasses authorization, because an earlier read has checked it.
    pub(super) async fn watch_after(
        &self,
        watch: WatchRequest,
        revision: i64,
    ) -> Result<WatchStream, Status> {
        self.server.store.watch(watch.from_revision(revision + 1)).await.map_err(convert::status)
    }

    pub(super) async fn next_response(&self, changes: &mut WatchStream) -> Result<WatchResponse, Status> {
        tokio::select! {
            change = changes.next() => match change {
                Some(change) => change.map_err(convert::status),
                None => Err(Status::unavailable("etcdserver: server stopped")),
            },
            () = self.server.shutdown.cancelled() => Err(Status::unavailable("etcdserver: server stopped")),
        }
    }

    pub(super) fn header(&self, revision: i64) -> OptionalResponseHeader {
        self.server.group.header_fields().header(revision)
    }

    /// Returns a guard that removes the waiter's key if the request is cancelled.
    pub(super) fn cleanup_guard(&self, waiter: &LockWaiterKey) -> WaiterKeyCleanupGuard {
        WaiterKeyCleanupGuard { store: self.server.store.clone(), key: waiter.key.clone(), is_armed: true }
    }
}

impl WaiterKeyCleanupGuard {
    /// Disarms the guard and keeps the key.
    pub(super) fn cancel(mut self) {
        self.is_armed = false;
    }
}

impl Drop for WaiterKeyCleanupGuard {
    fn drop(&mut self) {
        if !self.is_armed {
            return;
        }

        // Without a runtime, or if the delete fails, the key is removed when its lease expires.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let store = self.store.clone();
        let key = self.key.clone();
        runtime.spawn(async move {
            let request = TxnRequest::of([DeleteRequest::key(key).into()]);
            if let Err(error) = store.txn(request).await {
                tracing::warn!(%error, "failed to delete lock or election key, which stays until its lease expires");
            }
        });
    }
}
