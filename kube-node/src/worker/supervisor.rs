//! Restarts a pod worker that panics.

use std::{
    any::Any,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{Notify, watch};

use super::{
    ApiPodState, PodAdmissionState, PodUpdate, PodWorkerContext, admission::has_started,
    pod_worker::PodWorker,
};
use crate::pod::{backoff::Backoff, spec::pod_ref};

/// The remains of a worker that has panicked.
struct WorkerPanic {
    /// The pod as the worker last saw it.
    pod: Arc<Pod>,
    payload: Box<dyn Any + Send>,
}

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
    let mut last_backoff = None;
    loop {
        let Err(panic) = run_worker(&context, pod, &admission, &updates, &runtime_event).await else {
            return;
        };
        pod = panic.pod;

        let backoff = Backoff::next(last_backoff.as_ref(), context.clock.now());
        let wait = backoff.delay.unsigned_abs();
        last_backoff = Some(backoff);
        let text = panic_message(&*panic.payload);
        tracing::error!(pod = %pod_ref(&pod), panic = text, ?wait, "pod worker panicked, restarting it");
        tokio::time::sleep(wait).await;

        // The pod may have changed during the wait. A deleted pod keeps its last version.
        if let ApiPodState::Pod(latest) = &updates.borrow().state {
            pod = latest.get();
        }
        if has_started(&pod) {
            admission = PodAdmissionState::Admitted;
        }
    }
}

/// Runs one worker until it exits or panics.
async fn run_worker(
    context: &Arc<PodWorkerContext>,
    pod: Arc<Pod>,
    admission: &PodAdmissionState,
    updates: &watch::Receiver<PodUpdate>,
    runtime_event: &Notify,
) -> Result<(), WorkerPanic> {
    let mut worker = match catch_unwind(AssertUnwindSafe(|| new_worker(context, &pod))) {
        Ok(worker) => worker,
        Err(payload) => return Err(WorkerPanic { pod, payload }),
    };
    // This reference would keep the decoded pod in memory while the worker has compressed it.
    drop(pod);

    // Unwind safety: the worker's own state is discarded, and shared state is consistent between any two of
    // its steps.
    let result = AssertUnwindSafe(worker.run(admission, updates.clone(), runtime_event)).catch_unwind().await;
    result.map_err(|payload| WorkerPanic { pod: worker.into_api_pod(), payload })
}

fn new_worker(context: &Arc<PodWorkerContext>, pod: &Arc<Pod>) -> Box<PodWorker> {
    Box::new(PodWorker::new(Arc::clone(context), Arc::clone(pod)))
}

/// Returns the message of a panic payload.
fn panic_message(payload: &(dyn Any + Send)) -> &str {
    if let Some(message) = payload.downcast_ref::<&str>() {
        message
    } else if let Some(message) = payload.downcast_ref::<String>() {
        message
    } else {
        "no panic message"
    }
}
