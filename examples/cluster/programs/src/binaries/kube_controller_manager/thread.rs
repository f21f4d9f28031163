//! The dedicated thread that runs the controllers.
//!
//! Controllers do so little per message that waking up and handing it to another thread costs more than the
//! work. Leader election, health checks and list decoding stay on the main runtime, however busy this thread
//! is.

use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long the idle controller thread sleeps so that incoming messages are handled in batches. A message
/// that arrives after this delay is handled immediately.
const BATCH_DELAY: Duration = Duration::from_millis(2);

/// A thread with its own single-threaded runtime, which stops on drop.
pub(crate) struct ControllerThread {
    pub(crate) runtime: Handle,
    _stop_guard: DropGuard,
}

impl ControllerThread {
    pub(crate) fn start() -> std::io::Result<Self> {
        #[expect(clippy::disallowed_methods, reason = "tokio's sleep would be woken by each message")]
        let batch_delay = || std::thread::sleep(BATCH_DELAY);
        let runtime = Builder::new_current_thread().enable_all().on_thread_park(batch_delay).build()?;
        runtime.spawn(kube_cluster_compose::keep_blocking_thread());
        let handle = runtime.handle().clone();
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        std::thread::Builder::new().name("controllers".into()).spawn(move || runtime.block_on(stopped))?;
        Ok(Self { runtime: handle, _stop_guard: stop.drop_guard() })
    }
}
