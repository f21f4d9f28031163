//! The thread behind a [`Machine`](crate::Machine), which runs and restarts its components.
//!
//! Each run has its own tokio runtime. On the caller's, tasks that a component has detached would outlive it, with
//! their listeners and their references to the store.

use std::time::Duration;

use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_programs::process_state::RunGuard;
use kube_cluster_programs::{collect_periodically, reach};
use tokio::runtime::Builder;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::lifecycle::{Lifecycle, Owner};
use super::{join, start};
use crate::components::health::{HealthBoard, Reason};
use crate::components::restart::RestartRequest;
use crate::config::{JoinRequest, MachineConfig};

/// As much as a main thread has, since an unoptimized build keeps large startup futures on the stack.
const STACK_BYTES: usize = 8 << 20;
/// How long a stop waits for blocked threads. A call on a share that does not answer may never return.
const BLOCKED_THREAD_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Driver {
    pub(super) owner: Owner,
    pub(super) config: MachineConfig,
    pub(super) request: Option<JoinRequest>,
    pub(super) shutdown: CancellationToken,
    pub(super) board: HealthBoard,
    pub(super) client: watch::Sender<Option<Client>>,
}

enum RunEnd {
    Stopped,
    Restart,
}

impl Driver {
    /// Starts the thread, which sends its outcome once the components have stopped.
    pub(super) fn spawn(self) -> Result<oneshot::Receiver<Result<(), Failure>>, Failure> {
        let (sender, outcome) = oneshot::channel();
        let thread = std::thread::Builder::new().name("machine".into()).stack_size(STACK_BYTES);
        thread.spawn(move || drop(sender.send(self.run())))?;
        Ok(outcome)
    }

    fn run(mut self) -> Result<(), Failure> {
        let outcome = loop {
            match self.run_once() {
                Ok(RunEnd::Restart) if !self.shutdown.is_cancelled() => {}
                Err(error) if error.is::<RestartRequest>() && self.shutdown.is_cancelled() => break Ok(()),
                outcome => break outcome.map(drop),
            }

            // The machine has joined by now, and the token may have expired.
            self.request = self.request.map(|_| JoinRequest::default());
        };

        let cause = outcome.as_ref().err().map(|error| reach::explained(&**error));
        self.board.reset(vec![Reason::ProcessStopped.because(cause.as_deref().unwrap_or("it was stopped"))]);
        outcome
    }

    /// Fails with a [`RestartRequest`] if the restart needs a new process.
    fn run_once(&self) -> Result<RunEnd, Failure> {
        let _run = RunGuard::begin();
        let runtime = Builder::new_multi_thread().enable_all().build()?;
        let cleanup_runtime = Builder::new_current_thread().enable_time().build()?;
        let lifecycle =
            Lifecycle::new(self.owner, self.client.clone(), self.shutdown.clone(), self.board.clone());

        let outcome = runtime.block_on(self.run_components(&lifecycle));
        let restart = outcome.as_ref().err().and_then(|error| error.downcast_ref::<RestartRequest>());
        if let Some(restart) = restart.filter(|it| it.reason.is_some() && !self.shutdown.is_cancelled()) {
            self.owner.progress().say(&restart.to_string());
        }

        let needs_exec = restart.is_some_and(|restart| self.needs_exec(restart));
        let stopping = Instant::now();
        runtime.shutdown_timeout(if needs_exec { Duration::ZERO } else { BLOCKED_THREAD_TIMEOUT });
        let has_blocked_threads = stopping.elapsed() >= BLOCKED_THREAD_TIMEOUT;

        let is_program = matches!(self.owner, Owner::Program { .. });
        if is_program && (restart.is_none() || needs_exec || has_blocked_threads) {
            // A caller's store may need a runtime when it is dropped.
            let _context = cleanup_runtime.enter();
            lifecycle.hold_until_exit();
            return outcome.map(|()| RunEnd::Stopped);
        }

        match cleanup_runtime.block_on(lifecycle.release()) {
            Ok(()) if restart.is_some() => Ok(RunEnd::Restart),
            Err(error) if restart.is_some() && !is_program => Err(error),
            // A program keeps its request, because an exec closes the store in any case.
            released => outcome.and(released).map(|()| RunEnd::Stopped),
        }
    }

    async fn run_components(&self, lifecycle: &Lifecycle) -> Result<(), Failure> {
        let config = self.config.clone();
        let components = async {
            match &self.request {
                None => Box::pin(start::run(config, lifecycle)).await,
                Some(request) => Box::pin(join::run(config, request, lifecycle)).await,
            }
        };

        tokio::select! {
            outcome = components => outcome,
            never = collect_periodically() => match never {},
        }
    }

    fn needs_exec(&self, restart: &RestartRequest) -> bool {
        match self.owner {
            Owner::Program { needs_exec } => needs_exec(&self.config, restart),
            Owner::Embedder => false,
        }
    }
}
