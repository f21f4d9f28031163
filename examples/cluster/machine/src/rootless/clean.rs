//! Removes the pods of a rootless node, and ends its namespaces.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use rustix::process::{Pid, Signal, kill_process};

use super::holder::Holder;
use super::process::Process;
use super::{cgroup, entry, pasta, state_dir};
use crate::MachineConfig;

/// The first argument of the process that removes the pods. The second is the data directory.
pub(super) const ARGUMENT: &str = "kube-rootless-clean";
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the data directory has been used rootless since it was last cleaned. Root needs no namespaces to
/// remove the files of stopped pods.
pub(crate) fn has_state(data_dir: &Path) -> bool {
    match host::is_root() {
        true => Holder::find(data_dir).is_ok_and(|holder| holder.is_some()),
        false => state_dir(data_dir).exists(),
    }
}

/// Removes the pods from inside the namespaces, where their files can be deleted, then ends every process in
/// them, which takes their mounts and network along. The caller holds the data directory's lock.
pub(crate) async fn clean(data_dir: &Path) -> Result<(), Failure> {
    if host::is_root() {
        return Err(
            format!("the pods of {} are rootless: run --clean as its owner", data_dir.display()).into()
        );
    }
    let holder = Holder::find_or_start(data_dir).await?;
    let status =
        entry::command(&holder, Command::new(entry::program()?)).arg(ARGUMENT).arg(data_dir).status()?;
    if !status.success() {
        return Err(format!("removing the pods has failed ({status})").into());
    }
    let killed = tokio::time::timeout(KILL_TIMEOUT, kill_namespace(&holder.process)).await;
    killed.map_err(|_| "a process of the rootless node does not exit")??;
    cgroup::remove(holder.cgroup.as_deref());
    let _absent = fs::remove_file(pasta::netns_file(data_dir));
    Ok(fs::remove_dir_all(state_dir(data_dir))?)
}

pub(super) async fn remove_pods(data_dir: PathBuf) -> Result<(), Failure> {
    crate::clean::clean_locked(&MachineConfig::stored(&data_dir)?).await
}

async fn kill_namespace(holder: &Process) -> Result<(), Failure> {
    // The open file keeps the namespace's inode number from being reused.
    let namespace = File::open(holder.proc_dir().join("ns/user"))?;
    let inode = namespace.metadata()?.ino();
    if !holder.is_running() || inode == fs::metadata("/proc/self/ns/user")?.ino() {
        return Err("the holder of the namespaces has exited".into());
    }
    loop {
        let members = processes_in(inode)?;
        if members.is_empty() {
            return Ok(());
        }
        members.into_iter().for_each(|pid| _ = kill_process(pid, Signal::KILL));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn processes_in(user_namespace: u64) -> Result<Vec<Pid>, Failure> {
    let member = |entry: fs::DirEntry| {
        fs::metadata(entry.path().join("ns/user")).ok().filter(|file| file.ino() == user_namespace)?;
        let running = Process::find(entry.file_name().to_str()?.parse().ok()?)?;
        Pid::from_raw(running.pid.try_into().ok()?)
    };
    Ok(fs::read_dir("/proc")?.flatten().filter_map(member).collect())
}
