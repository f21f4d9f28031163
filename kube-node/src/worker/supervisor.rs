//! Restarts a pod worker that panics.

use std::{any::Any, panic::AssertUnwindSafe, sync::Arc};

use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{Notify, watch};

use super::{ApiPodState, PodAdmissionState, PodUpdate, PodWorkerContext, pod_worker::PodWorker};
use crate::pod::{backoff::Backoff, spec::pod_ref};

/// Runs a pod's worker to completion. A panic is logged, its running operations are cancelled, and a new
/// worker starts after 10 s, doubling up to 5 min. The new worker adopts running containers as after a
/// kubelet restart.
pub(crate) async fn supervise(
    context: Arc<PodWorkerContext>,
    mut pod: Arc<Pod>,
    mut admission: PodAdmissionState,
    updates: watch::Receiver<PodUpdate>,
    runtime_event: Arc<Notify>,
) {
    let mut panics = None;
    loop {
        let Some((last_seen, panic)) = run_worker(&context, pod, &admission, &updates, &runtime_event).await
        else {
            return;
        };
        pod = last_seen;
        let next = Backoff::next(panics.as_ref(), context.clock.now());
        let name = pod_ref(&pod);
        let wait = next.delay.unsigned_abs();
        tracing::error!(pod = %name, panic = panic_message(&*panic), ?wait, "pod worker panicked, restarting it");
        panics = Some(next);
        tokio::time::sleep(wait).await;
        if let ApiPodState::Pod(now) = &updates.borrow().state {
            pod = now.get();
        }
        // A pod with a `startTime` has already been admitted.
        if pod.status.as_ref().is_some_and(|status| status.start_time.is_some()) {
            admission = PodAdmissionState::Admitted;
        }
    }
}

/// Runs one worker. If it panics, returns the pod as last seen and the panic payload.
async fn run_worker(
    context: &Arc<PodWorkerContext>,
    pod: Arc<Pod>,
    admission: &PodAdmissionState,
    updates: &watch::Receiver<PodUpdate>,
    runtime_event: &Notify,
) -> Option<(Arc<Pod>, Box<dyn Any + Send>)> {
    let new = || Box::new(PodWorker::new(Arc::clone(context), Arc::clone(&pod)));
    let mut worker = match std::panic::catch_unwind(AssertUnwindSafe(new)) {
        Ok(worker) => worker,
        Err(panic) => return Some((pod, panic)),
    };
    drop(pod);
    // Unwind safety: the worker's own state is discarded, and shared state is consistent between any two of
    // its steps.
    let panic =
        AssertUnwindSafe(worker.run(admission, updates.clone(), runtime_event)).catch_unwind().await.err()?;
    Some((worker.into_api_pod(), panic))
}

/// Returns the message of a panic payload.
fn panic_message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no panic message")
}
