//! Finds the other data directories that are in use on this host.
//!
//! A copy of a data directory names the same cgroups, links and processes as its original, and all clusters of a
//! network namespace share the names of their tables. The running processes show whose these are. A claim in a file
//! would not do: earlier releases wrote none, and a copy has every file of its original.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDir, DataDirRecord, generated_names};
use kube_cluster_programs::failure::Refusal;
use kube_cluster_programs::shell;
use kube_cluster_programs::state_dir::{holder, is_other_file_for};
use kube_shared_transport::host_network;

use super::directory::readable_entries;
use super::rootless::processes::processes;
use super::{dns_standby, rootless};
use crate::config::{MachineConfig, RuntimeChoice};
use crate::state::last_runtime::{self, LastRuntime};
use crate::state::volume_dirs::owner::is_same_file;

/// The file that describes a named cluster.
pub(crate) const NAMED_RECORD: &str = "cluster.json";
/// A named cluster's directory with each node's root file system.
pub(crate) const NAMED_NODES: &str = "nodes";
/// The subdirectories of a data directory in which a start changes or deletes files.
const WRITTEN_DIRS: [&str; 11] = [
    "etcd",
    "kubelet",
    "layers",
    "logs",
    "manifests",
    "network",
    "pki",
    "rocksdb",
    "sandboxes",
    "store",
    "volumes",
];

/// The other data directories that have processes on this host.
#[derive(Debug)]
pub(crate) struct Neighbors {
    dir: PathBuf,
    /// Whether pods of the embedded runtime run from this directory itself. If so, it has taken the place of any
    /// directory that it was copied from, and does not count as a copy, whatever its record says.
    pub(crate) has_own_pods: bool,
    others: BTreeMap<PathBuf, Usage>,
}

/// The way in which running processes use a data directory.
#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    /// Whether a pod's shim or a rootless node's holder runs from the directory.
    has_pods: bool,
    /// Whether the directory's node is in this thread's network namespace.
    shares_network: bool,
}

impl Neighbors {
    /// Scans `/proc` for the neighbors of the data directory `dir`.
    pub(crate) fn find(dir: &Path) -> Self {
        let mut neighbors = Self { dir: dir.to_owned(), has_own_pods: false, others: BTreeMap::new() };

        for (used, usage) in used_dirs() {
            if is_same_dir(&used, dir) {
                neighbors.has_own_pods |= usage.has_pods;
            } else if DataDir::inspect(&used).is_ok_and(|other| other.is_ours()) {
                let known = neighbors.others.entry(used).or_default();
                known.has_pods |= usage.has_pods;
                known.shares_network |= usage.shares_network;
            }
        }
        neighbors
    }

    /// Leaves out the directory of a `cluster runtime` that is this machine's own `runtime`.
    pub(crate) fn except_runtime(mut self, runtime: &RuntimeChoice) -> Self {
        if let RuntimeChoice::Cri(socket) = runtime
            && let Some(dir) = socket.parent()
        {
            // A machine's directory has a CRI socket too.
            self.others.retain(|other, _| !is_same_dir(other, dir) || other.join("node.json").exists());
        }
        self
    }

    /// Returns the directory whose pods or pod network a cleanup of this one would hit.
    pub(crate) fn host_owner(&self) -> Option<PathBuf> {
        if let Some(running) = self.running_twin().or_else(|| self.real_cluster()) {
            return Some(running.clone());
        }
        if self.has_own_pods {
            return None;
        }
        recorded_original(&self.dir)
    }

    /// Returns another directory that runs real containers in this network namespace.
    pub(crate) fn real_cluster(&self) -> Option<&PathBuf> {
        self.in_network().find(|other| !is_simulated(other))
    }

    /// Returns the directory of which this one is a copy, unless it has taken that one's place.
    pub(crate) fn original(&self) -> Option<PathBuf> {
        if self.has_own_pods {
            return None;
        }
        let same_node = self.in_network().find(|other| is_same_node(&self.dir, other));
        self.running_twin().or(same_node).cloned().or_else(|| recorded_original(&self.dir))
    }

