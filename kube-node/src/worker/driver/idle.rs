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
    pod::{observed::OperationKey, spec::containers, stored::StoredPod},
    probe::ProbeResult,
    worker::{PodState, PodUpdate, ops::OperationResult, probes::apply_probe_result},
};

/// The placeholder that all workers share while their pod is packed.
static PLACEHOLDER_POD: LazyLock<Arc<Pod>> = LazyLock::new(Arc::default);

/// The event that wakes a pod worker.
pub(super) enum Wakeup {
    Update(PodUpdate),
    /// The runtime's state may have changed.
    RuntimeEvent,
    Timer,
    OperationDone(Result<(Option<OperationKey>, OperationResult), JoinError>),
    Probe(ProbeResult),
    /// An API object that one of the pod's volumes uses has changed.
    VolumeSourceChanged,
}

/// The work that a pod worker does after waking up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NextStep {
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
    ) -> Option<Wakeup> {
        let packed = self.pack(updates);
        let wakeup = self.next_wakeup(updates, runtime_event, until).await?;
        packed.inspect(|pod| self.unpack(pod));
        if let Wakeup::OperationDone(Ok((_, OperationResult::Reported(Ok(response))))) = &wakeup {
            Box::pin(self.await_watch_echo(updates, response)).await;
        }
        Some(wakeup)
    }

    /// Drops the decoded pod to save memory, if no operation is running and the status is fully reported.
    fn pack(&mut self, updates: &watch::Receiver<PodUpdate>) -> Option<StoredPod> {
        let PodState::Pod(kept) = updates.borrow().state.clone() else { return None };
        if !self.ops.is_empty()
            || !Arc::ptr_eq(&self.pod, &self.api_pod)
            || !kept.pack(&self.api_pod, &self.context.model)
        {
            return None;
        }
        (self.pod, self.api_pod, self.containers) =
            (PLACEHOLDER_POD.clone(), PLACEHOLDER_POD.clone(), Arc::default());
        // Cloning releases the spare capacity that emptied maps keep.
        (self.memory, self.starts) = (self.memory.clone(), self.starts.clone());
        Some(kept)
    }

    fn unpack(&mut self, kept: &StoredPod) {
        self.api_pod = kept.get();
        (self.pod, self.containers) = (Arc::clone(&self.api_pod), Arc::new(containers(&self.api_pod)));
    }

    async fn next_wakeup(
        &mut self,
        updates: &mut watch::Receiver<PodUpdate>,
        runtime_event: &Notify,
        until: Instant,
    ) -> Option<Wakeup> {
        Some(tokio::select! {
            changed = updates.changed() => Wakeup::Update(changed.map(|()| updates.borrow_and_update().clone()).ok()?),
            Some(joined) = self.ops.join_next() => Wakeup::OperationDone(joined),
            Some(probe_result) = self.probes.next_result() => Wakeup::Probe(probe_result),
            () = volume_source_changed(&mut self.changes) => Wakeup::VolumeSourceChanged,
            () = runtime_event.notified() => Wakeup::RuntimeEvent,
            () = tokio::time::sleep_until(until) => Wakeup::Timer,
        })
    }

    /// Applies a wakeup to the worker's state, and returns what to do next.
    pub(super) fn handle_wakeup(&mut self, wakeup: Wakeup) -> NextStep {
        let next = match &wakeup {
            Wakeup::Update(_) | Wakeup::Probe(_) => NextStep::Sync,
            Wakeup::OperationDone(Ok((
                _,
                OperationResult::Reported(Ok(_)) | OperationResult::Mounted(Ok(_)),
            ))) => NextStep::Sync,
            Wakeup::RuntimeEvent => NextStep::Observe,
            Wakeup::OperationDone(_) | Wakeup::Timer | Wakeup::VolumeSourceChanged => {
                NextStep::ObserveAndSync
            }
        };
        match wakeup {
            Wakeup::Update(update) => self.apply_update(update),
            Wakeup::RuntimeEvent | Wakeup::Timer => {}
            Wakeup::OperationDone(Ok((busy, outcome))) => self.handle_outcome(busy, outcome),
            // A panicked operation leaves unknown state, so propagate the panic and let a new worker observe
            // everything again.
            Wakeup::OperationDone(Err(error)) if error.is_panic() => {
                std::panic::resume_unwind(error.into_panic())
            }
            Wakeup::OperationDone(Err(_)) => self.clear_aborted_starts(),
            Wakeup::Probe(probe_result) => {
                apply_probe_result(&probe_result, &self.containers, &self.observed, &mut self.memory)
            }
            Wakeup::VolumeSourceChanged => (self.memory.mount_retry, self.volumes_outdated) = (None, true),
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
