//! What makes a run repeatable.
//!
//! tokio wakes the branches of `select!` and the receivers of a `watch` channel in a random order, which stable Rust can't seed. So the order
//! of tasks is left alone, and that of their effects is fixed: components act only by requests, and those are let through one at a time,
//! sorted. A paused clock moves only when every task waits, so one millisecond later all consequences of the last request have happened.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::clients::Transport;

/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);
/// Requests that may be on their way to the queue; further callers wait.
const BACKLOG: usize = 1024;

/// When a request was made, and then by whom, how, where to and with what.
type Rank = (Instant, String, String, Bytes);
type Ticket = (Rank, oneshot::Sender<()>);

pub(super) fn one_at_a_time(next: Transport) -> Transport {
    let (tickets, queue) = mpsc::channel(BACKLOG);
    tokio::spawn(release(queue));
    Arc::new(move |user, request| {
        let (tickets, next) = (tickets.clone(), next.clone());
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            // A client's body is in memory.
            let body = body.collect_bytes().await.unwrap_or_default();
            let rank =
                (Instant::now(), user.name.clone(), format!("{} {}", parts.method, parts.uri), body.clone());
            let (go, turn) = oneshot::channel();
            // Both fail only when the runtime ends.
            let _ = tickets.send((rank, go)).await;
            let _ = turn.await;
            next(user, Request::from_parts(parts, body.into())).await
        })
    })
}

async fn release(mut queue: mpsc::Receiver<Ticket>) {
    let mut waiting = BTreeMap::<Rank, Vec<oneshot::Sender<()>>>::new();
    loop {
        if waiting.is_empty() {
            let Some((rank, go)) = queue.recv().await else { return };
            waiting.entry(rank).or_default().push(go);
        }
        tokio::time::sleep(TICK).await;
        while let Ok((rank, go)) = queue.try_recv() {
            waiting.entry(rank).or_default().push(go);
        }
        // Requests that are the same in everything go together: their order can't matter.
        for go in waiting.pop_first().into_iter().flat_map(|(_, same)| same) {
            let _abandoned = go.send(());
        }
    }
}