    /// Returns the directories that are in use in this network namespace.
    pub(crate) fn in_network(&self) -> impl Iterator<Item = &PathBuf> {
        self.others.iter().filter(|(_, usage)| usage.shares_network).map(|(other, _)| other)
    }

    /// Returns another directory of the same node, from which its real containers run.
    pub(crate) fn running_twin(&self) -> Option<&PathBuf> {
        if self.has_own_pods {
            return None;
        }

        for (other, usage) in &self.others {
            // A shim or a holder runs from the other directory, and this one names the same pods.
            if usage.has_pods && share_pods(&self.dir, other) {
                return Some(other);
            }
            // Without a pod in common, it takes the same node with real containers in this network namespace.
            if usage.shares_network && !is_simulated(other) && is_same_node(&self.dir, other) {
                return Some(other);
            }
        }
        None
    }
}

/// Fails if the node's containers run from another copy of `dir`, because opening the runtime would kill them. Also
/// fails if `dir` is a copy that would write into its original's files through a symbolic link.
pub fn refuse_copy_of_running(dir: &Path) -> Result<(), Failure> {
    refuse_shared_links(dir)?;

    let neighbors = Neighbors::find(dir);
    let Some(twin) = neighbors.running_twin().map(|twin| shell::quote(twin)) else { return Ok(()) };
    Err(Refusal::Final(format!(
        "{} is a copy of {twin}, which is in use on this host; nothing was changed: stop that cluster, and run \
         `cluster --clean --data-dir {twin}` first",
        dir.display()
    )).into())
}

/// Refuses to run real containers beside another cluster, because they would overwrite each other's routes and
/// nftables rules.
pub(crate) fn refuse_second_runtime(machine: &MachineConfig) -> Result<(), Refusal> {
    let Some(other) = other_runtime_dir(machine) else { return Ok(()) };

    let other = shell::quote(&other);
    Err(Refusal::Final(format!(
        "{other} already runs containers in this host's network; nothing was changed: use `cluster create NAME` for \
         clusters side by side, or stop that one and run `cluster --clean --data-dir {other}`"
    )))
}

/// Returns another data directory that runs real containers in the network namespace where this machine would.
pub(crate) fn other_runtime_dir(machine: &MachineConfig) -> Option<PathBuf> {
    let dir = &machine.data_dir;
    let machine = last_runtime::apply(machine.clone());
    let runtime = machine.runtime();
    let is_rootless = rootless::is_requested(&machine) || host_network::is_separate();
    if runtime == RuntimeChoice::Fake || machine.backends.has_runtime() || is_rootless {
        return None;
    }

    let is_first_real_start = is_simulated(dir);
    for (other, usage) in Neighbors::find(dir).except_runtime(&runtime).others {
        // Pods that a stopped cluster has left matter only to one that has not run real containers yet.
        let is_active = holder(&other).is_some() || (usage.has_pods && is_first_real_start);
        let has_own_network = LastRuntime::read(&other) == Some(LastRuntime::Rootless);
        if usage.shares_network && is_active && !has_own_network && !is_simulated(&other) {
            return Some(other);
        }
    }
    None
}

/// Fails if `dir` is a copy, and so must not act for the node. With `force`, it may if its original is not in use.
pub(crate) fn refuse_copy(dir: &Path, force: bool) -> Result<(), Refusal> {
    refuse_shared_links(dir)?;

    let neighbors = Neighbors::find(dir);
    let Some(original) = neighbors.original() else { return Ok(()) };
    let is_in_use = neighbors.others.contains_key(&original) || holder(&original).is_some();

    if force && !is_in_use {
        return Ok(());
    }

    let original = shell::quote(&original);
    let remedy = if is_in_use {
        format!("stop the original, and run `cluster --clean --data-dir {original}` first")
    } else {
        "move the original away, or use --force".to_owned()
    };

    let text = format!(
        "{} is a copy of {original}; nothing was changed: pass that as --data-dir. To go on with the copy, {remedy}",
        dir.display()
    );
    Err(if is_in_use { Refusal::Final(text) } else { Refusal::NeedsForce(text) })
}

