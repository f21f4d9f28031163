//! The kubelet's drop-in configuration file for systemd-logind.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use kube_node_host::files;

use crate::{Error, Result};

/// Matches the upstream file name, so that a node that ran another kubelet ends up with only one file.
const FILE_NAME: &str = "99-kubelet.conf";
const HEADER_COMMENT: &str = "# By the node agent, so that pods can end in order.\n";

/// Writes a drop-in that sets `InhibitDelayMaxSec` to `max_delay`. It takes effect when logind reloads its
/// configuration.
pub(super) fn write(dir: &Path, max_delay: Duration) -> Result<()> {
    let path = dir.join(FILE_NAME);
    let seconds = max_delay.as_secs() + u64::from(max_delay.subsec_nanos() > 0);
    let text = format!("{HEADER_COMMENT}[Login]\nInhibitDelayMaxSec={seconds}\n");
    let written = fs::create_dir_all(dir)
        .and_then(|()| files::write(&path, text.as_bytes()))
        // Make the drop-in file world-readable, like other configuration files.
        .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o644)));
    written.map_err(Error::io(format!("write {}", path.display())))
}

pub(super) fn remove(dir: &Path) -> Result<()> {
    let path = dir.join(FILE_NAME);
    match fs::read_to_string(&path).is_ok_and(|text| text.starts_with(HEADER_COMMENT)) {
        true => fs::remove_file(&path).map_err(Error::io(format!("remove {}", path.display()))),
        false => Ok(()),
    }
}
