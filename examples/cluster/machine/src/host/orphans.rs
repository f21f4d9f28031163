//! Finds and ends the processes of a data directory that has been deleted.
//!
//! A command line does not prove that: the directory may have been moved, or be another container's. The proof is
//! an open file that has been deleted from the directory. A rootless node's holder has none, so it is found by its
//! command line, and spared while a process in its user namespace uses a directory that exists.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::Refusal;
use kube_node_host::cgroup::CgroupHierarchies;

use super::neighbors::{command_line, has_veth, is_same_dir, open_files, processes_of_this_user};
use super::preflight::disk::nearest_existing_dir;
use super::rootless::members;
use super::rootless::process::Process;
use super::rootless::processes::{kill_all, parent, pid, processes};
use super::{dns_standby, rootless};

/// The processes of a deleted data directory, each as its directory in `/proc`.
#[derive(Debug, Default)]
pub(crate) struct Orphans {
    dir: PathBuf,
    shims: Vec<PathBuf>,
    holders: Vec<PathBuf>,
    /// Whether their node ran in this network namespace.
    pub(crate) shares_network: bool,
}

impl Orphans {
    /// Finds the processes of the canonical path `dir`. Refuses while the machine's own process still runs.
    pub(crate) fn find(dir: &Path) -> Result<Self, Refusal> {
        let interfaces = fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
        let mut orphans = Self { dir: dir.to_owned(), ..Self::default() };

        for process in processes_of_this_user().filter(|process| sees_same_dir(process, dir)) {
            refuse_running(&process, dir)?;

            if let Some(sandbox) = deleted_sandbox(&process, dir) {
                orphans.shares_network |= has_veth(&sandbox, &interfaces);
                orphans.shims.push(process);
            } else if has_role(&process, rootless::HOLDER_ARGUMENT, dir) {
                orphans.holders.push(process);
            } else if has_role(&process, dns_standby::PROGRAM, dir) {
                orphans.shares_network |= share_namespace("net", &process, "/proc/thread-self".as_ref());
            }
        }
        Ok(orphans)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.shims.is_empty() && self.holders.is_empty() && !self.shares_network
    }

    pub(crate) fn pod_count(&self) -> usize {
        self.shims.len()
    }

    /// Kills the pods, and ends the namespaces of a rootless node.
    pub(crate) async fn kill(&self) -> Result<(), Failure> {
        for shim in &self.shims {
            self.kill_pod(shim).await?;
        }
        for holder in &self.holders {
            self.kill_node(holder).await?;
        }
        Ok(())
    }

    async fn kill_pod(&self, shim: &Path) -> Result<(), Failure> {
        let cgroup = parent_cgroup(shim, "shim-");
        let is_orphan = |process: &Path| process == shim && deleted_sandbox(shim, &self.dir).is_some();

        // The shim is a subreaper, so each process of the pod becomes its child in turn. Cgroups would not do,
        // because a rootless node may have none.
        kill_all(|process| parent(process).is_some_and(|parent| is_orphan(&parent))).await?;
        kill_all(is_orphan).await?;

        remove_cgroup(cgroup).await;
        Ok(())
    }

    async fn kill_node(&self, holder: &Path) -> Result<(), Failure> {
        let Some(member) = Process::at(holder)? else { return Ok(()) };

        // The PID may have been reused since the holder was found.
        if !has_role(holder, rootless::HOLDER_ARGUMENT, &self.dir) {
            return Ok(());
        }

        // The directory may only have been moved, and its node may still run from the new path.
        let is_in_use = processes()
            .any(|process| share_namespace("user", &process, holder) && uses_existing_dir(&process));
        if is_in_use {
            return Ok(());
        }

        // Killing the members of its own user namespace would end this process too.
        if share_namespace("user", Path::new("/proc/self"), holder) {
            return Ok(());
        }

        let cgroup = parent_cgroup(holder, "holder");
        members::kill_all(&member).await?;
        remove_cgroup(cgroup).await;
        Ok(())
    }
}

