//! The kubelet's drop-in configuration file for systemd-logind.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use kube_node_host::files;

use crate::{Error, Result};

/// Matches the upstream file name, so that a node that ran another kubelet ends up with only one file.
const FILE_NAME: &str = "99-kubelet.conf";
/// The first line of the file, which tells it apart from that of another kubelet.
const HEADER_COMMENT: &str = "# By the node agent, so that pods can end in order.\n";

/// Writes a drop-in that sets `InhibitDelayMaxSec` to `max_delay`, rounded up to seconds. It takes effect when
/// logind reloads its configuration.
pub(super) fn write(dir: &Path, max_delay: Duration) -> Result<()> {
    let mut seconds = max_delay.as_secs();
    if max_delay.subsec_nanos() > 0 {
        seconds += 1;
    }

    let path = dir.join(FILE_NAME);
    let text = format!("{HEADER_COMMENT}[Login]\nInhibitDelayMaxSec={seconds}\n");
    write_file(dir, &path, &text).map_err(Error::io(format!("write {}", path.display())))
}

fn write_file(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    files::write(path, text.as_bytes())?;
    // Make the drop-in file world-readable, like other configuration files.
    fs::set_permissions(path, fs::Permissions::from_mode(0o644))
}

/// Removes the drop-in, unless it is missing or another kubelet wrote it.
pub(super) fn remove(dir: &Path) -> Result<()> {
    let path = dir.join(FILE_NAME);
    let is_ours = fs::read_to_string(&path).is_ok_and(|text| text.starts_with(HEADER_COMMENT));
    if !is_ours {
        return Ok(());
    }
    fs::remove_file(&path).map_err(Error::io(format!("remove {}", path.display())))
}
