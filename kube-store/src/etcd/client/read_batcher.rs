//! Batches concurrent single-key reads into one etcd transaction.

use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::{MemberRouter, encode_grpc_message, should_fail_over};
use crate::etcd::r#gen::etcdserverpb as pb;

/// The gRPC paths of the two methods that make up nearly all traffic.
const RANGE_PATH: &str = "/etcdserverpb.KV/Range";
pub(in crate::etcd) const TXN_PATH: &str = "/etcdserverpb.KV/Txn";

/// The maximum number of read requests in flight. Further reads queue until one finishes, and are then sent
/// as a batch.
const MAX_IN_FLIGHT: usize = 2;
/// The maximum number of reads in a batch. etcd allows 128 operations per transaction.
const MAX_BATCH_SIZE: usize = 64;

type RangeResult = Result<pb::RangeResponse, Status>;
type QueuedRead = (pb::RangeRequest, oneshot::Sender<RangeResult>);

/// Queues single-key reads and sends them in batches, because an RPC costs both sides far more than the read
/// itself.
#[derive(Debug, Default)]
pub(in crate::etcd) struct ReadBatcher(Mutex<ReadQueue>);

#[derive(Debug, Default)]
struct ReadQueue {
    in_flight: usize,
    reads: Vec<QueuedRead>,
}

/// A permit for one in-flight request. Dropping it, also on cancellation, sends the next queued batch.
struct InFlightReadPermit {
    batcher: Arc<ReadBatcher>,
    router: MemberRouter,
}

impl ReadBatcher {
    /// Reads one key. The read is linearizable even if it is batched.
    pub(in crate::etcd) async fn read(
        self: &Arc<Self>,
        router: &MemberRouter,
        request: pb::RangeRequest,
    ) -> RangeResult {
        let response = {
            let mut queue = self.0.lock();
            if queue.in_flight < MAX_IN_FLIGHT {
                queue.in_flight += 1;
                None
            } else {
                let (sender, receiver) = oneshot::channel();
                queue.reads.push((request.clone(), sender));
                Some(receiver)
            }
        };
        let Some(response) = response else {
            // The permit is in a task of its own, since a caller that stops polling would keep it from all others. A
            // watch stream does that when its reader is slow.
            let permit = InFlightReadPermit { batcher: Arc::clone(self), router: router.clone() };
            let task = tokio::spawn(async move { permit.read(request).await });
            return AbortOnDropHandle::new(task).await.unwrap_or_else(|_| Err(closed()));
        };
        response.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Takes the next batch of queued reads. If there is none, releases the permit and returns `None`.
    fn next_batch(&self) -> Option<Vec<QueuedRead>> {
        let mut queue = self.0.lock();
        queue.reads.retain(|(_, sender)| !sender.is_closed());
        if queue.reads.is_empty() {
            queue.in_flight -= 1;
            return None;
        }
        let count = queue.reads.len().min(MAX_BATCH_SIZE);
        Some(queue.reads.drain(..count).collect())
    }
}

impl InFlightReadPermit {
    async fn read(self, request: pb::RangeRequest) -> RangeResult {
        range(&self.router, request).await
    }
}

impl Drop for InFlightReadPermit {
    fn drop(&mut self) {
        let Some(reads) = self.batcher.next_batch() else { return };
        let permit = Self { batcher: Arc::clone(&self.batcher), router: self.router.clone() };
        // If the tokio runtime is gone, no caller is waiting for the queued reads, so they need not be sent.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { run_batch(&permit.router, reads).await });
        }
    }
}

fn closed() -> Status {
    Status::unavailable("etcd client is closed")
}

/// Executes a batch of reads and sends each result to its caller.
async fn run_batch(router: &MemberRouter, reads: Vec<QueuedRead>) {
    match read_in_txn(router, &reads).await {
        Ok(responses) if responses.len() == reads.len() => {
            for ((_, sender), response) in reads.into_iter().zip(responses) {
                // Ignore a failed send: the caller of the read may have been cancelled.
                let _ = sender.send(Ok(response));
            }
        }
        Err(status) if should_fail_over(&status) => {
            for (_, sender) in reads {
                let _ = sender.send(Err(status.clone()));
            }
        }
        // Retry each read separately, so that one bad request does not fail the others.
        _ => {
            let retries = reads.into_iter().map(|(request, sender)| async {
                let _ = sender.send(range(router, request).await);
            });
            join_all(retries).await;
        }
    }
}

async fn read_in_txn(router: &MemberRouter, reads: &[QueuedRead]) -> Result<Vec<pb::RangeResponse>, Status> {
    if let [(request, _)] = reads {
        return Ok(vec![range(router, request.clone()).await?]);
    }
    let read = |(request, _): &QueuedRead| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestRange(request.clone())),
    };
    let request = pb::TxnRequest { success: reads.iter().map(read).collect(), ..pb::TxnRequest::default() };
    let pb::TxnResponse { header, responses, .. } =
        router.read(TXN_PATH, encode_grpc_message(&request)).await?;
    let found = responses.into_iter().filter_map(|response| match response.response {
        Some(pb::response_op::Response::ResponseRange(range)) => Some(pb::RangeResponse { header, ..range }),
        _ => None,
    });
    Ok(found.collect())
}

/// Sends a single Range request without batching.
pub(in crate::etcd) async fn range(router: &MemberRouter, request: pb::RangeRequest) -> RangeResult {
    router.read(RANGE_PATH, encode_grpc_message(&request)).await
}