/// Fails if a copy's state is its original's, because `cp -a` has copied a link instead of its target.
fn refuse_shared_links(dir: &Path) -> Result<(), Refusal> {
    let Some(original) = recorded_original(dir) else { return Ok(()) };
    let shared = WRITTEN_DIRS.into_iter().find(|name| is_same_file(&dir.join(name), &original.join(name)));
    let Some(name) = shared else { return Ok(()) };

    Err(Refusal::Final(format!(
        "{} is a copy of {}, and both have the same {name}; nothing was changed: replace {} by a copy of what it \
         links to, or move the original away",
        dir.display(),
        original.display(),
        dir.join(name).display()
    )))
}

/// Whether this is the host's path of the data directory of a named cluster's node.
pub(crate) fn is_named_node(data_dir: &Path) -> bool {
    let data_dir = data_dir.canonicalize().unwrap_or_default();
    if !data_dir.ends_with("var/lib/kube") {
        return false;
    }

    // Such a path is `CLUSTER/nodes/NODE/var/lib/kube`.
    let nodes = data_dir.ancestors().nth(4);
    nodes.is_some_and(|nodes| nodes.ends_with(NAMED_NODES) && nodes.with_file_name(NAMED_RECORD).is_file())
}

/// Returns the directory of the last start, if `dir` was copied from there rather than moved.
pub(super) fn recorded_original(dir: &Path) -> Option<PathBuf> {
    let record = DataDirRecord::read(dir)?;
    let original = PathBuf::from(record.path);
    if DataDirRecord::read(&original)?.id != record.id || is_same_dir(&original, dir) {
        return None;
    }
    Some(original)
}

/// Returns the directories that shims, holders, DNS standbys and this user's lock holders refer to.
fn used_dirs() -> Vec<(PathBuf, Usage)> {
    let own_network = fs::read_link("/proc/thread-self/ns/net").ok();
    let interfaces = fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
    let mut used = Vec::new();

    for process in processes_of_this_user() {
        let shares_network =
            own_network.is_some() && fs::read_link(process.join("ns/net")).ok() == own_network;
        let without_pods = Usage { has_pods: false, shares_network };

        match &command_line(&process)[..] {
            [program, .., config] if program == kube_node::internal::shim::PROGRAM_NAME => {
                let Some(usage) = shim_usage(&process, config.as_ref(), &interfaces) else { continue };
                used.push(usage);
            }
            [_, role, dir] if role == rootless::HOLDER_ARGUMENT => {
                used.push((dir.into(), Usage { has_pods: true, shares_network }));
            }
            [program, _stage, dir] if program == dns_standby::PROGRAM => {
                // In the mount namespace of a named cluster's node, the same path is another directory.
                if is_other_file_for(&process, dir.as_ref()) {
                    continue;
                }
                used.push((dir.into(), without_pods));
            }
            // Any program may embed a machine, so only its open lock file identifies it.
            _ if shares_network => used.extend(locked_dirs(&process).map(|dir| (dir, without_pods))),
            _ => {}
        }
    }
    used
}

/// Returns the `/proc` directories of this user's processes.
///
/// Other users' processes are left out: they choose their own command lines, and own nothing that ours do.
pub(super) fn processes_of_this_user() -> impl Iterator<Item = PathBuf> {
    let uid_line = format!("\nUid:\t{}\t", rustix::process::getuid().as_raw());
    processes().filter(move |process| {
        fs::read_to_string(process.join("status")).is_ok_and(|status| status.contains(&uid_line))
    })
}

pub(super) fn command_line(process: &Path) -> Vec<OsString> {
    let line = fs::read(process.join("cmdline")).unwrap_or_default();
    let words = line.split(|byte| *byte == 0).filter(|word| !word.is_empty());
    words.map(|word| OsStr::from_bytes(word).to_owned()).collect()
}

pub(super) fn open_files(process: &Path) -> impl Iterator<Item = PathBuf> {
    readable_entries(&process.join("fd")).filter_map(|descriptor| fs::read_link(descriptor.path()).ok())
}

