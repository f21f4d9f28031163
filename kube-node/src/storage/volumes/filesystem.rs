//! Mounts and formats filesystems with the host's util-linux and `mkfs` binaries, as upstream does.

use std::{
    ffi::OsStr, io::ErrorKind, os::unix::fs::MetadataExt, path::Path, process::Output, time::Duration,
};

use kube_node_host::safe_dir::{DirEntryState, SafeDir};
use tokio::process::Command;

use super::manager::io;
use crate::{
    Error, Result,
    host::{
        blocking::{self, blocking},
        files::create_kubelet_dir,
    },
};

/// The timeout for an external command, because an NFS server may be unreachable.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The filesystem type of a volume that specifies no `fsType`.
pub(super) const DEFAULT_FS_TYPE: &str = "ext4";
/// The filesystems that can be created, with the `mkfs` flags that accept a file or a whole disk and keep its
/// blocks allocated.
const MKFS: [(&str, &[&str]); 3] =
    [("ext4", &["-qF", "-m0", "-Enodiscard"]), ("ext3", &["-qF", "-m0", "-Enodiscard"]), ("xfs", &["-qK"])];

async fn output(program: &str, args: &[&str], paths: &[&OsStr]) -> Result<Output> {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    let mut command = Command::new(program);
    command.args(args).args(paths).env("PATH", path).stdin(std::process::Stdio::null()).kill_on_drop(true);

    let Ok(result) = tokio::time::timeout(COMMAND_TIMEOUT, command.output()).await else {
        return Err(Error::Deadline(program.to_owned()));
    };
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(Error::Failed(format!("{program} is not installed on this node")))
        }
        output => output.map_err(Error::io(format!("run {program}"))),
    }
}

/// Runs a command with `args` followed by `paths`, and returns its stdout.
pub(super) async fn run(program: &str, args: &[&str], paths: &[&OsStr]) -> Result<String> {
    checked_stdout(program, &output(program, args, paths).await?)
}

fn checked_stdout(program: &str, output: &Output) -> Result<String> {
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
        return Err(Error::Failed(format!("{program} failed: {}: {stderr}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns whether `path` is a mount point, without accessing the mounted filesystem, which may hang.
pub(super) async fn is_mounted(path: &Path) -> Result<bool> {
    let path = path.to_owned();
    blocking(move || {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else { return Ok(false) };
        match SafeDir::open(parent).and_then(|parent| parent.entry_state(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            presence => Ok(presence.map_err(io("look at", &path))? == DirEntryState::Mounted),
        }
    })
    .await
}

/// Mounts `source` on `target`, creating the directory, unless something is already mounted there. An empty
/// `fs_type` is auto-detected.
pub(super) async fn mount(source: &OsStr, target: &Path, fs_type: &str, options: &[String]) -> Result<()> {
    if is_mounted(target).await? {
        return Ok(());
    }
    let mount_point = target.to_owned();
    blocking(move || {
        if mount_point.exists() {
            Ok(())
        } else {
            create_kubelet_dir(&mount_point).map_err(io("create", &mount_point))
        }
    })
    .await?;
    let options = if options.is_empty() { "defaults".to_owned() } else { options.join(",") };
    let fs_type = if fs_type.is_empty() { "auto" } else { fs_type };
    run("mount", &["-t", fs_type, "-o", &options, "--"], &[source, target.as_os_str()]).await.map(drop)
}

/// Unmounts everything mounted at `target`. A busy mount is an error, because its data may not have been
/// flushed yet.
pub(super) async fn unmount(target: &Path) -> Result<()> {
    while is_mounted(target).await? {
        run("umount", &["--"], &[target.as_os_str()]).await?;
    }
    Ok(())
}

/// Returns the type of filesystem or partition table on a device or in a file, or `None` if it is blank.
pub(super) async fn disk_format(device: &Path) -> Result<Option<String>> {
    let found =
        output("blkid", &["-p", "-sTYPE", "-sPTTYPE", "-ovalue", "--"], &[device.as_os_str()]).await?;
    // blkid also exits with 2 when it cannot read the device, but then it prints an error.
    if found.status.code() == Some(2) && found.stderr.is_empty() {
        return Ok(None);
    }
    checked_stdout("blkid", &found).map(Some)
}

pub(super) async fn format(device: &Path, fs_type: &str) -> Result<()> {
    let fs_type = if fs_type.is_empty() { DEFAULT_FS_TYPE } else { fs_type };
    let (_, args) = MKFS.iter().find(|(name, _)| *name == fs_type).ok_or_else(|| {
        Error::Invalid(format!("cannot create a file system of fsType {fs_type:?}, only ext4, ext3 or xfs"))
    })?;
    run(&format!("mkfs.{fs_type}"), args, &[device.as_os_str()]).await.map(drop)
}

/// Grows the filesystem on `device`, which is mounted at `mounted`, to the size of the device.
pub(super) async fn grow(device: &Path, mounted: &Path) -> Result<()> {
    ensure_mounted_from(device, mounted).await?;
    match disk_format(device).await?.as_deref().unwrap_or_default() {
        "xfs" => run("xfs_growfs", &[], &[mounted.as_os_str()]).await.map(drop),
        "ext3" | "ext4" => run("resize2fs", &[], &[device.as_os_str()]).await.map(drop),
        other => Err(Error::Invalid(format!(
            "cannot grow a file system of type {other:?}, only ext4, ext3 or xfs"
        ))),
    }
}

/// Fails unless `mounted` is on `device`. A path such as `/dev/disk/by-label/data` can come to name another disk
/// after it was mounted, and `resize2fs` would then resize that one.
async fn ensure_mounted_from(device: &Path, mounted: &Path) -> Result<()> {
    let number = blocking::metadata(device).await?.rdev();
    if blocking::metadata(mounted).await?.dev() == number {
        return Ok(());
    }
    Err(Error::Conflict(format!("{} is not the device that the volume is mounted from", device.display())))
}

/// Returns the mount options, with `extra` appended.
pub(super) fn with_option(options: &[String], extra: &str) -> Vec<String> {
    let mut options = options.to_vec();
    options.push(extra.to_owned());
    options
}
