//! Moves processes into leaf cgroups, to satisfy the "no internal processes" rule of cgroup v2: a cgroup that has
//! processes cannot enable controllers for its children.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use rustix::process::Pid;

use super::{CgroupHierarchies, cgroup_dir, subdirs};

/// The leaf to which processes are moved.
const LEAF: &str = "init";
/// A process that forks while it is moved may leave a child behind.
const MAX_PASSES: usize = 100;

/// A cgroup whose processes keep it from enabling controllers for its children.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cgroup {} has processes, so pods below it get no limits, and they are not moved ({cause}): \
     move them to a child cgroup, or give the container its own cgroup namespace (--cgroupns=private)",
    .dir.display()
)]
struct OccupiedError {
    dir: PathBuf,
    cause: MoveError,
}

/// The reason why a cgroup's processes stay in it.
#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("they are not ours")]
    OtherManager,
    #[error("new ones keep arriving")]
    TooManyPasses,
    #[error("one is in another PID namespace")]
    OtherPidNamespace,
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl CgroupHierarchies {
    /// Moves the processes of `group` and its ancestors to leaves, so that cgroups below it get controllers.
    ///
    /// Processes are moved only from the root of a container's cgroup namespace, or if this one is alone in its cgroup.
    /// Any other cgroup belongs to another manager.
    ///
    /// # Errors
    /// Fails if a cgroup's processes cannot be moved. The message names that cgroup and the remedy.
    pub fn vacate(&self, group: &str) -> io::Result<()> {
        if !self.is_unified() {
            return Ok(());
        }
        let Some(root) = self.v2_root() else { return Ok(()) };
        let group_dir = cgroup_dir(root, group);

        for dir in group_dir.ancestors().take_while(|dir| dir.starts_with(root)) {
            if !is_occupied(dir) {
                continue;
            }

            let is_ours = (dir == root && self.is_namespace_root) || is_alone_in(dir);
            let moved = if is_ours { move_to_leaf(dir) } else { Err(MoveError::OtherManager) };
            moved.map_err(|cause| io::Error::other(OccupiedError { dir: dir.to_owned(), cause }))?;
        }
        Ok(())
    }

    /// Like [`add_process`](Self::add_process). If the cgroup has become an inner one, as under a container's systemd,
    /// the process goes to the descendant that has `peer`.
    pub fn add_process_beside(&self, group: &str, pid: Pid, peer: Pid) -> io::Result<()> {
        match (self.add_process(group, pid), self.v2_root()) {
            (Err(error), Some(root)) if error.kind() == ErrorKind::ResourceBusy => {
                let leaf =
                    find_process(cgroup_dir(root, group), &peer.as_raw_pid().to_string()).ok_or(error)?;
                fs::write(leaf.join("cgroup.procs"), pid.as_raw_pid().to_string())
            }
            (added, _) => added,
        }
    }
}

/// The host's root cgroup is exempt from the rule, and is the only one without a type.
fn is_occupied(dir: &Path) -> bool {
    dir.join("cgroup.type").exists()
        && !words(dir, "cgroup.controllers").is_empty()
        && !words(dir, "cgroup.procs").is_empty()
}

fn is_alone_in(dir: &Path) -> bool {
    words(dir, "cgroup.procs") == [std::process::id().to_string()]
}

fn move_to_leaf(dir: &Path) -> Result<(), MoveError> {
    // `cpu` and `pids` can be enabled beside processes, but then the children take none.
    for controller in words(dir, "cgroup.subtree_control") {
        fs::write(dir.join("cgroup.subtree_control"), format!("-{controller}"))?;
    }

    let leaf = dir.join(LEAF);
    fs::create_dir_all(&leaf)?;

    for _ in 0..MAX_PASSES {
        let pids = words(dir, "cgroup.procs");
        if pids.is_empty() {
            return Ok(());
        }
        for pid in &pids {
            move_process(pid, &leaf)?;
        }
    }
    Err(MoveError::TooManyPasses)
}

fn move_process(pid: &str, leaf: &Path) -> Result<(), MoveError> {
    // The kernel lists a process outside of this PID namespace as 0, and writing 0 would move this process.
    if pid == "0" {
        return Err(MoveError::OtherPidNamespace);
    }

    match fs::write(leaf.join("cgroup.procs"), pid) {
        // The process has exited since it was listed.
        Err(error) if Errno::from_io_error(&error) == Some(Errno::SRCH) => Ok(()),
        moved => moved.map_err(MoveError::Io),
    }
}

fn find_process(dir: PathBuf, pid: &str) -> Option<PathBuf> {
    if words(&dir, "cgroup.procs").iter().any(|member| member == pid) {
        return Some(dir);
    }
    subdirs(&dir).into_iter().find_map(|child| find_process(child, pid))
}

fn words(dir: &Path, file: &str) -> Vec<String> {
    fs::read_to_string(dir.join(file)).unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a move was tried, which plain files cannot complete, and the result.
    fn vacate(mount_root: &str, has_type: bool, procs: &str) -> (bool, Result<(), String>) {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("cgroup.controllers"), "memory").unwrap();
        fs::write(dir.path().join("cgroup.procs"), procs).unwrap();
        if has_type {
            fs::write(dir.path().join("cgroup.type"), "domain").unwrap();
        }

        let mount = format!("2 0 0:2 {mount_root} {} rw - cgroup2 cgroup2 rw", dir.path().display());
        let result = CgroupHierarchies::parse(&mount).vacate("/kubepods").map_err(|error| error.to_string());
        (dir.path().join(LEAF).exists(), result)
    }

    #[test]
    fn cgroup_v2_processes_move_only_from_a_namespace_root_or_our_own_unit() {
        assert_eq!(vacate("/", false, "1 7"), (false, Ok(())));
        assert_eq!(vacate("/", true, ""), (false, Ok(())));
        assert!(vacate("/", true, "1 7").0);
        assert!(vacate("/system.slice/cluster.service", true, &std::process::id().to_string()).0);

        let (is_tried, refusal) = vacate("/system.slice/other.service", true, "1 7");
        assert!(!is_tried && refusal.unwrap_err().contains("--cgroupns=private"));
    }
}
