//! Restarts a pod worker that panics.

use std::{any::Any, panic::AssertUnwindSafe, sync::Arc};

use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{Notify, watch};

use super::{Admission, Context, Latest, News, Worker};
use crate::pod::{backoff::Backoff, spec::pod_ref};

/// Runs a pod's worker to its end. One that panics is named in the log, and another one takes its place after 10 s, doubling to 5 min: it finds what
/// runs as the worker of a new kubelet does, and what was begun is cancelled.
pub(crate) async fn serve(
    context: Arc<Context>,
    mut pod: Arc<Pod>,
    mut admission: Admission,
    latest: watch::Receiver<News>,
    poke: Arc<Notify>,
) {
    let mut panics = None;
    loop {
        let Some((known, panic)) = attempt(&context, pod, &admission, &latest, &poke).await else { return };
        pod = known;
        let next = Backoff::next(panics.as_ref(), context.clock.now());
        let (name, wait) = (pod_ref(&pod), next.delay.unsigned_abs());
        tracing::error!(pod = %name, panic = in_words(&*panic), ?wait, "pod worker panicked, restarting it");
        panics = Some(next);
        tokio::time::sleep(wait).await;
        if let Latest::Pod(now) = &latest.borrow().latest {
            pod = now.get();
        }
        // Of a pod that the node has taken the API server knows since when.
        if pod.status.as_ref().is_some_and(|status| status.start_time.is_some()) {
            admission = Admission::Admitted;
        }
    }
}

/// Runs one worker. If it panics: the pod as it last knew it, and the panic.
async fn attempt(
    context: &Arc<Context>,
    pod: Arc<Pod>,
    admission: &Admission,
    latest: &watch::Receiver<News>,
    poke: &Notify,
) -> Option<(Arc<Pod>, Box<dyn Any + Send>)> {
    let new = || Box::new(Worker::new(Arc::clone(context), Arc::clone(&pod), admission.clone()));
    let mut worker = match std::panic::catch_unwind(AssertUnwindSafe(new)) {
        Ok(worker) => worker,
        Err(panic) => return Some((pod, panic)),
    };
    drop(pod);
    // The worker goes with all that it knew, and what it shares is whole between any two of its steps.
    let panic = AssertUnwindSafe(worker.run(latest.clone(), poke)).catch_unwind().await.err()?;
    Some((worker.into_known(), panic))
}

/// What a panic says.
fn in_words(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no panic message")
}
