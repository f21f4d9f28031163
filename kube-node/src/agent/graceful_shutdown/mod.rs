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
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{mpsc, watch};

use self::plan::{PodProgress, PodShutdown, STATUS_FLUSH_TIMEOUT, ShutdownSchedule, ShutdownStep};
use crate::{
    Clock, ShutdownGrace, ShutdownPolicy,
    config::Config,
    pod::{
        mirror::is_static,
        termination::{NODE_SHUTDOWN_MESSAGE, PodTermination, TerminationReason},
        uid::PodUid,
    },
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

/// A message to the pod dispatcher.
#[derive(Debug)]
pub(super) enum ShutdownRequest {
    /// Ends a pod for good.
    Terminate { uid: PodUid, termination: PodTermination },
    /// Stops a pod within `grace` seconds, and keeps it stopped.
    Suspend { uid: PodUid, grace: i64 },
    /// Lets the suspended pods run again.
    ResumeAll,
}

/// Waits for a node shutdown and terminates pods gracefully, like upstream's node shutdown manager.
pub(super) struct ShutdownManager {
    pub(super) source: Option<Arc<dyn ShutdownSource>>,
    pub(super) config: Arc<Config>,
    pub(super) clock: Clock,
    pub(super) events: KubeletEventRecorder,
    pub(super) table: PodTable,
    pub(super) stages: PodTerminationTracker,
    pub(super) requests: mpsc::Sender<ShutdownRequest>,
    /// Whether the node is shutting down.
    pub(super) shutting_down: watch::Sender<bool>,
}

impl ShutdownManager {
    /// Watches the shutdown source, resubscribing on failure. Never returns.
    pub(super) async fn run(self) {
        let Some(source) = &self.source else { return std::future::pending().await };
        if self.config.shutdown_grace.is_none() {
            tracing::debug!("graceful node shutdown is disabled, because no grace period is configured");
            return std::future::pending().await;
        }

        let needed_delay = self.config.shutdown_grace.total().saturating_add(STATUS_FLUSH_TIMEOUT);
        let mut last_logged = String::new();
        loop {
            match source.follow(needed_delay).await {
                Ok(notifications) => {
                    last_logged.clear();
                    self.handle_events(notifications).await;
                }
                Err(error) => {
                    // Log each distinct error only once: a missing shutdown source is unlikely to appear soon.
                    let text = error.to_string();
                    if text != last_logged {
                        tracing::warn!(%error, "no shutdown notifications: graceful node shutdown is unavailable");
                        last_logged = text;
                    }
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Handles notifications until their stream ends.
    async fn handle_events(&self, mut notifications: BoxStream<'static, ShutdownEvent>) {
        // The termination runs beside the notifications, so that a cancellation can interrupt it.
        let mut termination: OptionFuture<BoxFuture<'_, ()>> = None.into();
        loop {
            tokio::select! {
                next = notifications.next() => match next {
                    Some(ShutdownEvent::Begins(hold)) => {
                        termination = Some(self.begin(&self.config.shutdown_grace, |_| true, hold)).into();
                    }
                    Some(ShutdownEvent::Stops { hold, max_grace_period }) => {
                        let grace = ShutdownGrace::each(max_grace_period);
                        termination = Some(self.begin(&grace, |pod| !is_static(pod), hold)).into();
                    }
                    Some(ShutdownEvent::CalledOff) => {
                        self.announce("Shutdown manager detected shutdown cancellation");
                        self.shutting_down.send_replace(false);
                        termination = None.into();
                        self.send(ShutdownRequest::ResumeAll).await;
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

    /// Starts a shutdown, and returns the termination of the pods that it `includes`.
    fn begin(
        &self,
        grace: &ShutdownGrace,
        includes: fn(&Pod) -> bool,
        hold: ShutdownHold,
    ) -> BoxFuture<'_, ()> {
        self.announce("Shutdown manager detected shutdown event");
        self.shutting_down.send_replace(true);

        // The schedule needs only the current pods, because the flag keeps later ones from starting.
        let mut pods = self.table.all();
        pods.retain(|pod| includes(pod));
        Box::pin(self.terminate_pods(ShutdownSchedule::new(grace, &pods), hold))
    }

    fn announce(&self, message: &str) {
        tracing::info!("{message}");
        self.events.node(&self.config.node_name, Level::Normal, "Shutdown", message.to_owned());
    }

    /// Terminates the pods of `schedule`, then releases `hold` so that the shutdown can proceed.
    async fn terminate_pods(&self, mut schedule: ShutdownSchedule, hold: ShutdownHold) {
        let mut stages = self.stages.subscribe();
        loop {
            let current = stages.borrow_and_update().clone();
            match schedule.next_step(self.clock.now(), |uid| self.progress(current.get(uid).copied())) {
                ShutdownStep::Terminate(pods) => {
                    tracing::debug!(
                        pods = pods.len(),
                        "terminating the next priority group for the shutdown"
                    );
                    for pod in pods {
                        self.send(self.request_for(pod)).await;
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

    /// Translates a pod's termination stage. A pod has none if it has no worker.
    fn progress(&self, stage: Option<PodTerminationStage>) -> PodProgress {
        use PodTerminationStage::{Running, Settled, Suspended, Terminated};

        match stage {
            Some(Running) => PodProgress::Terminating,
            // A CSI driver of a higher priority has yet to unmount the pod's volumes.
            Some(Terminated) if self.config.shutdown_policy == ShutdownPolicy::Fail => {
                PodProgress::Terminating
            }
            Some(Terminated | Suspended { is_reported: false }) => PodProgress::Reporting,
            Some(Settled | Suspended { is_reported: true }) | None => PodProgress::Done,
        }
    }

    fn request_for(&self, pod: PodShutdown) -> ShutdownRequest {
        if self.config.shutdown_policy == ShutdownPolicy::Suspend {
            return ShutdownRequest::Suspend { uid: pod.uid, grace: pod.grace_seconds };
        }

        let termination = PodTermination {
            reason: TerminationReason::NodeShutdown,
            message: NODE_SHUTDOWN_MESSAGE.to_owned(),
            grace: Some(pod.grace_seconds),
            is_disruption: true,
        };
        ShutdownRequest::Terminate { uid: pod.uid, termination }
    }

    async fn send(&self, request: ShutdownRequest) {
        // The receiver is closed when the kubelet shuts down.
        let _closed = self.requests.send(request).await;
    }
}
