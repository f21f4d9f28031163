//! Orders API requests so that test runs are deterministic.
//!
//! tokio wakes `select!` branches and `watch` channel receivers in a random order, which stable Rust cannot
//! seed. So this module orders the tasks' effects instead of the tasks: components act only through API
//! requests, which are released one at a time in sorted order. A paused clock advances only when all tasks
//! are idle, so all effects of a request are complete one millisecond later.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::clients::InProcessTransport;

/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);
/// The capacity of the request channel. Further callers wait.
const QUEUE_CAPACITY: usize = 1024;

/// A request's sort key: its time, user, method and URI, and body.
type RequestSortKey = (Instant, String, String, Bytes);
type QueuedRequest = (RequestSortKey, oneshot::Sender<()>);

pub(super) fn sequential_transport(next: InProcessTransport) -> InProcessTransport {
    let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
    tokio::spawn(release_in_order(queue));
    Arc::new(move |user, request| {
        let (sender, next) = (sender.clone(), next.clone());
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            // Collecting the body does not block, because a client's request body is already in memory.
            let body = body.collect_bytes().await.unwrap_or_default();
            let sort_key =
                (Instant::now(), user.name.clone(), format!("{} {}", parts.method, parts.uri), body.clone());
            let (release_tx, release_rx) = oneshot::channel();
            // The send and the receive fail only when the runtime shuts down.
            let _ = sender.send((sort_key, release_tx)).await;
            let _ = release_rx.await;
            next(user, Request::from_parts(parts, body.into())).await
        })
    })
}

async fn release_in_order(mut queue: mpsc::Receiver<QueuedRequest>) {
    let mut waiting = BTreeMap::<RequestSortKey, Vec<oneshot::Sender<()>>>::new();
    loop {
        if waiting.is_empty() {
            let Some((sort_key, release_tx)) = queue.recv().await else { return };
            waiting.entry(sort_key).or_default().push(release_tx);
        }
        tokio::time::sleep(TICK).await;
        while let Ok((sort_key, release_tx)) = queue.try_recv() {
            waiting.entry(sort_key).or_default().push(release_tx);
        }
        // Identical requests are released together, because their order cannot matter.
        for release_tx in waiting.pop_first().into_iter().flat_map(|(_, identical)| identical) {
            let _abandoned = release_tx.send(());
        }
    }
}
