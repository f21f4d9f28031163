//! Cgroup management for v1, v2 and hybrid hosts: creation, limits, moving and killing processes, OOM kill
//! counts, statistics and removal.
//!
//! A cgroup is identified by its path relative to each hierarchy's root, such as `/kubepods/burstable/pod<uid>`.

#[cfg(target_os = "linux")]
mod bpf;
mod ceilings;
mod controllers;
mod counters;
#[cfg(target_os = "linux")]
mod device_program;
mod leaves;
mod limits;
mod pressure;
pub mod resources;
mod usage;
mod weights;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

pub use ceilings::Headroom;
pub use controllers::{LIMIT_CONTROLLERS, has_v2_controller};
pub use counters::{BlockIoCounters, CgroupCounters};
pub use pressure::{Pressure, PsiData, PsiStats, SwapUsage};
pub use usage::CgroupUsage;
pub use weights::shares_to_weight;

use crate::mount_table::{self, MountEntry};

/// The cgroup hierarchies mounted on the host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgroupHierarchies {
    /// The cgroup v1 mount points by controller (`memory`, `cpu`, ..., `name=systemd`).
    v1: BTreeMap<String, PathBuf>,
    v2: Option<PathBuf>,
    /// Whether the v2 mount shows the root of this process's cgroup namespace.
    is_namespace_root: bool,
}

impl CgroupHierarchies {
    /// Detects the hierarchies from `/proc/self/mountinfo`. In a user namespace, only delegated ones count.
    pub fn detect() -> io::Result<Self> {
        let mounted = Self::from_mounts(&mount_table::read_cgroups()?);
        Ok(if crate::user_namespace::is_nested() { mounted.writable() } else { mounted })
    }

    /// Finds the hierarchies in the text of a `mountinfo` file.
    pub fn parse(mountinfo: &str) -> Self {
        Self::from_mounts(&mount_table::parse(mountinfo.as_bytes()))
    }

    /// Finds the hierarchies among `mounts`. Of several mounts of one hierarchy, the first counts.
    pub fn from_mounts(mounts: &[MountEntry]) -> Self {
        let mut hierarchies = Self::default();
        for mount in mounts {
            match mount.fs_type.as_str() {
                "cgroup2" if hierarchies.v2.is_none() => {
                    hierarchies.v2 = Some(mount.point.clone());
                    hierarchies.is_namespace_root = mount.root.as_os_str() == "/";
                }
                "cgroup" => {
                    let options = mount.fs_options.split(',');
                    for controller in options.filter(|option| !matches!(*option, "rw" | "ro" | "xattr")) {
                        hierarchies.v1.entry(controller.to_owned()).or_insert_with(|| mount.point.clone());
                    }
                }
                _ => {}
            }
        }
        hierarchies
    }

    /// Returns whether limits and statistics use cgroup v2.
    pub fn is_unified(&self) -> bool {
        !self.v1.contains_key("memory") && self.v2.is_some()
    }

    /// Returns the deduplicated mount points of all hierarchies.
    fn roots(&self) -> Vec<&Path> {
        let mut roots: Vec<&Path> = self.v1.values().chain(&self.v2).map(PathBuf::as_path).collect();
        roots.sort_unstable();
        roots.dedup();
        roots
    }

    /// Returns the root of each cgroup v1 hierarchy and the cgroup's directory in it. As in runc, the v2
    /// hierarchy of a hybrid host is omitted, because processes that see it assume a cgroup v2 host.
    pub fn v1_dirs(&self, group: &str) -> Vec<(&Path, PathBuf)> {
        let roots = self.roots().into_iter().filter(|root| Some(*root) != self.v2.as_deref());
        roots.map(|root| (root, cgroup_dir(root, group))).collect()
    }

    /// Returns each cgroup v1 controller with the directory name of its hierarchy, which differs for
    /// co-mounted controllers such as `cpu,cpuacct`.
    pub fn v1_controller_dir_names(&self) -> impl Iterator<Item = (&str, &OsStr)> {
        let named = self.v1.iter().filter(|(controller, _)| !controller.contains('='));
        named.filter_map(|(controller, root)| Some((controller.as_str(), root.file_name()?)))
    }

    fn file_path(&self, controller: &str, group: &str, file: &str) -> Option<PathBuf> {
        let root = if self.is_unified() { self.v2.as_ref()? } else { self.v1.get(controller)? };
        Some(cgroup_dir(root, group).join(file))
    }

    /// Creates the cgroup and its parents. On cgroup v2, enables all controllers for the children of each parent.
    pub fn create(&self, group: &str) -> io::Result<()> {
        // The error is ignored, because a node that requires limits has checked `vacate` at startup, and any other
        // node runs without them.
        let parent = group.rsplit_once('/').map_or("", |(parent, _)| parent);
        let _ = self.vacate(parent);

        for root in self.roots() {
            if self.is_unified() && self.v2_root() == Some(root) {
                create_with_controllers(root, group)?;
                continue;
            }

            let dir = cgroup_dir(root, group);
            fs::create_dir_all(&dir)?;
            if self.is_v1_root_of("cpuset", root) && root.join("cpuset.cpus").exists() {
                inherit_cpuset(&dir, "cpuset.cpus")?;
                inherit_cpuset(&dir, "cpuset.mems")?;
            }
        }
        Ok(())
    }

