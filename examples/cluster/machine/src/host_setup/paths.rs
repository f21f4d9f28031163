//! The folders at which DaemonSets expect a kubelet's files. They are bind mounts, since a symbolic link would lead nowhere in a container that
//! mounts `/var/log`; the files themselves stay in the data folder.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::{fs, io};

use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_cluster_programs::progress::Progress;
use rustix::mount::UnmountFlags;

use crate::MachineConfig;

const POD_LOGS: &str = "/var/log/pods";
const CONTAINER_LOGS: &str = "/var/log/containers";
/// Each folder of the data folder, where it is expected, and its mode, now that the data folder no longer hides it.
const MOUNTS: [(&str, &str, u32); 2] = [("kubelet", "/var/lib/kubelet", 0o700), ("logs", POD_LOGS, 0o750)];

/// Mounts them for the cluster of the default data folder. What another kubelet has stays its own.
pub(super) fn mount(machine: &MachineConfig, progress: &Progress) {
    if machine.data_dir != host::default_data_dir() {
        return;
    }
    for (name, target, mode) in MOUNTS {
        let source = machine.data_dir.join(name);
        if let Err(error) = bind(&source, Path::new(target), mode) {
            progress.say(&format!(
                "  {target} is left alone ({error}): DaemonSets have to mount {}",
                source.display()
            ));
        }
    }
}

fn bind(source: &Path, target: &Path, mode: u32) -> io::Result<()> {
    if is_same(source, target) {
        return Ok(());
    }
    if has_files(target) {
        return Err(io::Error::other("it has another kubelet's files"));
    }
    fs::create_dir_all(source)?;
    fs::set_permissions(source, Permissions::from_mode(mode))?;
    fs::create_dir_all(target)?;
    Ok(rustix::mount::mount_bind(source, target)?)
}

/// Lets the kubelet use the names by which DaemonSets know its logs.
pub(super) fn configure(config: &mut kube_node::Config) {
    if is_same(&config.log_dir, Path::new(POD_LOGS)) {
        (config.log_dir, config.container_log_links) = (POD_LOGS.into(), Some(CONTAINER_LOGS.into()));
    }
}

pub(super) fn unmount(machine: &MachineConfig) -> Result<(), Failure> {
    if is_same(&machine.data_dir.join("logs"), Path::new(POD_LOGS)) {
        let links = fs::read_dir(CONTAINER_LOGS).into_iter().flatten().flatten().map(|entry| entry.path());
        links
            .filter(|link| link.read_link().is_ok_and(|log| log.starts_with(POD_LOGS)))
            .try_for_each(fs::remove_file)?;
        let _unless_used = fs::remove_dir(CONTAINER_LOGS);
    }
    for (name, target, _) in MOUNTS {
        let is_mount = fs::symlink_metadata(target).is_ok_and(|target| target.is_dir());
        if is_mount
            && machine.data_dir.join(name) != Path::new(target)
            && is_same(&machine.data_dir.join(name), Path::new(target))
        {
            rustix::mount::unmount(target, UnmountFlags::DETACH)
                .map_err(|error| format!("unmount {target}: {error}"))?;
            let _unless_used = fs::remove_dir(target);
        }
    }
    Ok(())
}

fn is_same(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|folder| (folder.dev(), folder.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

/// Empty folders do not count: a hostPath with `DirectoryOrCreate` leaves such.
fn has_files(folder: &Path) -> bool {
    let mut entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.any(|entry| !entry.file_type().is_ok_and(|kind| kind.is_dir()) || has_files(&entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_kubelets_folder_is_not_covered() {
        let dir = tempfile::tempdir().unwrap();
        let theirs = dir.path().join("theirs");
        fs::create_dir_all(theirs.join("pki")).unwrap();
        assert!(!has_files(&theirs));
        fs::write(theirs.join("pki/kubelet.crt"), "").unwrap();
        let refusal = bind(&dir.path().join("ours"), &theirs, 0o700).unwrap_err();
        assert_eq!(refusal.to_string(), "it has another kubelet's files");
    }
}
