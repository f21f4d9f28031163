//! The kubelet's file among logind's settings.

use std::{fs, os::unix::fs::PermissionsExt, path::Path, time::Duration};

use kube_node_host::files;

use crate::{Error, Result};

/// Upstream's, so that there is one where another kubelet was before.
const NAME: &str = "99-kubelet.conf";
const MARK: &str = "# By the node agent, so that pods can end in order.\n";

/// Has logind wait for `longest` from its next look at its settings on.
pub(super) fn write(folder: &Path, longest: Duration) -> Result<()> {
    let path = folder.join(NAME);
    let seconds = longest.as_secs() + u64::from(longest.subsec_nanos() > 0);
    let text = format!("{MARK}[Login]\nInhibitDelayMaxSec={seconds}\n");
    let written = fs::create_dir_all(folder)
        .and_then(|()| files::write(&path, text.as_bytes()))
        // Settings are for all to read.
        .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o644)));
    written.map_err(Error::io(format!("write {}", path.display())))
}

pub(super) fn remove(folder: &Path) -> Result<()> {
    let path = folder.join(NAME);
    match fs::read_to_string(&path).is_ok_and(|text| text.starts_with(MARK)) {
        true => fs::remove_file(&path).map_err(Error::io(format!("remove {}", path.display()))),
        false => Ok(()),
    }
}
