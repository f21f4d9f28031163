//! The holder process, which creates the namespaces of a rootless node and then sleeps.
//!
//! It takes each step after a line on stdin, and reports it with a line on stdout: empty, or the error. It exits
//! if stdin is closed before the last step.
//!
//! | step | the parent's preparation | the holder's action |
//! |---|---|---|
//! | 0 | starts the process, and sends no line | starts a session |
//! | 1 | moves the holder into a delegated cgroup | creates the user namespace |
//! | 2 | writes the ID maps, and sends the cgroup's path | creates the other namespaces, and mounts the cgroup |
//! | 3 | none | checks that pods can run |
//! | 4 | records the holder | sleeps, without a report |

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_netproxy::{Dataplane, Nftables, Ruleset};
use kube_node::internal::shim::node;

use super::cgroup;
use crate::host::preflight::runtime;

/// The first argument of a holder. The second is the data directory.
pub(crate) const ARGUMENT: &str = "kube-rootless-holder";

#[derive(Debug, thiserror::Error)]
enum StepError {
    /// The parent has closed stdin before the last step.
    #[error("cancelled")]
    Cancelled,
    #[error("nftables does not work ({source}): {}", runtime::MODULES_REMEDY)]
    Nftables { source: Failure },
}

/// Takes all steps, and then holds the namespaces until it is killed. Returns only if a step fails.
pub(crate) fn run(data_dir: &Path) -> ExitCode {
    if let Err(error) = set_up(data_dir) {
        return fail_step(&error);
    }
    loop {
        std::thread::park();
    }
}

/// Takes the first steps of every holder, and returns the delegated cgroup. Root needs no user namespace.
pub(crate) fn become_root() -> Result<Option<String>, Failure> {
    // A session of its own keeps Ctrl-C and a closing terminal from ending the holder.
    rustix::process::setsid()?;
    next_step()?;
    if !host::is_root() {
        node::unshare_user()?;
    }

    let cgroup = next_step()?;
    Ok(if cgroup.is_empty() { None } else { Some(cgroup) })
}

/// Reports the failure of the current step to the parent, on one line.
pub(crate) fn fail_step(error: &Failure) -> ExitCode {
    let _unread = writeln!(io::stdout(), "{}", error.to_string().replace('\n', " "));
    ExitCode::FAILURE
}

fn set_up(data_dir: &Path) -> Result<(), Failure> {
    let delegated = become_root()?;
    node::unshare_node()?;
    if let Some(delegated) = delegated {
        cgroup::mount_as_root(&delegated)?;
    }

    next_step()?;
    runtime::check_host(data_dir)?;
    probe_nftables().map_err(|source| StepError::Nftables { source })?;
    next_step().map(drop)
}

/// Reports success, and waits for the next step's argument.
pub(crate) fn next_step() -> Result<String, Failure> {
    writeln!(io::stdout())?;
    let line = io::stdin().lines().next().ok_or(StepError::Cancelled)?;
    Ok(line?)
}

/// Installs kube-proxy's rules, which need several modules, without any Service.
fn probe_nftables() -> Result<(), Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let dataplane = Nftables::new(kube_netproxy::Config::default())?;
        dataplane.apply(&Ruleset::default()).await?;
        Ok(dataplane.cleanup().await?)
    })
}