    /// Returns whether `root` is the mount point of the controller's cgroup v1 hierarchy.
    fn is_v1_root_of(&self, controller: &str, root: &Path) -> bool {
        self.v1.get(controller).is_some_and(|mount_point| mount_point == root)
    }

    /// Moves a process into the cgroup in every hierarchy.
    pub fn add_process(&self, group: &str, pid: Pid) -> io::Result<()> {
        for root in self.roots() {
            let file = cgroup_dir(root, group).join("cgroup.procs");
            let moved = fs::write(&file, pid.as_raw_pid().to_string());
            if self.is_required(root) {
                moved?;
            }
        }
        if self.is_unified() && !self.read_file("cpuset", group, "cpuset.cpus").trim().is_empty() {
            // Since Linux 6.2 an inherited CPU affinity, such as that of a kubelet on the reserved CPUs, narrows
            // the cpuset.
            crate::sys::reset_cpu_affinity(pid)?;
        }
        Ok(())
    }

    /// Returns whether resource limits or device rules depend on a cgroup hierarchy. A failure in any other
    /// hierarchy, which this process may be unable to use, must not fail a pod.
    fn is_required(&self, root: &Path) -> bool {
        // Without a v1 `devices` controller, device rules are attached to the v2 hierarchy.
        let has_device_rules = !self.v1.contains_key("devices") && self.v2_root() == Some(root);
        if self.is_unified() || has_device_rules {
            return true;
        }
        ["memory", "pids", "devices"].into_iter().any(|controller| self.is_v1_root_of(controller, root))
    }

    /// Returns the root of a hierarchy in which every cgroup lists all of its processes.
    fn main(&self) -> Option<&Path> {
        if self.is_unified() {
            return self.v2_root();
        }
        let root = self.v1.get("memory").or_else(|| self.v1.values().next());
        root.map(PathBuf::as_path)
    }

    /// Returns the PIDs in the cgroup and its descendants.
    pub fn procs(&self, group: &str) -> Vec<Pid> {
        let mut pids = Vec::new();
        if let Some(root) = self.main() {
            collect_procs(&cgroup_dir(root, group), &mut pids);
        }
        pids
    }

    /// Searches the whole hierarchy for a cgroup whose last path component is `name`.
    pub fn find(&self, name: &str) -> Option<String> {
        let root = self.main()?;
        let found = find_descendant(root, OsStr::new(name))?;
        Some(format!("/{}", found.strip_prefix(root).ok()?.display()))
    }

    /// Sends SIGKILL to all processes in the cgroup and its descendants.
    pub fn kill(&self, group: &str) {
        // Never kill the root cgroup, which contains every process on the host.
        if is_root_cgroup(group) {
            return;
        }

        for pid in self.procs(group) {
            // Ignore errors: the process may have exited already.
            let _ = kill_process(pid, Signal::KILL);
        }
    }

    /// Removes the cgroup and its descendants. Fails with `ResourceBusy` while a process remains.
    pub fn remove(&self, group: &str) -> io::Result<()> {
        if is_root_cgroup(group) {
            return Err(io::ErrorKind::InvalidInput.into());
        }

        // A failure in one hierarchy does not stop the removal from the others. The first error is returned.
        let mut result = Ok(());
        for root in self.roots() {
            let removed = remove_tree(&cgroup_dir(root, group));
            result = result.and(removed);
        }
        result
    }

    /// Returns the number of OOM kills in the cgroup.
    pub fn oom_kills(&self, group: &str) -> u64 {
        let file = if self.is_unified() { "memory.events" } else { "memory.oom_control" };
        usage::keyed_value(&self.read_file("memory", group, file), "oom_kill")
    }

    /// Reads a cgroup file. Returns an empty string if the file is unreadable.
    fn read_file(&self, controller: &str, group: &str, file: &str) -> String {
        let path = self.file_path(controller, group, file);
        path.and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default()
    }

    /// Reads a cgroup file that holds one number. Returns `None` if it is unreadable or says `max`.
    fn read_number(&self, controller: &str, group: &str, file: &str) -> Option<u64> {
        self.read_file(controller, group, file).trim().parse().ok()
    }
}

/// Splits a cgroup's path, and drops `.` and `..` so that it cannot leave its hierarchy.
fn path_components(group: &str) -> impl Iterator<Item = &str> {
    group.split('/').filter(|part| !part.is_empty() && *part != "." && *part != "..")
}

fn is_root_cgroup(group: &str) -> bool {
    path_components(group).next().is_none()
}

fn cgroup_dir(root: &Path, group: &str) -> PathBuf {
    let mut dir = root.to_owned();
    dir.extend(path_components(group));
    dir
}

