//! The life of a cluster's or a node's process: its parts start, run, and end or start again.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{reach, systemd};
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use super::{Flags, ha, host_setup, maintenance};

/// How long the parts may take to end.
const GRACE: Duration = Duration::from_secs(15);

/// The parts that run, and how to end them.
pub(super) struct Parts {
    tasks: JoinSet<Result<(), Failure>>,
    names: Vec<(&'static str, AbortHandle)>,
    pub(super) shutdown: CancellationToken,
}

impl Parts {
    /// Runs a part until the shutdown. One that fails ends the cluster, with `name` in the reason.
    pub(super) fn spawn<E: Into<Failure>>(
        &mut self,
        name: &'static str,
        part: impl Future<Output = Result<(), E>> + Send + 'static,
    ) {
        let task = self.tasks.spawn(async move {
            part.await.map_err(|error| format!("{name}: {}", reach::explained(&*error.into())).into())
        });
        self.names.push((name, task));
    }

    /// Waits for the shutdown, or for the first part that fails.
    async fn run(&mut self) -> Result<(), Failure> {
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return Ok(()),
                ended = self.tasks.join_next() => match ended {
                    Some(Ok(Ok(()))) => {}
                    Some(Ok(Err(error))) => return Err(error),
                    Some(Err(panic)) => return Err(panic.into()),
                    None => return Ok(()),
                },
            }
        }
    }

    /// Ends every part and waits for each, but not for one that hangs on an API server without a quorum.
    async fn stop(mut self) {
        self.shutdown.cancel();
        let ended = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(GRACE, ended).await.is_err() {
            self.names.retain(|(_, task)| !task.is_finished());
            let parts: Vec<&str> = self.names.iter().map(|(name, _)| *name).collect();
            tracing::warn!(?parts, "shutdown timed out, aborting");
            self.tasks.shutdown().await;
        }
    }
}

/// Starts the parts and runs them until `shutdown`. `start` returns the flags that are in force; `farewell` is said of them at a good end.
pub(super) async fn live(
    shutdown: CancellationToken,
    start: impl AsyncFnOnce(&mut Parts, &mut Progress) -> Result<Flags, Failure>,
    stop_message: impl FnOnce(&Flags) -> String,
) -> Result<(), Failure> {
    let mut progress = Progress::new();
    let mut parts = Parts { tasks: JoinSet::new(), names: Vec::new(), shutdown: shutdown.child_token() };
    let lived = async {
        let flags = shutdown.run_until_cancelled(start(&mut parts, &mut progress)).await;
        let flags = flags.ok_or("interrupted while starting")??;
        systemd::notify("READY=1");
        tokio::select! {
            ended = parts.run() => ended.map(|()| progress.say(&stop_message(&flags))).map(|()| None),
            asked = ha::asked(&flags) => asked.map(|()| Some("this machine is now one of several control plane nodes".to_owned())),
            change = host_setup::moved(&flags) => Ok(Some(change)),
            change = maintenance::run(&flags) => change.map(Some),
        }
    };
    let restart = lived.await;
    parts.stop().await;
    let Some(reason) = restart?.filter(|_| !shutdown.is_cancelled()) else { return Ok(()) };
    progress.say(&format!("starting again: {reason}"));
    Err(format!("{}: start it again by hand", start_again(std::env::args_os().skip(1))).into())
}

/// Replaces this process by the same program with these arguments; why that did not work.
pub(super) fn start_again(arguments: impl IntoIterator<Item = OsString>) -> std::io::Error {
    let name = std::env::args_os().next().unwrap_or_default();
    // Its file may have been replaced since.
    let program = std::env::current_exe().ok().filter(|program| program.exists());
    std::process::Command::new(program.unwrap_or_else(|| (&name).into())).arg0(name).args(arguments).exec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_part_that_hangs_does_not_hold_up_the_end() {
        let mut parts =
            Parts { tasks: JoinSet::new(), names: Vec::new(), shutdown: CancellationToken::new() };
        parts.spawn("hangs", std::future::pending::<Result<(), Failure>>());
        assert!(tokio::time::timeout(2 * GRACE, parts.stop()).await.is_ok());
    }
}
