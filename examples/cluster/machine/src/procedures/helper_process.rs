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
        let output = if host::is_root() {
            Command::new(std::env::current_exe()?).arg(self.argument()).arg(dir).output()?
        } else {
            rootless::temporary::run(self.argument(), dir)?
        };
        if output.status.success() {
            return Ok(());
        }

        // Of the child's output, show only its error if it has printed one.
        let stderr = String::from_utf8_lossy(&output.stderr);
        match stderr.lines().find_map(|line| line.strip_prefix("error: ")) {
            Some(cause) => Err(cause.into()),
            None => Err(format!("{} {}", output.status, stderr.trim()).into()),
        }
    }

    /// Performs the step for which this process was started, if any.
    pub(crate) fn maybe_run() -> Option<ExitCode> {
        let argument = std::env::args_os().nth(1)?;
        let helpers = [Self::DeleteTree, Self::TrialPod];
        let helper = helpers.into_iter().find(|helper| argument == helper.argument())?;
        let dir = PathBuf::from(std::env::args_os().nth(2)?);

        let exit_code = match helper {
            Self::DeleteTree => match delete_tree_as_root(&dir) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => hold::fail_step(&error),
            },
            Self::TrialPod => run_trial_pod(dir),
        };
        Some(exit_code)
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

/// Deletes `dir` as root of a user namespace. The parent process expects the steps of a [holder](hold), so the
/// deletion takes the place of the last one.
fn delete_tree_as_root(dir: &Path) -> Result<(), Failure> {
    hold::become_root()?;
    hold::next_step()?;

    SafeDir::remove_path(dir)?;
    hold::next_step()?;
    Ok(())
}
