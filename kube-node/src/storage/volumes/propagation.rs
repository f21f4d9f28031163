//! Mount propagation on hosts whose mounts are private, as in Docker or without systemd.

use std::{io, os::fd::AsFd, path::Path};

use k8s_openapi::api::core::v1::Pod;
use kube_node_host::mount_table;
use kube_node_host::safe_dir::SafeDir;
use kube_node_host::sys::{self, Propagation};

use crate::pod::spec::regular_containers;
use crate::seam::{Mount, MountPropagation};

/// Returns whether a container of the pod mounts `volume` with `Bidirectional` propagation.
pub(super) fn is_bidirectional(pod: &Pod, volume: &str) -> bool {
    let mut mounts = regular_containers(pod).flat_map(|container| container.volume_mounts.iter().flatten());
    mounts.any(|mount| mount.name == volume && mount.mount_propagation.as_deref() == Some("Bidirectional"))
}

/// Puts an emptyDir on a shared mount, so that mounts propagate between the pod's containers. Upstream does that
/// to its whole root directory, which would hide the mounts of running pods. Does blocking I/O.
pub(super) fn make_shared(dir: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let mount = mount_table::containing(dir)?;
    if mount.is_shared {
        return Ok(());
    }
    if mount.point != dir.canonicalize()? {
        sys::bind(SafeDir::open(dir)?.as_fd(), dir)?;
    }
    Ok(sys::propagate(dir, Propagation::Shared)?)
}

/// Returns a warning if a `HostToContainer` mount cannot receive the host's later mounts. Does blocking I/O.
pub(crate) fn propagation_warning(mount: &Mount) -> Option<String> {
    if mount.propagation != MountPropagation::HostToContainer {
        return None;
    }

    // The warning is only advice, so a mount that cannot be looked up gets none.
    let source = mount_table::containing(&mount.host_path).ok()?;
    if source.is_shared || source.is_slave {
        return None;
    }

    let path = mount.container_path.display();
    let point = source.point.display();
    Some(format!(
        "Later mounts do not propagate to {path}, because {point} is not a shared or slave mount: \
         run `mount --make-rshared {point}` on the node"
    ))
}
