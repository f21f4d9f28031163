//! etcd's `Lock` gRPC service.

use bytes::Bytes;
use tonic::{Request, Response, Status, async_trait};

use super::etcd_server::{EtcdServer, RpcResult};
use super::waiters::ImpersonatingKvClient;
use crate::etcd::r#gen::etcdserverpb as keys;
use crate::etcd::r#gen::v3lockpb as pb;

#[async_trait]
impl pb::lock_server::Lock for EtcdServer {
    /// Responds once the caller holds the lock. The lock is held until its lease expires or its key is deleted.
    async fn lock(&self, request: Request<pb::LockRequest>) -> RpcResult<pb::LockResponse> {
        let (caller, pb::LockRequest { name, lease }) = ImpersonatingKvClient::from_request(self, request);
        let entry = caller.enqueue(&name, lease, Bytes::new()).await?;
        let cleanup = caller.cleanup_guard(&entry);
        caller.wait_for_predecessors(&name, entry.revision).await?;
        // Check that the caller's key still exists, because its lease may have expired while waiting for the lock.
        let own = keys::RangeRequest { key: entry.key.clone(), ..keys::RangeRequest::default() };
        let own = caller.range(own).await?;
        if own.kvs.is_empty() {
            return Err(Status::unknown("mutex: session is expired"));
        }
        cleanup.cancel();
        Ok(Response::new(pb::LockResponse { header: own.header, key: entry.key }))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> RpcResult<pb::UnlockResponse> {
        let (caller, request) = ImpersonatingKvClient::from_request(self, request);
        Ok(Response::new(pb::UnlockResponse { header: caller.delete(request.key).await? }))
    }
}
