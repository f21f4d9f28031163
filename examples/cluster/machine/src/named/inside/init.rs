//! A node's first process. It sets up the node, reaps orphans and restarts the machine. When it ends, the kernel kills
//! all the node's processes.

use std::convert::Infallible;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_node::internal::shim::node::unshare_mounts_and_cgroups;
use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::{mount_table, user_namespace};
use rustix::fs::Mode;
use rustix::io::retry_on_intr;
use rustix::mount::mount_bind;
use rustix::process::{Pid, Signal, WaitOptions, getpid, set_parent_process_death_signal, umask, wait};

use super::{admin, machine, root};
use crate::named::helper;
use crate::named::layout::{NODE_PROGRAM, below};
use crate::named::protocol::{Bootstrap, NodeLaunch, NodeState};

const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A reason why the node stops.
#[derive(Debug, thiserror::Error)]
enum InitError {
    #[error("only a cluster's supervisor starts a node")]
    NotFirstProcess,
    #[error("the cgroup {group}: {source}")]
    Cgroup { group: String, source: Failure },
    #[error("no pipe to the machine")]
    NoStdin,
    #[error("its process has exited ({0})")]
    ExitedBeforeReady(ExitStatus),
}

/// Runs the node until it fails, and reports the cause to the supervisor.
pub(in crate::named) fn run(dir: &Path) -> ExitCode {
    let Err(error) = set_up(dir).and_then(supervise);
    NodeState::Stopped(error.to_string()).report();
    ExitCode::FAILURE
}

fn set_up(dir: &Path) -> Result<NodeLaunch, Failure> {
    if !getpid().is_init() {
        return Err(InitError::NotFirstProcess.into());
    }
    set_parent_process_death_signal(Some(Signal::KILL))?;
    umask(Mode::WGRP | Mode::WOTH);

    let launch = NodeLaunch::read()?;
    rustix::system::sethostname(launch.node.as_bytes())?;
    match &launch.cgroup {
        Some(group) => {
            enter_cgroup(group).map_err(|source| InitError::Cgroup { group: group.clone(), source })?
        }
        None => unshare_mounts_and_cgroups()?,
    }

    root::enter(&launch, &launch.node(dir)?)?;
    Ok(launch)
}

/// Makes `group` the root of each hierarchy, in new cgroup and mount namespaces.
fn enter_cgroup(group: &str) -> Result<(), Failure> {
    let mut mounts = mount_table::read()?;
    if user_namespace::is_nested() {
        // An ordinary user's cgroup is delegated only in the v2 hierarchy.
        mounts.retain(|mount| mount.fs_type == "cgroup2");
    }
    let hierarchies = CgroupHierarchies::from_mounts(&mounts);

    hierarchies.remove(group)?;
    hierarchies.create(group)?;
    hierarchies.add_process(group, getpid())?;
    unshare_mounts_and_cgroups()?;

    for (root, _) in hierarchies.v1_dirs(group) {
        mount_bind(below(root, group), root)?;
    }

    if let Some(root) = hierarchies.v2_root() {
        mount_bind(below(root, group), root)?;

        // In cgroup v2, a cgroup that has processes passes on no controllers.
        let leaf = root.join("init");
        fs::create_dir(&leaf)?;
        fs::write(leaf.join("cgroup.procs"), "0")?;
    }
    Ok(())
}

/// Runs the machine until it exits without having become ready.
fn supervise(mut launch: NodeLaunch) -> Result<Infallible, Failure> {
    loop {
        let mut command = Command::new(NODE_PROGRAM);
        command.args([helper::MACHINE, &launch.node]).stdin(Stdio::piped());
        let mut machine = command.env("NO_PROXY", helper::no_proxy(&launch.cluster.spec)).spawn()?;
        serde_json::to_writer(machine.stdin.take().ok_or(InitError::NoStdin)?, &launch)?;

        // Only a machine that has become ready leaves the marker. Removing it also resets it for the next run.
        let status = reap_until(Pid::from_child(&machine))?;
        let was_ready = fs::remove_dir(machine::READY_MARKER).is_ok();
        if !was_ready {
            return Err(InitError::ExitedBeforeReady(status).into());
        }

        wait_before_restart();
        // The first run has joined the cluster or issued the credentials, so later ones only resume.
        launch.bootstrap = Bootstrap::None;
    }
}

/// A leave or a stop runs in the node, so the node has to outlive its machine.
#[expect(clippy::disallowed_methods, reason = "this process has no async runtime")]
fn wait_before_restart() {
    loop {
        std::thread::sleep(RESTART_DELAY);
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        if !Path::new(admin::NO_RESTART_MARKER).exists() {
            return;
        }
    }
}

/// Reaps children until `pid` exits.
fn reap_until(pid: Pid) -> Result<ExitStatus, Failure> {
    loop {
        if let Some((exited, status)) = retry_on_intr(|| wait(WaitOptions::empty()))?
            && exited == pid
        {
            return Ok(ExitStatus::from_raw(status.as_raw()));
        }
    }
}
