//! The steps of procedures that run in a child process, because they need other namespaces.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use kube_cluster_compose::Failure;
use kube_cluster_programs::{host, roles};
use kube_node::internal::shim::node;
use kube_node_host::safe_dir::SafeDir;
use kube_shared_transport::host_network;

use super::trial_pod;
use crate::host::rootless::hold;
use crate::host::rootless::holder::StartingHolder;
use crate::host::{helper_hook, rootless};

#[derive(Clone, Copy, Debug)]
pub(crate) enum HelperProcess {
    /// Deletes a directory with all its files.
    DeleteTree,
    /// Runs a pod, with its files in a temporary subdirectory.
    TrialPod,
}

impl HelperProcess {
    /// Runs the step on `dir`. For an ordinary user, it runs as root of a user namespace. Blocks.
    pub(crate) fn run(self, dir: &Path) -> Result<(), Failure> {
        if !helper_hook::is_installed() {
            return Err(helper_hook::MISSING.into());
        }

        match self {
            Self::TrialPod => self.run_in_node(dir),
            // A user namespace is enough, and unlike a node it needs no free space.
            Self::DeleteTree => {
                StartingHolder::start_as(self.argument(), &std::path::absolute(dir)?).map(drop)
            }
        }
    }

    fn run_in_node(self, dir: &Path) -> Result<(), Failure> {
        let output = match host::is_root() {
            true => Command::new(std::env::current_exe()?).arg(self.argument()).arg(dir).output()?,
            false => rootless::temporary::run(self.argument(), dir)?,
        };
        if output.status.success() {
            return Ok(());
        }

        let stderr = String::from_utf8_lossy(&output.stderr);
        let cause = stderr.lines().find_map(|line| line.strip_prefix("error: "));
        Err(cause.map_or_else(|| format!("{} {}", output.status, stderr.trim()), str::to_owned).into())
    }

    /// Performs the step for which this process was started, if any.
    pub(crate) fn maybe_run() -> Option<ExitCode> {
        let argument = std::env::args_os().nth(1)?;
        let helpers = [Self::DeleteTree, Self::TrialPod];
        let helper = helpers.into_iter().find(|it| argument == it.argument())?;
        let dir = PathBuf::from(std::env::args_os().nth(2)?);

        Some(match helper {
            Self::DeleteTree => as_root(|| Ok(SafeDir::remove_path(&dir)?)),
            Self::TrialPod => run_trial_pod(dir),
        })
    }

    fn argument(self) -> &'static str {
        match self {
            Self::DeleteTree => "kube-delete-tree",
            Self::TrialPod => "kube-trial-pod",
        }
    }
}

fn run_trial_pod(dir: PathBuf) -> ExitCode {
    // Only the threads that start afterwards are in the new namespaces.
    let isolated = if host_network::is_separate() { Ok(()) } else { node::unshare_node() };

    roles::main(|_| async move {
        isolated.map_err(|error| format!("create namespaces: {error}"))?;
        trial_pod::run(&dir).await
    })
}

/// Takes the steps of a [holder](hold), with `work` as the last.
fn as_root(work: impl FnOnce() -> Result<(), Failure>) -> ExitCode {
    let steps = || {
        hold::become_root()?;
        hold::next_step()?;

        work()?;
        hold::next_step()
    };
    steps().map_or_else(|error| hold::fail_step(&error), |_| ExitCode::SUCCESS)
}
