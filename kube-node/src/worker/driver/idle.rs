//! The idle phase between syncs: the events that wake a pod worker, and how it minimizes memory while it waits.

use std::sync::{Arc, LazyLock};

use futures::stream::{FuturesUnordered, StreamExt};
use k8s_openapi::api::core::v1::Pod;
use tokio::{
    sync::{Notify, watch},
    task::JoinError,
    time::Instant,
};

use super::PodWorker;
use crate::{
    objects::ObjectWatch,
    pod::{observed::PodOperationKey, spec::containers, stored::CompressiblePod},
    probe::ProbeResult,
    worker::{ApiPodState, PodUpdate, ops::PodOperationResult, probes::apply_probe_result},
};

/// The empty Pod that all pod workers share while their own pod is compressed.
static PLACEHOLDER_POD: LazyLock<Arc<Pod>> = LazyLock::new(Arc::default);

/// The event that wakes a pod worker.
pub(super) enum WakeupReason {
    Update(PodUpdate),
    /// The runtime's state may have changed.
    RuntimeEvent,
    Timer,
    OperationDone(Result<(Option<PodOperationKey>, PodOperationResult), JoinError>),
    Probe(ProbeResult),
    /// An API object that one of the pod's volumes uses has changed.
    VolumeSourceChanged,
}

/// The work that a pod worker does after waking up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WakeupAction {
    Sync,
    /// Query the runtime, and sync only if something changed. Most runtime events are caused by the worker's
    /// own actions.
    Observe,
    ObserveAndSync,
}

impl PodWorker {
    /// Waits for the next wakeup. Returns `None` if the update channel has closed. If this future is
    /// cancelled, the worker may be left with the placeholder pod.
    pub(super) async fn idle(
        &mut self,
        updates: &mut watch::Receiver<PodUpdate>,
        runtime_event: &Notify,
        until: Instant,
    ) -> Option<WakeupReason> {
        let packed = self.pack(updates);
        let wakeup = self.next_wakeup(updates, runtime_event, until).await?;
        packed.inspect(|pod| self.unpack(pod));
        if let WakeupReason::OperationDone(Ok((_, PodOperationResult::Reported(Ok(response))))) = &wakeup {
            Box::pin(self.await_watch_echo(updates, response)).await;
        }
        Some(wakeup)
    }

    /// Drops the decoded pod to save memory, if no operation is running and the status is fully reported.
    fn pack(&mut self, updates: &watch::Receiver<PodUpdate>) -> Option<CompressiblePod> {
        let ApiPodState::Pod(kept) = updates.borrow().state.clone() else { return None };
        if !self.ops.is_empty()
            || !Arc::ptr_eq(&self.pod, &self.api_pod)
            || !kept.pack(&self.api_pod, &self.context.model)
        {
            return None;
        }
        self.pod = PLACEHOLDER_POD.clone();
        self.api_pod = PLACEHOLDER_POD.clone();
        self.containers = Arc::default();
        // Clone the worker's state to release the spare capacity that emptied maps keep.
        self.memory = self.memory.clone();
        self.starts = self.starts.clone();
        Some(kept)
    }

    fn unpack(&mut self, kept: &CompressiblePod) {
        self.api_pod = kept.get();
        self.pod = Arc::clone(&self.api_pod);
        self.containers = Arc::new(containers(&self.api_pod));
    }

    async fn next_wakeup(
        &mut self,
        updates: &mut watch::Receiver<PodUpdate>,
        runtime_event: &Notify,
        until: Instant,
    ) -> Option<WakeupReason> {
        // A random order would make the reported statuses differ between runs with one seed.
        Some(tokio::select! {
            biased;
            changed = updates.changed() => WakeupReason::Update(changed.map(|()| updates.borrow_and_update().clone()).ok()?),
            Some(joined) = self.ops.join_next() => WakeupReason::OperationDone(joined),
            Some(probe_result) = self.probes.next_result() => WakeupReason::Probe(probe_result),
            () = volume_source_changed(&mut self.changes) => WakeupReason::VolumeSourceChanged,
            () = runtime_event.notified() => WakeupReason::RuntimeEvent,
            () = tokio::time::sleep_until(until) => WakeupReason::Timer,
        })
    }

    /// Applies a wakeup to the worker's state, and returns what to do next.
    pub(super) fn handle_wakeup(&mut self, wakeup: WakeupReason) -> WakeupAction {
        let next = match &wakeup {
            WakeupReason::Update(_) | WakeupReason::Probe(_) => WakeupAction::Sync,
            WakeupReason::OperationDone(Ok((
                _,
                PodOperationResult::Reported(Ok(_)) | PodOperationResult::Mounted(Ok(_)),
            ))) => WakeupAction::Sync,
            WakeupReason::RuntimeEvent => WakeupAction::Observe,
            WakeupReason::OperationDone(_) | WakeupReason::Timer | WakeupReason::VolumeSourceChanged => {
                WakeupAction::ObserveAndSync
            }
        };
        match wakeup {
            WakeupReason::Update(update) => self.apply_update(update),
            WakeupReason::RuntimeEvent | WakeupReason::Timer => {}
            WakeupReason::OperationDone(Ok((busy, outcome))) => self.handle_outcome(busy, outcome),
            // A panicked operation leaves unknown state, so propagate the panic and let a new worker observe
            // everything again.
            WakeupReason::OperationDone(Err(error)) if error.is_panic() => {
                std::panic::resume_unwind(error.into_panic())
            }
            WakeupReason::OperationDone(Err(_)) => self.clear_aborted_starts(),
            WakeupReason::Probe(probe_result) => {
                apply_probe_result(&probe_result, &self.containers, &self.observed, &mut self.memory)
            }
            WakeupReason::VolumeSourceChanged => {
                (self.memory.mount_retry, self.volumes_outdated) = (None, true)
            }
        }
        next
    }
}

/// Waits until one of the API objects behind the pod's volumes changes.
async fn volume_source_changed(changes: &mut [(Arc<ObjectWatch>, watch::Receiver<u64>)]) {
    let waiting = changes.iter_mut().map(|(_, version)| async {
        if version.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    });
    if waiting.len() == 0 || waiting.collect::<FuturesUnordered<_>>().next().await.is_none() {
        std::future::pending::<()>().await;
    }
}
