//! The thread behind a [`Machine`](crate::Machine), which runs and restarts its components.
//!
//! Each run has its own tokio runtime. On the caller's, tasks that a component has detached would outlive it, with
//! their listeners and their references to the store.

use std::time::Duration;

use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_programs::{host, reach};
use tokio::runtime::Builder;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::lifecycle::{Interrupted, Lifecycle, Owner};
use super::{join, start};
use crate::components::health::{HealthBoard, Reason};
use crate::components::restart::RestartRequest;
use crate::config::{JoinRequest, MachineConfig};

/// As much as a main thread has, since an unoptimized build keeps large startup futures on the stack.
const STACK_BYTES: usize = 8 << 20;
/// How long a stop waits for blocked threads. A call on a share that does not answer may never return.
const BLOCKED_THREAD_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Driver {
    pub(super) config: MachineConfig,
    pub(super) request: Option<JoinRequest>,
    pub(super) shutdown: CancellationToken,
    pub(super) board: HealthBoard,
    pub(super) client: watch::Sender<Option<Client>>,
}

impl Driver {
    /// Starts the thread, which sends its outcome once it has released the data directory.
    pub(super) fn spawn(self) -> Result<oneshot::Receiver<Result<(), Failure>>, Failure> {
        let (sender, outcome) = oneshot::channel();
        let thread = std::thread::Builder::new().name("machine".into()).stack_size(STACK_BYTES);
        thread.spawn(move || drop(sender.send(self.run())))?;
        Ok(outcome)
    }

    fn run(mut self) -> Result<(), Failure> {
        let outcome = loop {
            match self.run_once() {
                Err(error) if error.is::<Interrupted>() => break Ok(()),
                Err(error) if error.is::<RestartRequest>() => tracing::info!("{error}"),
                outcome => break outcome,
            }
            if self.shutdown.is_cancelled() {
                break Ok(());
            }

            // The host may have lost the address that the last run pinned.
            host::pin_node_ip(host::find_node_ip());
            // The machine has joined by now, and the token may have expired.
            self.request = self.request.map(|_| JoinRequest::default());
        };

        let cause = outcome.as_ref().err().map(|error| reach::explained(&**error));
        self.board.reset(vec![Reason::ProcessStopped.because(cause.as_deref().unwrap_or("it was stopped"))]);
        outcome
    }

    fn run_once(&self) -> Result<(), Failure> {
        let runtime = Builder::new_multi_thread().enable_all().build()?;
        let cleanup_runtime = Builder::new_current_thread().enable_time().build()?;
        let lifecycle =
            Lifecycle::new(Owner::Handle(self.client.clone()), self.shutdown.clone(), self.board.clone());

        let config = self.config.clone();
        let outcome = match &self.request {
            None => runtime.block_on(start::run(config, &lifecycle)),
            Some(request) => runtime.block_on(join::run(config, request, &lifecycle)),
        };

        runtime.shutdown_timeout(BLOCKED_THREAD_TIMEOUT);
        let released = cleanup_runtime.block_on(lifecycle.release());
        outcome.and(released)
    }
}