/// Returns the data directory of a shim, unless its sandbox has been deleted.
fn shim_usage(process: &Path, config: &Path, interfaces: &str) -> Option<(PathBuf, Usage)> {
    // Unlike the command line, the open log follows a directory that is renamed.
    let file = fs::read_link(process.join("fd/2")).unwrap_or_else(|_| config.to_owned());
    let sandbox = file.parent().filter(|sandbox| sandbox.join("shim.json").exists())?;

    // A sandbox's directory is `DATA_DIR/sandboxes/ID`.
    let data_dir = sandbox.parent()?.parent()?;
    Some((data_dir.to_owned(), Usage { has_pods: true, shares_network: has_veth(sandbox, interfaces) }))
}

/// Whether `interfaces`, the text of `/proc/PID/net/dev`, lists the host's end of a sandbox's veth pair.
///
/// This shows where the pod's node runs. The shim's own network namespace does not, because that is the pod's.
pub(super) fn has_veth(sandbox: &Path, interfaces: &str) -> bool {
    /// The built-in network names the veth after this many bytes of the SHA-256 digest of the sandbox's ID.
    const NAME_BYTES: usize = 5;

    let id = sandbox.file_name().unwrap_or_default();
    let digest = ring::digest::digest(&ring::digest::SHA256, id.as_bytes());
    digest.as_ref().get(..NAME_BYTES).is_some_and(|prefix| interfaces.contains(&hex::encode(prefix)))
}

/// Returns the directories in which a process has a file named `lock` open.
fn locked_dirs(process: &Path) -> impl Iterator<Item = PathBuf> {
    open_files(process)
        .filter(|file| file.ends_with("lock"))
        .filter_map(|lock| lock.parent().map(Path::to_owned))
}

/// Whether the last start of `dir` simulated its containers, or none is recorded.
fn is_simulated(dir: &Path) -> bool {
    LastRuntime::read(dir).is_none_or(|runtime| runtime.is_simulated())
}

/// Whether two data directories name the same sandbox or the same holder, as a copy and its original do.
fn share_pods(one: &Path, other: &Path) -> bool {
    let sandboxes = generated_names(one, "sandboxes");
    let share_sandbox = sandboxes.iter().any(|name| other.join("sandboxes").join(name).exists());
    share_sandbox || have_same_file(one, other, "rootless/holder.json")
}

fn is_same_node(one: &Path, other: &Path) -> bool {
    if let (Some(one), Some(other)) = (DataDirRecord::read(one), DataDirRecord::read(other)) {
        return one.id == other.id;
    }

    // Without both records, the kubelet's private key identifies the node.
    have_same_file(one, other, "pki/kubelet.key")
        || have_same_file(one, other, "kubelet/pki/kubelet-client-current.pem")
}

/// Whether both directories have a file `name` with the same contents.
fn have_same_file(one: &Path, other: &Path, name: &str) -> bool {
    match (fs::read(one.join(name)), fs::read(other.join(name))) {
        (Ok(one), Ok(other)) => one == other,
        _ => false,
    }
}

/// Unlike [`is_same_file`], this is also true if neither directory exists.
pub(super) fn is_same_dir(one: &Path, other: &Path) -> bool {
    let inode = |dir: &Path| dir.metadata().ok().map(|dir| (dir.dev(), dir.ino()));
    inode(one) == inode(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_cri_runtime_does_not_own_host_network() {
        let runtime_dir = tempfile::tempdir().unwrap();
        fs::write(runtime_dir.path().join("images.json"), "").unwrap();

        let owner = |runtime: RuntimeChoice| {
            let usage = Usage { has_pods: true, shares_network: true };
            let others = [(runtime_dir.path().to_owned(), usage)].into();
            let neighbors = Neighbors { dir: "machine".into(), has_own_pods: false, others };
            neighbors.except_runtime(&runtime).host_owner()
        };
        assert_eq!(owner(RuntimeChoice::Embedded).as_deref(), Some(runtime_dir.path()));
        assert_eq!(owner(RuntimeChoice::Cri(runtime_dir.path().join("cri.sock"))), None);
    }
}
