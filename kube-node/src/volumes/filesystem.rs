//! Mounting and formatting, with the host's util-linux and `mkfs` programs, as upstream does.

use std::{ffi::OsStr, io::ErrorKind, path::Path, process::Output, time::Duration};

use kube_node_host::folder::{Folder, Presence};
use tokio::process::Command;

use super::{blocking, dirs, manager::io};
use crate::{Error, Result};

/// How long a program may take: an NFS server may be away.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The file system of a volume that names none.
pub(super) const DEFAULT: &str = "ext4";
/// The file systems that are created, and what makes `mkfs` take a file or a whole disk and leave its blocks allocated.
const MKFS: [(&str, &[&str]); 3] =
    [("ext4", &["-qF", "-m0", "-Enodiscard"]), ("ext3", &["-qF", "-m0", "-Enodiscard"]), ("xfs", &["-qK"])];

async fn output(program: &str, args: &[&str], paths: &[&OsStr]) -> Result<Output> {
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into());
    path.push(":/usr/sbin:/sbin");
    let mut command = Command::new(program);
    command.args(args).args(paths).env("PATH", path).stdin(std::process::Stdio::null()).kill_on_drop(true);
    match tokio::time::timeout(TIMEOUT, command.output())
        .await
        .map_err(|_| Error::Deadline(program.to_owned()))?
    {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(Error::Failed(format!("{program} is not installed on this node")))
        }
        output => output.map_err(Error::io(format!("run {program}"))),
    }
}

/// Runs a program with these arguments and then these paths; what it prints.
pub(super) async fn run(program: &str, args: &[&str], paths: &[&OsStr]) -> Result<String> {
    printed(program, &output(program, args, paths).await?)
}

fn printed(program: &str, output: &Output) -> Result<String> {
    let [out, err] =
        [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).trim().to_owned());
    if output.status.success() {
        Ok(out)
    } else {
        Err(Error::Failed(format!("{program} failed: {}: {}", output.status, err.replace('\n', "; "))))
    }
}

/// Whether something is mounted there. It does not touch what is mounted, which may hang.
pub(super) async fn is_mounted(path: &Path) -> Result<bool> {
    let path = path.to_owned();
    blocking(move || {
        let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(false) };
        match Folder::open(parent).and_then(|parent| parent.presence(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            presence => Ok(presence.map_err(io("look at", &path))? == Presence::Mounted),
        }
    })
    .await
}

/// Mounts `source` on a directory, which is made, unless something is mounted there. An empty `kind` is detected.
pub(super) async fn mount(source: &OsStr, target: &Path, kind: &str, options: &[String]) -> Result<()> {
    if is_mounted(target).await? {
        return Ok(());
    }
    let place = target.to_owned();
    blocking(move || if place.exists() { Ok(()) } else { dirs::make(&place).map_err(io("create", &place)) })
        .await?;
    let options = if options.is_empty() { "defaults".to_owned() } else { options.join(",") };
    let kind = if kind.is_empty() { "auto" } else { kind };
    run("mount", &["-t", kind, "-o", &options, "--"], &[source, target.as_os_str()]).await.map(drop)
}

/// Unmounts what is mounted there, if anything is. A busy mount is an error: its data may not be on the disk yet.
pub(super) async fn unmount(target: &Path) -> Result<()> {
    while is_mounted(target).await? {
        run("umount", &["--"], &[target.as_os_str()]).await?;
    }
    Ok(())
}

/// The file system or partition table on a device or in a file; `None` if it is blank.
pub(super) async fn content(device: &Path) -> Result<Option<String>> {
    let found =
        output("blkid", &["-p", "-sTYPE", "-sPTTYPE", "-ovalue", "--"], &[device.as_os_str()]).await?;
    // blkid also exits with 2 when it cannot read the device, but then it says so.
    if found.status.code() == Some(2) && found.stderr.is_empty() {
        return Ok(None);
    }
    printed("blkid", &found).map(Some)
}

pub(super) async fn format(device: &Path, kind: &str) -> Result<()> {
    let kind = if kind.is_empty() { DEFAULT } else { kind };
    let (_, args) = MKFS.iter().find(|(known, _)| *known == kind).ok_or_else(|| {
        Error::Invalid(format!("cannot create a file system of fsType {kind:?}, only ext4, ext3 or xfs"))
    })?;
    run(&format!("mkfs.{kind}"), args, &[device.as_os_str()]).await.map(drop)
}

/// These mount options, and one more if it is wanted.
pub(super) fn with(options: &[String], more: &str, is_wanted: bool) -> Vec<String> {
    options.iter().cloned().chain(is_wanted.then(|| more.to_owned())).collect()
}
