//! The thread behind a [`Machine`](crate::Machine), which runs and restarts its components.
//!
//! Each run has its own tokio runtime. On the caller's, tasks that a component has detached would outlive it, with
//! their listeners and their references to the store.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use kube::Client;
use kube_cluster_compose::Failure;
use kube_cluster_programs::process_state::RunGuard;
use kube_cluster_programs::{collect_periodically, reach};
use tokio::runtime::{Builder, Runtime};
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

/// The step that follows the end of a run's tasks.
enum NextStep {
    /// The process exits or re-executes.
    EndProcess,
    Restart,
    ReturnToEmbedder,
}

impl Driver {
    /// Starts the thread, which sends its outcome once the components have stopped.
    pub(super) fn spawn(self) -> Result<oneshot::Receiver<Result<(), Failure>>, Failure> {
        let (sender, outcome) = oneshot::channel();
        let thread = std::thread::Builder::new().name("machine".into()).stack_size(STACK_BYTES);
        thread.spawn(move || {
            // The send fails if the handle was dropped, which stops the machine without waiting for it.
            let _ = sender.send(self.run());
        })?;
        Ok(outcome)
    }

    /// Runs the components again after each restart, until they stop or fail.
    fn run(mut self) -> Result<(), Failure> {
        let outcome = loop {
            // A shutdown takes precedence over a restart, whether that would be in process or by an exec.
            match self.run_once() {
                Ok(RunEnd::Restart) if !self.shutdown.is_cancelled() => {}
                Ok(RunEnd::Restart | RunEnd::Stopped) => break Ok(()),
                Err(error) if error.is::<RestartRequest>() && self.shutdown.is_cancelled() => break Ok(()),
                Err(error) => break Err(error),
            }

            // The machine has joined by now, and the token may have expired.
            if let Some(request) = &mut self.request {
                *request = JoinRequest::default();
            }
        };

        let cause = match &outcome {
            Ok(()) => "it was stopped".to_owned(),
            Err(error) => reach::explained(&**error),
        };
        self.board.reset(vec![Reason::ProcessStopped.because(cause)]);
        outcome
    }

    /// Runs the components on a new runtime. Fails with a [`RestartRequest`] if the restart needs a new process.
    fn run_once(&self) -> Result<RunEnd, Failure> {
        let _run = RunGuard::begin();
        let runtime = Builder::new_multi_thread().enable_all().build()?;
        runtime.spawn(kube_cluster_compose::keep_blocking_thread());

        // The store is released after `runtime` has shut down, so that step needs a runtime of its own.
        let cleanup_runtime = Builder::new_current_thread().enable_time().build()?;
        let dir = self.config.data_dir.clone();
        let lifecycle =
            Lifecycle::new(self.owner, dir, self.client.clone(), self.shutdown.clone(), self.board.clone());

        let run = AssertUnwindSafe(|| runtime.block_on(self.run_components(&lifecycle)));
        let outcome = match catch_unwind(run) {
            Ok(outcome) => outcome,
            Err(panic) => {
                // Unwinding would unlock the data directory while tasks still use it.
                runtime.shutdown_timeout(BLOCKED_THREAD_TIMEOUT);
                drop(lifecycle.release(cleanup_runtime));
                resume_unwind(panic)
            }
        };

        let restart = outcome.as_ref().err().and_then(|error| error.downcast_ref::<RestartRequest>());
        if let Some(restart) = restart
            && restart.reason.is_some()
            && !self.shutdown.is_cancelled()
        {
            self.owner.progress().say(&restart.to_string());
        }

        let next = self.stop_tasks(runtime, restart);
        let stopped = outcome.map(|()| RunEnd::Stopped);

        match next {
            NextStep::EndProcess => {
                lifecycle.hold_until_exit(&cleanup_runtime);
                stopped
            }
            NextStep::Restart => match (lifecycle.release(cleanup_runtime), self.owner) {
                (Ok(()), _) => Ok(RunEnd::Restart),
                (Err(error), Owner::Embedder) => Err(error),
                // A program keeps its request, because an exec closes the store in any case.
                (Err(_), Owner::Program { .. }) => stopped,
            },
            NextStep::ReturnToEmbedder => {
                let released = lifecycle.release(cleanup_runtime);
                stopped.and(released).map(|()| RunEnd::Stopped)
            }
        }
    }

    /// Shuts the run's runtime down, and decides what follows.
    fn stop_tasks(&self, runtime: Runtime, restart: Option<&RestartRequest>) -> NextStep {
        // An exec ends all threads, so there is no need to wait for them.
        if restart.is_some_and(|restart| self.needs_exec(restart)) {
            runtime.shutdown_background();
            return NextStep::EndProcess;
        }

        // `shutdown_timeout` does not tell whether it has timed out, so only its duration shows that.
        let stopping = Instant::now();
        runtime.shutdown_timeout(BLOCKED_THREAD_TIMEOUT);
        let has_blocked_threads = stopping.elapsed() >= BLOCKED_THREAD_TIMEOUT;

        match (self.owner, restart) {
            // Only a new process gets rid of a blocked thread, and an embedder's process must not be replaced.
            (Owner::Program { .. }, Some(_)) if has_blocked_threads => NextStep::EndProcess,
            (_, Some(_)) => NextStep::Restart,
            (Owner::Program { .. }, None) => NextStep::EndProcess,
            (Owner::Embedder, None) => NextStep::ReturnToEmbedder,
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