fn create_with_controllers(root: &Path, group: &str) -> io::Result<()> {
    let mut path = root.to_owned();
    for part in path_components(group) {
        enable_controllers(&path);
        path.push(part);
        match fs::create_dir(&path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Fills an empty cpuset file from the nearest ancestor that has a value, and returns its value. A new cgroup v1
/// cpuset accepts no process until it has CPUs and memory nodes.
fn inherit_cpuset(dir: &Path, file: &str) -> io::Result<String> {
    let own = fs::read_to_string(dir.join(file))?;
    if !own.trim().is_empty() {
        return Ok(own);
    }
    let Some(parent) = dir.parent() else { return Ok(own) };

    let inherited = inherit_cpuset(parent, file)?;
    fs::write(dir.join(file), inherited.trim())?;
    Ok(inherited)
}

/// Enables every available controller for the children of `path`, skipping controllers that cannot be enabled.
fn enable_controllers(path: &Path) {
    let subtree_control = path.join("cgroup.subtree_control");
    let available = fs::read_to_string(path.join("cgroup.controllers")).unwrap_or_default();
    let enabled = fs::read_to_string(&subtree_control).unwrap_or_default();

    for controller in available.split_whitespace() {
        if enabled.split_whitespace().any(|name| name == controller) {
            continue;
        }
        // Each controller has a write of its own, so that one that is refused does not hold back the others.
        let _ = fs::write(&subtree_control, format!("+{controller}"));
    }
}

fn collect_procs(path: &Path, pids: &mut Vec<Pid>) {
    let text = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
    pids.extend(text.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)));
    for dir in subdirs(path) {
        collect_procs(&dir, pids);
    }
}

fn find_descendant(path: &Path, name: &OsStr) -> Option<PathBuf> {
    for dir in subdirs(path) {
        if dir.file_name() == Some(name) {
            return Some(dir);
        }
        if let Some(found) = find_descendant(&dir, name) {
            return Some(found);
        }
    }
    None
}

fn remove_tree(path: &Path) -> io::Result<()> {
    for dir in subdirs(path) {
        remove_tree(&dir)?;
    }
    match fs::remove_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn subdirs(path: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(path) else { return Vec::new() };
    entries
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const HYBRID: &str = "\
30 25 0:26 / /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu
31 25 0:27 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
32 25 0:28 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,name=systemd
33 25 0:29 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw";

    #[test]
    fn cgroup_v1_lists_hierarchies_and_comounted_controllers() {
        let hybrid = CgroupHierarchies::parse(HYBRID);
        let shown: Vec<PathBuf> = hybrid.v1_dirs("/a").into_iter().map(|(_, path)| path).collect();
        let expected = ["cpu", "memory", "systemd"].map(|name| format!("/sys/fs/cgroup/{name}/a"));
        assert_eq!(shown, expected.map(PathBuf::from));
        let shared =
            CgroupHierarchies::parse("30 25 0:26 / /c/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct");
        let names: Vec<_> =
            shared.v1_controller_dir_names().map(|(name, dir)| (name, dir.to_str().unwrap())).collect();
        assert_eq!(names, [("cpu", "cpu,cpuacct"), ("cpuacct", "cpu,cpuacct")]);
    }

    #[test]
    fn cgroup_v2_creation_enables_only_missing_controllers() {
        let root = tempfile::tempdir().unwrap();
        let control = root.path().join("cgroup.subtree_control");
        fs::write(root.path().join("cgroup.controllers"), "cpu cpuset pids\n").unwrap();
        fs::write(&control, "cpuset pids\n").unwrap();
        let unified = CgroupHierarchies { v2: Some(root.path().to_owned()), ..CgroupHierarchies::default() };
        unified.create("/a").unwrap();
        assert_eq!(fs::read_to_string(control).unwrap(), "+cpu");
    }

    #[test]
    fn cgroup_v1_cpuset_is_inherited_from_the_nearest_ancestor() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/b/c")).unwrap();
        let files = ["", "a", "a/b", "a/b/c"].map(|dir| root.path().join(dir).join("cpuset.cpus"));
        for (file, cpus) in files.iter().zip(["0-3", "1", "\n", "\n"]) {
            fs::write(file, cpus).unwrap();
        }
        inherit_cpuset(&root.path().join("a/b/c"), "cpuset.cpus").unwrap();
        assert_eq!(files.map(|file| fs::read_to_string(file).unwrap()), ["0-3", "1", "1", "1"]);
    }

    #[test]
    fn cgroup_path_cannot_escape_hierarchy_root() {
        let hybrid = CgroupHierarchies::parse(HYBRID);
        assert_eq!(hybrid.roots().len(), 4);
        assert_eq!(
            hybrid.file_path("cpu", "/a/../../b", "x"),
            Some(PathBuf::from("/sys/fs/cgroup/cpu/a/b/x"))
        );
        assert!(hybrid.remove("/").is_err());
    }
}
