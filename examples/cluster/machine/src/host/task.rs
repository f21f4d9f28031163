//! Moves work from the machine's thread to the runtime's workers.

use std::panic::resume_unwind;

use tokio_util::task::AbortOnDropHandle;

/// Runs `work` as a task, which is aborted if this future is dropped.
///
/// The machine's thread is no worker. Each time that it waits for a response, it sleeps and a worker has to wake it,
/// whereas a worker goes on with the task that responds.
pub(crate) async fn in_task<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> T {
    match AbortOnDropHandle::new(tokio::spawn(work)).await.map_err(|error| error.try_into_panic()) {
        Ok(output) => output,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}
