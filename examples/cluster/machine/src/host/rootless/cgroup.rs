//! Obtains a delegated cgroup v2 subtree, which becomes the node's root cgroup.
//!
//! The subtree is bind-mounted over the hierarchy. A cgroup namespace would not do: the machine's process is
//! outside the subtree, and the kernel moves no process across the boundary of its cgroup namespace.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::mount_table;
use rustix::fs::{Access, access};

use super::process::{Process, find_program, runtime_dir};

/// Returns a command that runs `program` in a new scope of the user's systemd, or the system's for root, if there is one.
pub(super) fn in_scope(program: &Path, options: &[&str]) -> Option<Command> {
    let (manager, dir) =
        if host::is_root() { ("--system", "/run".into()) } else { ("--user", runtime_dir()?) };
    if !dir.join("systemd/private").exists() {
        return None;
    }

    let mut command = Command::new(find_program("systemd-run")?);
    command.args([manager, "--scope", "--quiet", "--collect"]).args(options).arg("--").arg(program);
    Some(command)
}

/// Moves the holder into a leaf of the delegated cgroup, and returns that cgroup: the holder's own scope, or a
/// new one at the top of the subtree that the user owns.
pub(super) fn delegate(holder: &Process, has_scope: bool) -> Option<String> {
    // Root also uses the hierarchies of cgroup v1, with the same path.
    if host::is_root() && mounted().v2_root().is_none() {
        return Some(format!("/kube-{}", holder.pid));
    }

    let own = cgroup_of(&holder.proc_dir())?;
    let delegated = if has_scope {
        own
    } else {
        let top = own.ancestors().filter(|group| is_writable(group)).last()?;
        top.join(format!("kube-{}", holder.pid))
    };

    // In cgroup v2, a cgroup that has processes passes on no controllers.
    let leaf = directory(&delegated)?.join("holder");
    let moved =
        fs::create_dir_all(&leaf).and_then(|()| fs::write(leaf.join("cgroup.procs"), holder.pid.to_string()));
    if let Err(error) = moved {
        tracing::debug!(%error, "failed to move the holder to {}, so the node has no cgroup", leaf.display());
        return None;
    }
    delegated.to_str().map(str::to_owned)
}

/// Whether the children of this process can move to `group`, which takes write access to the common ancestor. An
/// SSH session is outside the subtree of the user's systemd.
pub(super) fn is_reachable(group: &str) -> bool {
    let own = cgroup_of("/proc/self".as_ref()).unwrap_or_default();
    own.ancestors().find(|ancestor| Path::new(group).starts_with(ancestor)).is_some_and(is_writable)
}

/// Mounts `group` over the root of the cgroup v2 hierarchy.
pub(super) fn mount_as_root(group: &str) -> Result<(), Failure> {
    let (Some(source), Some(target)) = (directory(group.as_ref()), directory("/".as_ref())) else {
        return Err("no cgroup v2".into());
    };
    Ok(rustix::mount::mount_bind(source, target)?)
}

/// Removes a delegated cgroup, unless it still has processes. systemd removes its scopes itself.
pub(crate) fn remove(group: Option<&str>) {
    if let Some(group) = group
        && let Err(error) = mounted().remove(group)
    {
        tracing::debug!(%error, "failed to remove the cgroup {group}, so it stays");
    }
}

/// Returns all hierarchies. In a user namespace, `detect` leaves out those whose root is not writable.
fn mounted() -> CgroupHierarchies {
    CgroupHierarchies::from_mounts(&mount_table::read().unwrap_or_default())
}

/// Returns the directory of `group` in the cgroup v2 hierarchy.
pub(super) fn directory(group: &Path) -> Option<PathBuf> {
    Some(mounted().v2_root()?.join(group.strip_prefix("/").ok()?))
}

fn cgroup_of(process: &Path) -> Option<PathBuf> {
    let memberships = fs::read_to_string(process.join("cgroup")).ok()?;
    memberships.lines().find_map(|line| line.strip_prefix("0::")).map(PathBuf::from)
}

fn is_writable(group: &Path) -> bool {
    directory(group).is_some_and(|dir| access(dir.join("cgroup.procs"), Access::WRITE_OK).is_ok())
}
