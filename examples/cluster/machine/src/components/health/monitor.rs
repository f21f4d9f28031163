//! The loop that keeps the running process's health up to date.

use std::convert::Infallible;
use std::time::Duration;

use jiff::Timestamp;
use kube::Client;
use kube_ctrl_informer::next_poll;
use tokio::time::{Instant, timeout_at};

use super::facts::MachineFacts;
use super::metrics::HealthMetrics;
use super::publish::HealthPublisher;
use super::tracker::{Change, ConditionTracker, Transition};
use super::{HealthBoard, checks, observe};
use crate::host::task::in_task;
use crate::resolve::specs::HealthSpec;

const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Observes the machine, and publishes its health. `client` has the machine's own credentials.
pub(crate) async fn monitor(spec: &HealthSpec, board: &HealthBoard, client: Client) -> Infallible {
    let metrics = HealthMetrics::new(spec, board);
    tokio::select! {
        never = metrics.serve(spec.maintenance.metrics_address()) => never,
        never = Box::pin(follow(spec, board, client, &metrics)) => never,
    }
}

async fn follow(
    spec: &HealthSpec,
    board: &HealthBoard,
    client: Client,
    metrics: &HealthMetrics,
) -> Infallible {
    let mut tracker = ConditionTracker::default();
    let mut publisher = HealthPublisher::new(client.clone(), spec.node_name.clone());

    loop {
        let facts = observe_in_task(spec, &client).await;
        let mut observed = checks::machine(&facts);
        observed.extend(board.reported().conditions);
        metrics.set_store(facts.store.and_then(Result::ok));

        // The board and the log come first, since they work even if the API server does not.
        let transitions = tracker.update(observed, Instant::now(), Timestamp::now());
        board.announce(tracker.announced());
        for transition in &transitions {
            log(transition);
        }
        publisher.enqueue(transitions);

        let health = board.announced();
        let published = facts.api.and_then(Result::ok).and_then(|api| api.published);
        let outcome = observe::within(POLL_INTERVAL, publisher.publish(&health, published.as_ref())).await;
        if let Err(error) = outcome {
            tracing::debug!(%error, "failed to publish the machine's health, retrying");
        }

        // The next round starts at the timeout, or earlier if a reported condition begins or ends.
        let _ = timeout_at(next_poll(POLL_INTERVAL), board.changed()).await;
    }
}

async fn observe_in_task(spec: &HealthSpec, client: &Client) -> MachineFacts {
    let spec = spec.clone();
    let client = client.clone();
    in_task(async move { observe::machine(&spec, Some(&client)).await }).await
}

fn log(Transition { change, condition, .. }: &Transition) {
    let reason = condition.reason.as_str();
    match change {
        Change::Began => tracing::warn!(reason, "{}", condition.message()),
        Change::Persists => {}
        Change::Ended => tracing::info!(reason, "resolved: {}", condition.cause),
    }
}
