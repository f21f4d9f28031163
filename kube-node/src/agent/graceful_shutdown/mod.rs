//! Graceful node shutdown: terminates the node's pods in priority order.
//!
//! `plan` computes the termination order, and this module does the I/O.

mod plan;
mod switch;

use std::{sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::BoxStream,
};
use tokio::sync::{mpsc, watch};

use self::plan::{STATUS_FLUSH_TIMEOUT, ShutdownSchedule, ShutdownStep};
use super::eviction::EvictionRequest;
use crate::{
    Clock,
    config::Config,
    pod::termination::{PodTermination, TerminationReason},
    seam::{ShutdownEvent, ShutdownHold, ShutdownSource},
    state::{
        events::{KubeletEventRecorder, Level},
        pod_table::PodTable,
        termination_stages::{PodTerminationStage, PodTerminationTracker},
    },
};

pub use switch::ShutdownSwitch;

/// The delay before resubscribing to node shutdown notifications after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Waits for a node shutdown and terminates pods gracefully, like upstream's node shutdown manager.
pub(super) struct ShutdownManager {
    pub(super) source: Option<Arc<dyn ShutdownSource>>,
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) events: KubeletEventRecorder,
    pub(super) table: PodTable,
    pub(super) stages: PodTerminationTracker,
    pub(super) requests: mpsc::Sender<EvictionRequest>,
    /// Whether the node is shutting down.
    pub(super) shutting_down: watch::Sender<bool>,
}

impl ShutdownManager {
    /// Watches the shutdown source, resubscribing on failure. Never returns.
    pub(super) async fn run(self) {
        let source = self.source.as_ref().filter(|_| !self.config.shutdown_grace.is_none());
        let Some(source) = source else { return std::future::pending().await };
        let needed = self.config.shutdown_grace.total().saturating_add(STATUS_FLUSH_TIMEOUT);
        let mut last_error = String::new();
        loop {
            match source.follow(needed).await {
                Ok(notifications) => {
                    last_error.clear();
                    self.handle_events(notifications).await;
                }
                // Log each distinct error only once: a missing shutdown source is unlikely to appear soon.
                Err(error) if last_error != error.to_string() => {
                    last_error = error.to_string();
                    tracing::warn!(%error, "no shutdown notifications: graceful node shutdown is unavailable");
                }
                Err(_) => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn handle_events(&self, mut notifications: BoxStream<'static, ShutdownEvent>) {
        let mut termination: OptionFuture<BoxFuture<'_, ()>> = None.into();
        loop {
            tokio::select! {
                next = notifications.next() => match next {
                    Some(ShutdownEvent::Begins(hold)) => {
                        self.set_shutting_down(true, "Shutdown manager detected shutdown event");
                        termination = Some(Box::pin(self.terminate_pods(hold)) as BoxFuture<'_, ()>).into();
                    }
                    Some(ShutdownEvent::CalledOff) => {
                        self.set_shutting_down(false, "Shutdown manager detected shutdown cancellation");
                        termination = None.into();
                    }
                    Some(_) => {}
                    None => break,
                },
                Some(()) = &mut termination => termination = None.into(),
            }
        }
        // The shutdown may stop the notification source first, so finish terminating the pods anyway.
        termination.await;
    }

    fn set_shutting_down(&self, closing: bool, message: &str) {
        tracing::info!(closing, "{message}");
        self.events.node(&self.config.node_name, Level::Normal, "Shutdown", message.to_owned());
        self.shutting_down.send_replace(closing);
    }

    /// Terminates all pods, then releases `hold` so that the shutdown can proceed.
    async fn terminate_pods(&self, hold: ShutdownHold) {
        let mut stages = self.stages.subscribe();
        let pods: Vec<_> = self.table.all();
        let mut schedule = ShutdownSchedule::new(&self.config.shutdown_grace, &pods);
        loop {
            let is_terminating = {
                let stages = stages.borrow_and_update().clone();
                move |uid: &str| stages.get(uid).is_some_and(|stage| *stage != PodTerminationStage::Settled)
            };
            match schedule.next_step(self.clock.now(), is_terminating) {
                ShutdownStep::Terminate(group) => {
                    for (uid, grace) in group {
                        self.terminate_pod(uid, grace).await;
                    }
                }
                ShutdownStep::Wait(until) => tokio::select! {
                    () = tokio::time::sleep_until(self.clock.instant(until)) => {}
                    _ = stages.changed() => {}
                },
                ShutdownStep::Done => break,
            }
        }
        tracing::info!("pods terminated, node shutdown may proceed");
        drop(hold);
    }

    async fn terminate_pod(&self, uid: String, grace: i64) {
        let message = "Pod was terminated in response to imminent node shutdown.".to_owned();
        let ending = PodTermination {
            reason: TerminationReason::NodeShutdown,
            message,
            grace: Some(grace),
            is_disruption: true,
        };
        // Ignore a failure to send the termination request: the receiver is closed when the kubelet shuts down.
        let _closed = self.requests.send((uid, ending)).await;
    }
}
