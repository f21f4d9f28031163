//! Removes the pods of a rootless node, and ends its namespaces.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;

use super::holder::Holder;
use super::{cgroup, entry, members, pasta, state_dir};
use crate::MachineConfig;

/// The first argument of the process that removes the pods. The second is the data directory.
pub(super) const ARGUMENT: &str = "kube-rootless-clean";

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
    members::kill_all(&holder.process).await?;
    cgroup::remove(holder.cgroup.as_deref());
    let _absent = fs::remove_file(pasta::netns_file(data_dir));
    Ok(fs::remove_dir_all(state_dir(data_dir))?)
}

pub(super) async fn remove_pods(data_dir: PathBuf) -> Result<(), Failure> {
    crate::clean::clean_locked(&MachineConfig::stored(&data_dir)?).await
}
