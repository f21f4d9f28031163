//! etcd's `KV` and `Watch` gRPC services, translated to store operations.

use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, async_trait};

use super::alarm::SpaceUsage;
use super::auth::{RequiredAccess, StreamCredentials};
use super::etcd_server::{EtcdServer, RpcResult, not_supported_for_learner, response_mismatch};
use super::metrics::GaugeGuard;
use super::{check, convert, watch};
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::{Error, LeaseRequest, Op, OpResult, Precondition, TxnRequest, TxnResponse};

impl EtcdServer {
    /// Executes a transaction, checking alarms first and raising `NOSPACE` if the quota is exceeded.
    async fn execute_txn(&self, request: TxnRequest, usage: SpaceUsage) -> Result<TxnResponse, Status> {
        self.alarms.check(usage).await?;

        let start = Instant::now();
        let pending = GaugeGuard::new(&self.metrics.pending);
        let result = self.store.txn(request).await;
        drop(pending);
        self.metrics.record_write(&result, start.elapsed(), self.config.slow);

        if let Err(Error::NoSpace { .. }) = result {
            self.alarms.activate_no_space().await?;
        }
        result.map_err(convert::status)
    }

    async fn execute_op(&self, op: Op) -> Result<OpResult, Status> {
        let usage = if matches!(op, Op::Put(_)) { SpaceUsage::Grows } else { SpaceUsage::DoesNotGrow };
        let mut response = self.execute_txn(TxnRequest::of([op]), usage).await?;
        response.results.pop().ok_or_else(|| Status::internal("store returned no result"))
    }

    /// Adjusts a Put error to match etcd. If both the key and the lease are missing, etcd's Put reports the
    /// lease, whereas a transaction reports the key.
    async fn refine_put_error(&self, lease: i64, rejection: Status) -> Status {
        if lease == 0 || rejection.code() != Code::InvalidArgument {
            return rejection;
        }
        match self.store.lease(LeaseRequest::TimeToLive { id: lease }).await {
            Err(error @ Error::Precondition(Precondition::LeaseNotFound(_))) => convert::status(error),
            _ => rejection,
        }
    }
}

/// Whether any branch of a transaction, including nested ones, has a put.
fn has_put(request: &TxnRequest) -> bool {
    request.success.iter().chain(&request.failure).any(|op| match op {
        Op::Put(_) => true,
        Op::Txn(txn) => has_put(txn),
        Op::Range(_) | Op::Delete(_) => false,
    })
}

#[async_trait]
impl pb::kv_server::Kv for EtcdServer {
    async fn range(&self, request: Request<pb::RangeRequest>) -> RpcResult<pb::RangeResponse> {
        // Here and in the other methods, an invalid request is reported ahead of a failed authentication.
        let caller = self.caller(&request).await;
        let request = request.into_inner();
        check::range(&request)?;
        if !request.serializable && self.group.is_learner() {
            return Err(not_supported_for_learner());
        }

        let caller = caller?;
        if !caller.is_auth_disabled() {
            self.auth.require(&caller, RequiredAccess::for_range(&request)).await?;
        }
        self.alarms.check(SpaceUsage::DoesNotGrow).await?;

        let serializable = request.serializable;
        let request = convert::range_request(request);
        let response = if serializable {
            self.group.range_serializable(&*self.store, request).await
        } else {
            self.store.range(request).await
        };
        self.metrics.record_read(&response, serializable);

        let response = response.map_err(convert::status)?;
        Ok(Response::new(convert::range_response(self.group.header_fields(), response)))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> RpcResult<pb::PutResponse> {
        let caller = self.caller(&request).await;
        let request = request.into_inner();
        check::put(&request)?;
        let caller = caller?;
        if !caller.is_auth_disabled() {
            self.auth.require(&caller, RequiredAccess::for_put(&request)).await?;
        }
        let lease = request.lease;
        match self.execute_op(convert::put_request(request).into()).await {
            Ok(OpResult::Put(put)) => {
                Ok(Response::new(convert::put_response(self.group.header_fields(), put)))
            }
            Ok(_) => Err(response_mismatch()),
            Err(rejection) => Err(self.refine_put_error(lease, rejection).await),
        }
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> RpcResult<pb::DeleteRangeResponse> {
        let caller = self.caller(&request).await;
        let request = request.into_inner();
        check::delete(&request)?;
        let caller = caller?;
        if !caller.is_auth_disabled() {
            self.auth.require(&caller, RequiredAccess::for_delete(&request)).await?;
        }
        match self.execute_op(convert::delete_request(request).into()).await? {
            OpResult::Delete(delete) => {
                Ok(Response::new(convert::delete_response(self.group.header_fields(), delete)))
            }
            _ => Err(response_mismatch()),
        }
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> RpcResult<pb::TxnResponse> {
        let caller = self.caller(&request).await;
        let request = request.into_inner();
        check::txn(&request, self.config.max_txn_ops)?;
        let caller = caller?;
        if !caller.is_auth_disabled() {
            self.auth.require(&caller, RequiredAccess::for_txn(&request)).await?;
        }

        let request = convert::txn_request(request);
        let usage = if has_put(&request) { SpaceUsage::Grows } else { SpaceUsage::DoesNotGrow };
        let result = self.execute_txn(request, usage).await?;
        Ok(Response::new(convert::txn_response(self.group.header_fields(), result)))
    }

    async fn compact(&self, request: Request<pb::CompactionRequest>) -> RpcResult<pb::CompactionResponse> {
        self.caller(&request).await?.require_root()?;
        self.alarms.check(SpaceUsage::DoesNotGrow).await?;

        let start = Instant::now();
        self.store.compact(request.into_inner().revision).await.map_err(convert::status)?;
        self.metrics.record_compaction(start.elapsed(), (self.config.clock)());
        Ok(Response::new(pb::CompactionResponse { header: self.header().await? }))
    }
}

#[async_trait]
impl pb::watch_server::Watch for EtcdServer {
    type WatchStream = watch::WatchResponseStream;

    async fn watch(
        &self,
        request: Request<tonic::Streaming<pb::WatchRequest>>,
    ) -> RpcResult<Self::WatchStream> {
        let guard = StreamCredentials::new(self, &request);
        // Reject a stream with an invalid token immediately.
        guard.caller().await?;
        Ok(Response::new(watch::serve_tonic_stream(self.clone(), guard, request.into_inner())))
    }
}
