//! Reads that come at the same time, as one question.

use std::sync::Arc;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tonic::Status;

use super::{Way, framed, is_lost};
use crate::etcd::r#gen::etcdserverpb as pb;

/// The two calls that nearly all are.
const RANGE: &str = "/etcdserverpb.KV/Range";
pub(in crate::etcd) const TXN: &str = "/etcdserverpb.KV/Txn";

/// How many questions are under way at once. Reads that come meanwhile wait for the end of one, and then go together.
const QUESTIONS: usize = 2;
/// How many reads make one question; etcd takes 128.
const TOGETHER: usize = 64;

type Answer = Result<pb::RangeResponse, Status>;
type Read = (pb::RangeRequest, oneshot::Sender<Answer>);

/// The reads of single keys that wait. Each call costs both sides far more than what it reads, so that many at once are cheaper as one.
#[derive(Debug, Default)]
pub(in crate::etcd) struct Reads(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    questions: usize,
    reads: Vec<Read>,
}

/// The right to ask a question. Its end passes it on to those who wait, also when nobody wants the answer any more.
struct Turn {
    reads: Arc<Reads>,
    way: Way,
}

impl Reads {
    /// Reads one key, as it is at some moment from now on.
    pub(in crate::etcd) async fn ask(self: &Arc<Self>, way: &Way, request: pb::RangeRequest) -> Answer {
        let answer = {
            let mut waiting = self.0.lock();
            if waiting.questions < QUESTIONS {
                waiting.questions += 1;
                None
            } else {
                let (sender, receiver) = oneshot::channel();
                waiting.reads.push((request.clone(), sender));
                Some(receiver)
            }
        };
        let Some(answer) = answer else {
            let _turn = Turn { reads: Arc::clone(self), way: way.clone() };
            return range(way, request).await;
        };
        answer.await.unwrap_or_else(|_| Err(Status::unavailable("etcd client is closed")))
    }

    /// Those who go next; `None`: nobody waits, and there is a question less.
    fn next(&self) -> Option<Vec<Read>> {
        let mut waiting = self.0.lock();
        waiting.reads.retain(|(_, sender)| !sender.is_closed());
        if waiting.reads.is_empty() {
            waiting.questions -= 1;
            return None;
        }
        let count = waiting.reads.len().min(TOGETHER);
        Some(waiting.reads.drain(..count).collect())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(reads) = self.reads.next() else { return };
        let turn = Self { reads: Arc::clone(&self.reads), way: self.way.clone() };
        // Without a runtime nobody waits any more.
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move { answer(&turn.way, reads).await });
        }
    }
}

/// Asks for several keys, each for whoever wants it.
async fn answer(way: &Way, reads: Vec<Read>) {
    match together(way, &reads).await {
        Ok(answers) if answers.len() == reads.len() => {
            for ((_, sender), answer) in reads.into_iter().zip(answers) {
                // Somebody may have lost interest.
                let _ = sender.send(Ok(answer));
            }
        }
        Err(status) if is_lost(&status) => {
            for (_, sender) in reads {
                let _ = sender.send(Err(status.clone()));
            }
        }
        // What is wrong with one of them is not the others' concern.
        _ => {
            let alone = reads.into_iter().map(|(request, sender)| async {
                let _ = sender.send(range(way, request).await);
            });
            join_all(alone).await;
        }
    }
}

async fn together(way: &Way, reads: &[Read]) -> Result<Vec<pb::RangeResponse>, Status> {
    if let [(request, _)] = reads {
        return Ok(vec![range(way, request.clone()).await?]);
    }
    let read = |(request, _): &Read| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestRange(request.clone())),
    };
    let request = pb::TxnRequest { success: reads.iter().map(read).collect(), ..pb::TxnRequest::default() };
    let pb::TxnResponse { header, responses, .. } = way.read(TXN, framed(&request)).await?;
    let found = responses.into_iter().filter_map(|response| match response.response {
        Some(pb::response_op::Response::ResponseRange(range)) => Some(pb::RangeResponse { header, ..range }),
        _ => None,
    });
    Ok(found.collect())
}

/// Asks for a range by itself.
pub(in crate::etcd) async fn range(way: &Way, request: pb::RangeRequest) -> Answer {
    way.read(RANGE, framed(&request)).await
}
