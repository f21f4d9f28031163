//! Removes the pods of a rootless node, and ends its namespaces.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use std::{fs, io};

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;

use super::holder::{self, Holder};
use super::{cgroup, entry, members, pasta, resolv_conf, state_dir};

/// The first argument of the process that removes the pods. The second is the data directory, and the third the
/// longest grace period in seconds.
pub(crate) const ARGUMENT: &str = "kube-rootless-clean";

#[derive(Debug, thiserror::Error)]
enum CleanError {
    #[error("the pods of {} are rootless: run --clean as its owner", .data_dir.display())]
    NotOwner { data_dir: PathBuf },
    #[error("removing the pods has failed ({0})")]
    ChildFailed(ExitStatus),
}

/// Whether the data directory has been used rootless since it was last cleaned. Root needs no namespaces to
/// remove the files of stopped pods.
pub(crate) fn has_state(data_dir: &Path) -> bool {
    if host::is_root() {
        Holder::find(data_dir).is_ok_and(|holder| holder.is_some())
    } else {
        holder::record(data_dir).exists()
    }
}

/// Removes the pods from inside the namespaces, where their files can be deleted, then ends every process in
/// them, which takes their mounts and network along. The caller holds the data directory's lock.
pub(crate) async fn clean(data_dir: &Path, max_grace_period: Duration) -> Result<(), Failure> {
    if host::is_root() {
        return Err(CleanError::NotOwner { data_dir: data_dir.to_owned() }.into());
    }

    let holder = Holder::find_or_start(data_dir).await?;
    // The child must not outlive the lock if this future is dropped.
    let status = tokio::process::Command::from(entry::command(&holder, Command::new(entry::program()?)))
        .kill_on_drop(true)
        .arg(ARGUMENT)
        .arg(data_dir)
        .arg(max_grace_period.as_secs().to_string())
        .status()
        .await?;
    if !status.success() {
        return Err(CleanError::ChildFailed(status).into());
    }

    members::kill_all(&holder.process).await?;
    cgroup::remove(holder.cgroup.as_deref());
    Ok(remove_state(data_dir)?)
}

/// Removes only the node's own files, because the directory may have existed before.
fn remove_state(data_dir: &Path) -> io::Result<()> {
    for file in [pasta::netns_file(data_dir), resolv_conf(data_dir)] {
        let _absent = fs::remove_file(file);
    }
    fs::remove_file(holder::record(data_dir))?;
    let _not_empty = fs::remove_dir(state_dir(data_dir));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rootless_clean_keeps_unrelated_files() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path();
        let notes = state_dir(dir.path()).join("notes");
        fs::create_dir(state_dir(data_dir)).unwrap();
        for file in [&notes, &holder::record(data_dir), &resolv_conf(data_dir)] {
            fs::write(file, "").unwrap();
        }
        remove_state(data_dir).unwrap();
        let left = fs::read_dir(state_dir(data_dir)).unwrap().map(|entry| entry.unwrap().path());
        assert_eq!(Vec::from_iter(left), [notes]);
        assert!(!has_state(data_dir));
    }
}