/// Resolves the symbolic links in the part of `dir` that exists.
pub(crate) fn canonical_path(dir: &Path) -> Result<PathBuf, Failure> {
    let dir = std::path::absolute(dir)?;
    let existing = nearest_existing_dir(&dir);

    let mut path = existing.canonicalize()?;
    path.extend(dir.strip_prefix(existing)?);
    Ok(path)
}

fn refuse_running(process: &Path, dir: &Path) -> Result<(), Refusal> {
    let lock = dir.join("lock (deleted)");
    if let Some(pid) = pid(process)
        && open_files(process).any(|file| file == lock)
    {
        return Err(Refusal::Final(format!(
            "the cluster of {} still runs; nothing was changed: stop process {} first",
            dir.display(),
            pid.as_raw_pid()
        )));
    }
    Ok(())
}

/// Whether `dir` means the same in the mount namespace of `process`.
fn sees_same_dir(process: &Path, dir: &Path) -> bool {
    let existing = nearest_existing_dir(dir);
    is_same_dir(existing, &process.join("root").join(existing.trim_prefix("/")))
}

/// Returns the sandbox of a shim, if its files have been deleted from `dir`.
fn deleted_sandbox(process: &Path, dir: &Path) -> Option<PathBuf> {
    if command_line(process).first()? != kube_node::internal::shim::PROGRAM_NAME {
        return None;
    }

    // A shim's stderr is its log. The kernel appends " (deleted)" to the link once that file is gone.
    let log = fs::read_link(process.join("fd/2")).ok()?;
    let sandbox = log.parent()?;
    let is_deleted = log.ends_with("shim.log (deleted)") && !sandbox.join("shim.json").exists();
    if !is_deleted || sandbox.parent()? != dir.join("sandboxes") {
        return None;
    }
    Some(sandbox.to_owned())
}

/// Whether `process` is the helper `role` of the data directory `dir`.
fn has_role(process: &Path, role: &str, dir: &Path) -> bool {
    let [program, argument, data_dir] = &command_line(process)[..] else { return false };

    // A DNS standby has its role as its program name, and a holder has it as its first argument.
    (program == role || argument == role) && canonical_path(data_dir.as_ref()).is_ok_and(|path| path == dir)
}

/// Whether this is a machine or a shim whose data directory exists, perhaps under another name.
fn uses_existing_dir(process: &Path) -> bool {
    open_files(process).any(|file| file.ends_with("lock") || file.with_file_name("shim.json").exists())
}

fn share_namespace(kind: &str, one: &Path, other: &Path) -> bool {
    let namespace = |process: &Path| fs::read_link(process.join("ns").join(kind)).ok();
    namespace(one).is_some_and(|one| Some(one) == namespace(other))
}

/// Returns the cgroup above that of `process`, if the name of its own starts with `prefix`.
fn parent_cgroup(process: &Path, prefix: &str) -> Option<String> {
    let memberships = fs::read_to_string(process.join("cgroup")).ok()?;

    // Each line is `HIERARCHY:CONTROLLERS:PATH`; see cgroups(7).
    for line in memberships.lines() {
        if let Some(path) = line.splitn(3, ':').nth(2)
            && let Some((parent, name)) = path.rsplit_once('/')
            && name.starts_with(prefix)
        {
            return Some(parent.to_owned());
        }
    }
    None
}

/// Removes a cgroup unless it has other processes. A killed process takes a moment to leave it.
async fn remove_cgroup(group: Option<String>) {
    const MAX_RETRIES: usize = 49;
    const RETRY_DELAY: Duration = Duration::from_millis(10);

    let Some(group) = group else { return };
    let Ok(hierarchies) = CgroupHierarchies::detect() else { return };

    let remove = || std::future::ready(hierarchies.remove(&group));
    let backoff = ConstantBuilder::new().with_delay(RETRY_DELAY).with_max_times(MAX_RETRIES);
    if let Err(error) = remove.retry(backoff).await {
        tracing::debug!(%error, "gave up removing the cgroup {group}");
    }
}
