//! Batches concurrent single-key reads into one etcd transaction.

use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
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
        let (sender, response) = oneshot::channel();
        let has_permit = self.enqueue((request, sender));
        if has_permit {
            self.send_next_batch(router);
        }
        response.await.unwrap_or_else(|_| Err(closed()))
    }

    /// Queues a read, and returns whether it took a free permit.
    fn enqueue(&self, read: QueuedRead) -> bool {
        let mut queue = self.0.lock();
        queue.reads.push(read);
        if queue.in_flight >= MAX_IN_FLIGHT {
            return false;
        }
        queue.in_flight += 1;
        true
    }

    /// Uses a permit for the next batch. That runs in a task of its own, since a caller that stops polling would keep
    /// the permit from all others. A watch stream does that when its reader is slow.
    fn send_next_batch(self: &Arc<Self>, router: &MemberRouter) {
        let Some(reads) = self.next_batch() else { return };
        let permit = InFlightReadPermit { batcher: Arc::clone(self), router: router.clone() };
        // If the tokio runtime is gone, no caller is waiting for the queued reads, so they need not be sent.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { run_batch(&permit.router, reads).await });
        }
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

impl Drop for InFlightReadPermit {
    fn drop(&mut self) {
        self.batcher.send_next_batch(&self.router);
    }
}

fn closed() -> Status {
    Status::unavailable("etcd client is closed")
}

/// Executes a batch of reads and sends each result to its caller. Gives up once all callers are gone.
async fn run_batch(router: &MemberRouter, reads: Vec<QueuedRead>) {
    let (requests, mut senders): (Vec<_>, Vec<_>) = reads.into_iter().unzip();
    let all_cancelled = async {
        for sender in &mut senders {
            sender.closed().await;
        }
    };
    let results = tokio::select! {
        biased;
        results = read_all(router, requests) => results,
        () = all_cancelled => return,
    };

    for (sender, result) in senders.into_iter().zip(results) {
        // Ignore a failed send: the caller of the read may have been cancelled.
        let _ = sender.send(result);
    }
}

async fn read_all(router: &MemberRouter, requests: Vec<pb::RangeRequest>) -> Vec<RangeResult> {
    if requests.len() > 1 {
        match read_in_txn(router, &requests).await {
            Ok(responses) if responses.len() == requests.len() => {
                return responses.into_iter().map(Ok).collect();
            }
            Err(status) if should_fail_over(&status) => return vec![Err(status); requests.len()],
            // Retry each read separately, so that one bad request does not fail the others.
            _ => {}
        }
    }
    join_all(requests.into_iter().map(|request| range(router, request))).await
}

async fn read_in_txn(
    router: &MemberRouter,
    reads: &[pb::RangeRequest],
) -> Result<Vec<pb::RangeResponse>, Status> {
    let success = reads
        .iter()
        .map(|read| pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(read.clone())) })
        .collect();
    let request = pb::TxnRequest { success, ..pb::TxnRequest::default() };
    let pb::TxnResponse { header, responses, .. } =
        router.read(TXN_PATH, encode_grpc_message(&request)).await?;

    // A nested response has no complete header of its own, so each gets the transaction's.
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
