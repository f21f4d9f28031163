//! The names of the directories in which a pod's PersistentVolumes are mounted.
//!
//! As upstream, such a directory is named after the PV, which is where backup tools look for it. Earlier
//! releases used the volume's name in the pod. A pod that they set up keeps those paths until it ends, because
//! its containers and its CSI drivers refer to them.
//!
//! A pod with the current layout has a `volume-names` directory, in which a symlink per volume records the name of
//! the volume's directory. Teardown needs neither name, since it goes by what is on disk.

use std::{ffi::OsStr, io, os::unix::fs::symlink};

use k8s_openapi::api::core::v1::{Pod, Volume};

use super::{PodDirs, claim::declared_volumes, claim_name, host::LOCAL_PLUGIN};
use crate::host::files::{create_kubelet_dir, readable_entries};

/// The volume plugins that have directories for PersistentVolumes.
const PV_PLUGINS: [&str; 3] = ["csi", "nfs", LOCAL_PLUGIN];

/// Gives a pod the current layout, unless an earlier release has set up volumes for it. Must run before any of its
/// volumes is set up. Does blocking I/O.
pub(super) fn choose_layout(pod_dirs: &PodDirs) -> io::Result<()> {
    for plugin in PV_PLUGINS {
        if pod_dirs.volume(plugin, "").try_exists()? {
            return Ok(());
        }
    }
    create_kubelet_dir(&pod_dirs.volume_names())
}

/// Records that `volume` is in the directory `name`. Returns `false` if the pod has the earlier layout, in which
/// the directory is named `volume`. Does blocking I/O.
pub(super) fn record(pod_dirs: &PodDirs, volume: &str, name: &str) -> io::Result<bool> {
    let records = pod_dirs.volume_names();
    if !records.try_exists()? {
        return Ok(false);
    }
    match symlink(name, records.join(volume)) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(true),
    }
}

/// Returns the directory name for a pod's `volume` that is bound to the PV `pv`. If an inline volume has the PV's
/// name, or an earlier volume has the same PVC, it is `_VOLUME`, which no volume or PV can be named.
pub(super) fn for_claim(pod: &Pod, volume: &Volume, pv: &str) -> String {
    let is_inline_name =
        declared_volumes(pod).any(|other| other.name == pv && (other.csi.is_some() || other.nfs.is_some()));

    let claim = claim_name(pod, volume);
    let repeats_claim = declared_volumes(pod)
        .take_while(|other| other.name != volume.name)
        .any(|earlier| claim_name(pod, earlier) == claim);

    if is_inline_name || repeats_claim { format!("_{}", volume.name) } else { pv.to_owned() }
}

/// Returns the name in the pod of the volume in a CSI or `local` directory. Does blocking I/O.
pub(super) fn volume_name(pod_dirs: &PodDirs, dir_name: &OsStr) -> String {
    for record in readable_entries(&pod_dirs.volume_names()) {
        if record.path().read_link().is_ok_and(|name| name.as_os_str() == dir_name) {
            return record.file_name().to_string_lossy().into_owned();
        }
    }

    // Without a record, the directory is named after the volume.
    dir_name.to_string_lossy().into_owned()
}
