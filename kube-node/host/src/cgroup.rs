//! Cgroups, v1, v2 and hybrid: groups and their limits, moving processes into them, counting kills for want of
//! memory, statistics, killing what is left, removing.
//!
//! A group is named by its path below each hierarchy's root, as in `/kubepods/burstable/pod<uid>`.

#[cfg(target_os = "linux")]
mod bpf;
mod counters;
#[cfg(target_os = "linux")]
mod device_program;
mod limits;
pub mod resources;
mod usage;
mod weights;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};

pub use counters::{BlockIo, Counters};
pub use usage::Usage;
pub use weights::weight;

/// The mounted hierarchies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hierarchies {
    /// Version 1, by controller (`memory`, `cpu`, ..., `name=systemd`).
    v1: BTreeMap<String, PathBuf>,
    v2: Option<PathBuf>,
}

impl Hierarchies {
    /// Looks at this process's mounts.
    pub fn detect() -> io::Result<Self> {
        Ok(Self::parse(&fs::read_to_string("/proc/self/mountinfo")?))
    }

    pub fn parse(mountinfo: &str) -> Self {
        let mut found = Self::default();
        for line in mountinfo.lines() {
            let Some((left, right)) = line.split_once(" - ") else { continue };
            let (Some(path), Some(kind)) = (left.split(' ').nth(4), right.split(' ').next()) else {
                continue;
            };
            match kind {
                "cgroup2" => {
                    found.v2.get_or_insert_with(|| PathBuf::from(path));
                }
                "cgroup" => {
                    let options = right.split(' ').nth(2).unwrap_or_default();
                    for option in
                        options.split(',').filter(|option| !matches!(*option, "rw" | "ro" | "xattr"))
                    {
                        found.v1.entry(option.to_owned()).or_insert_with(|| PathBuf::from(path));
                    }
                }
                _ => {}
            }
        }
        found
    }

    /// Whether limits and statistics are version 2's.
    pub fn is_unified(&self) -> bool {
        !self.v1.contains_key("memory") && self.v2.is_some()
    }

    /// The roots of all hierarchies, each once.
    fn roots(&self) -> Vec<&Path> {
        let mut roots: Vec<&Path> = self.v1.values().chain(&self.v2).map(PathBuf::as_path).collect();
        roots.sort_unstable();
        roots.dedup();
        roots
    }

    /// The root of each version 1 hierarchy and the group's folder in it. As with runc, that of version 2 on a hybrid machine is not among them:
    /// programs that see it take the machine for one of version 2.
    pub fn views(&self, group: &str) -> Vec<(&Path, PathBuf)> {
        let roots = self.roots().into_iter().filter(|root| Some(*root) != self.v2.as_deref());
        roots.map(|root| (root, below(root, group))).collect()
    }

    /// Version 1's controllers that share a hierarchy or have one under another name, with the name of its folder.
    pub fn aliases(&self) -> impl Iterator<Item = (&str, &OsStr)> {
        let named = self.v1.iter().filter(|(controller, _)| !controller.contains('='));
        named.filter_map(|(controller, root)| Some((controller.as_str(), root.file_name()?)))
    }

    fn file(&self, controller: &str, group: &str, file: &str) -> Option<PathBuf> {
        let root = if self.is_unified() { self.v2.as_ref()? } else { self.v1.get(controller)? };
        Some(below(root, group).join(file))
    }

    /// Makes the group and its parents, with every controller switched on for what is below the parents.
    pub fn create(&self, group: &str) -> io::Result<()> {
        for root in self.roots() {
            let mut path = root.to_owned();
            for part in parts(group) {
                if self.is_unified() {
                    enable_controllers(&path);
                }
                path.push(part);
                make_group(root, &path)?;
            }
        }
        Ok(())
    }

    /// Moves a process into the group, in every hierarchy.
    pub fn join(&self, group: &str, pid: Pid) -> io::Result<()> {
        for root in self.roots() {
            let file = below(root, group).join("cgroup.procs");
            let moved = fs::write(&file, pid.as_raw_pid().to_string());
            if self.is_needed(root) {
                moved?;
            }
        }
        Ok(())
    }

    /// Whether limits or device rules depend on a hierarchy. A controller of no account (one this process cannot use) must not stop a pod.
    fn is_needed(&self, root: &Path) -> bool {
        let holds = |controller: &str| self.v1.get(controller).is_some_and(|known| known == root);
        let rules = !self.v1.contains_key("devices") && self.v2.as_deref() == Some(root);
        self.is_unified() || rules || ["memory", "pids", "devices"].into_iter().any(holds)
    }

    /// The root of a hierarchy in which every group has all of its processes.
    fn main(&self) -> Option<&Path> {
        let v1 = || self.v1.get("memory").or_else(|| self.v1.values().next());
        if self.is_unified() { self.v2.as_deref() } else { v1().map(PathBuf::as_path) }
    }

    /// The processes in the group and below it.
    pub fn procs(&self, group: &str) -> Vec<Pid> {
        let mut pids = Vec::new();
        if let Some(root) = self.main() {
            collect_procs(&below(root, group), &mut pids);
        }
        pids
    }

    /// The group whose last part is `name`, wherever it is.
    pub fn find(&self, name: &str) -> Option<String> {
        let root = self.main()?;
        let found = find_below(root, OsStr::new(name))?;
        Some(format!("/{}", found.strip_prefix(root).ok()?.display()))
    }

    /// Kills everything in the group.
    pub fn kill(&self, group: &str) {
        // The root has every process of the machine.
        let below_root = parts(group).next().is_some();
        for pid in below_root.then(|| self.procs(group)).into_iter().flatten() {
            // Gone in the meantime is as good as killed.
            let _gone = kill_process(pid, Signal::KILL);
        }
    }

    /// Removes the group and what is below it; `ResourceBusy` while a process is left.
    pub fn remove(&self, group: &str) -> io::Result<()> {
        if parts(group).next().is_none() {
            return Err(io::ErrorKind::InvalidInput.into());
        }
        let mut result = Ok(());
        for root in self.roots() {
            result = result.and(remove_tree(&below(root, group)));
        }
        result
    }

    /// How many processes of the group the kernel has killed for want of memory.
    pub fn oom_kills(&self, group: &str) -> u64 {
        let file = if self.is_unified() { "memory.events" } else { "memory.oom_control" };
        usage::value(&self.text("memory", group, file), "oom_kill")
    }

    /// What a file of the group says; nothing where it cannot be read.
    fn text(&self, controller: &str, group: &str, file: &str) -> String {
        let path = self.file(controller, group, file);
        path.and_then(|path| fs::read_to_string(path).ok()).unwrap_or_default()
    }
}

fn parts(group: &str) -> impl Iterator<Item = &str> {
    group.split('/').filter(|part| !part.is_empty() && *part != "." && *part != "..")
}

fn below(root: &Path, group: &str) -> PathBuf {
    parts(group).fold(root.to_owned(), |path, part| path.join(part))
}

fn make_group(root: &Path, path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => copy_cpuset(root, path),
    }
}

/// A version 1 cpuset group is born empty and takes no process until it has CPUs and memory nodes.
fn copy_cpuset(root: &Path, path: &Path) -> io::Result<()> {
    for file in ["cpuset.cpus", "cpuset.mems"] {
        let target = path.join(file);
        if !root.join(file).exists() || !root.join("cgroup.clone_children").exists() {
            continue;
        }
        if fs::read_to_string(&target)?.trim().is_empty()
            && let Some(parent) = path.parent()
        {
            fs::write(&target, fs::read_to_string(parent.join(file))?.trim())?;
        }
    }
    Ok(())
}

/// Switches every available controller on for the groups below `path`; one that cannot be is left off.
fn enable_controllers(path: &Path) {
    let available = fs::read_to_string(path.join("cgroup.controllers")).unwrap_or_default();
    for controller in available.split_whitespace() {
        let _refused = fs::write(path.join("cgroup.subtree_control"), format!("+{controller}"));
    }
}

fn collect_procs(path: &Path, pids: &mut Vec<Pid>) {
    let text = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
    pids.extend(text.lines().filter_map(|line| Pid::from_raw(line.parse().ok()?)));
    for folder in subfolders(path) {
        collect_procs(&folder, pids);
    }
}

fn find_below(path: &Path, name: &OsStr) -> Option<PathBuf> {
    subfolders(path).into_iter().find_map(|folder| match folder.file_name() == Some(name) {
        true => Some(folder),
        false => find_below(&folder, name),
    })
}

fn remove_tree(path: &Path) -> io::Result<()> {
    for folder in subfolders(path) {
        remove_tree(&folder)?;
    }
    match fs::remove_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn subfolders(path: &Path) -> Vec<PathBuf> {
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
    fn every_version_1_hierarchy_is_shown_and_shared_ones_under_each_name() {
        let hybrid = Hierarchies::parse(HYBRID);
        let shown: Vec<PathBuf> = hybrid.views("/a").into_iter().map(|(_, path)| path).collect();
        let expected = ["cpu", "memory", "systemd"].map(|name| format!("/sys/fs/cgroup/{name}/a"));
        assert_eq!(shown, expected.map(PathBuf::from));
        let shared = Hierarchies::parse("30 25 0:26 / /c/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct");
        let names: Vec<_> = shared.aliases().map(|(name, folder)| (name, folder.to_str().unwrap())).collect();
        assert_eq!(names, [("cpu", "cpu,cpuacct"), ("cpuacct", "cpu,cpuacct")]);
    }

    #[test]
    fn a_group_is_below_each_hierarchy_and_never_above() {
        let hybrid = Hierarchies::parse(HYBRID);
        assert_eq!(hybrid.roots().len(), 4);
        assert_eq!(hybrid.file("cpu", "/a/../../b", "x"), Some(PathBuf::from("/sys/fs/cgroup/cpu/a/b/x")));
        assert!(hybrid.remove("/").is_err());
    }
}
