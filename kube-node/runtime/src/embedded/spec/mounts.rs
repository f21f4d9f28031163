//! Builds the mounts of a container's OCI runtime spec.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use kube_node_host::oci;
use kube_node_seam::{IdRange, Mount, MountPropagation};

use super::OciSpecInputs;
use crate::image::clean_path;

const CGROUP_DIR: &str = "/sys/fs/cgroup";
/// The `tty` group, which owns pseudo-terminals.
const TTY_GID: u32 = 5;

/// The inputs for a container's mounts that are not part of its config.
#[derive(Clone, Debug, Default)]
pub(in crate::embedded) struct OciMountInputs {
    /// The directory that backs the image's `VOLUME`s, or `None` if the sandbox does not create them.
    pub(in crate::embedded) volumes: Option<PathBuf>,
    /// The layers of each image volume, topmost first.
    pub(in crate::embedded) images: BTreeMap<String, Vec<String>>,
    /// The ID range of the pod's user namespace.
    pub(in crate::embedded) users: Option<IdRange>,
}

/// Returns all mounts of a container, in the order in which they are made.
pub(super) fn mounts(inputs: &OciSpecInputs<'_>) -> Vec<oci::Mount> {
    let mut mounts = kernel_mounts(inputs);
    let mut shared = sandbox_mounts(inputs);
    for requested in &inputs.config.mounts {
        // A pod that mounts the host's `/dev` or `/sys` also gets the host's `/dev/pts` or `/sys/fs/cgroup`.
        let path = &requested.container_path;
        if !is_root(path) {
            mounts.retain(|mount| !mount.destination.starts_with(path));
        }
        shared.retain(|mount| mount.destination != *path);
    }
    mounts.extend(shared);

    let volumes = declared_volumes(inputs, &mounts);
    mounts.extend(volumes);
    mounts.extend(inputs.config.mounts.iter().map(|mount| pod_mount(mount, &inputs.storage)));
    sort_parents_first(&mut mounts);
    mounts
}

/// Orders parent directories first, so that they do not hide nested mounts.
pub(super) fn sort_parents_first(mounts: &mut [oci::Mount]) {
    mounts.sort_by_key(|mount| mount.destination.components().count());
}

/// Returns the mounts for the image's `VOLUME`s. Unlike containerd, skips those inside a pod mount, which
/// would hide the pod's data behind a directory that is deleted with the container.
fn declared_volumes(inputs: &OciSpecInputs<'_>, standard: &[oci::Mount]) -> Vec<oci::Mount> {
    let Some(dir) = &inputs.storage.volumes else { return Vec::new() };

    // An image may spell one path in several ways, such as `/data` and `data/`.
    let paths: BTreeSet<PathBuf> =
        inputs.image.volumes.keys().map(|path| Path::new("/").join(clean_path(Path::new(path)))).collect();

    let mut volumes = Vec::new();
    for path in paths {
        let is_covered = inputs.config.mounts.iter().any(|mount| path.starts_with(&mount.container_path))
            || standard.iter().any(|mount| path.starts_with(&mount.destination));
        if is_root(&path) || is_covered {
            continue;
        }

        let source = dir.join(volumes.len().to_string());
        volumes.push(oci_mount(path, "bind", source, &["rbind", "rprivate", "rw", oci::COPY_UP]));
    }
    volumes
}

/// Returns the virtual filesystems that every container gets.
fn kernel_mounts(inputs: &OciSpecInputs<'_>) -> Vec<oci::Mount> {
    let access = if inputs.config.linux.security.privileged { "rw" } else { "ro" };
    let tty_gid = inputs.storage.users.and_then(|users| users.map_to_host(TTY_GID)).unwrap_or(TTY_GID);
    let tty_gid_option = format!("gid={tty_gid}");

    let cgroups = if inputs.sees_host_cgroups() {
        // Mounting cgroup2 anew in the host's cgroup namespace would reset the host's mount options, such
        // as `nsdelegate`.
        oci_mount(CGROUP_DIR, "bind", CGROUP_DIR, &["rbind", "rprivate", "nosuid", "noexec", "nodev"])
    } else {
        virtual_fs(CGROUP_DIR, "cgroup", &["nosuid", "noexec", "nodev", "relatime", access])
    };

    vec![
        virtual_fs("/proc", "proc", &["nosuid", "noexec", "nodev"]),
        virtual_fs("/dev", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        virtual_fs(
            "/dev/pts",
            "devpts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", &tty_gid_option],
        ),
        virtual_fs("/dev/mqueue", "mqueue", &["nosuid", "noexec", "nodev"]),
        virtual_fs("/sys", "sysfs", &["nosuid", "noexec", "nodev", access]),
        cgroups,
    ]
}

/// Returns the mounts that the containers of a pod share.
fn sandbox_mounts(inputs: &OciSpecInputs<'_>) -> Vec<oci::Mount> {
    let shm = match &inputs.shm {
        Some(dir) => oci_mount("/dev/shm", "bind", dir, &["rbind", "rprivate", "nosuid", "noexec", "nodev"]),
        None => virtual_fs("/dev/shm", "tmpfs", &["nosuid", "noexec", "nodev", "mode=1777", "size=65536k"]),
    };
    vec![shm, etc_file(inputs, "resolv.conf"), etc_file(inputs, "hostname")]
}

/// Mounts a file of the sandbox's directory in `/etc`.
fn etc_file(inputs: &OciSpecInputs<'_>, name: &str) -> oci::Mount {
    let mount = Mount {
        host_path: inputs.sandbox_dir.join(name),
        container_path: Path::new("/etc").join(name),
        read_only: inputs.config.linux.security.readonly_rootfs,
        ..Mount::default()
    };
    bind_mount(&mount, &inputs.storage)
}

/// Converts a mount of the container's config, which is of an image or of a host path.
fn pod_mount(mount: &Mount, storage: &OciMountInputs) -> oci::Mount {
    let Some(image) = &mount.image else { return bind_mount(mount, storage) };

    let layers = storage.images.get(&image.image).map(|layers| layers.join(":")).unwrap_or_default();
    let lower_dirs = format!("lowerdir={layers}");
    let source = Path::new("/").join(&image.sub_path);
    oci_mount(&mount.container_path, oci::IMAGE_MOUNT_TYPE, source, &["ro", "nosuid", "nodev", &lower_dirs])
}

fn bind_mount(mount: &Mount, storage: &OciMountInputs) -> oci::Mount {
    let propagation = match mount.propagation {
        MountPropagation::Private => "rprivate",
        MountPropagation::HostToContainer => "rslave",
        MountPropagation::Bidirectional => "rshared",
    };
    let access = if !mount.read_only {
        "rw"
    } else if mount.recursive_read_only {
        "rro"
    } else {
        "ro"
    };

    let mut options = vec!["rbind", propagation, access];
    if storage.users.is_some() && !mount.host_ids {
        options.push(oci::ID_MAP);
    }
    oci_mount(&mount.container_path, "bind", &mount.host_path, &options)
}

/// Returns the mount of a filesystem without a device, whose source is by convention its type.
fn virtual_fs(destination: &str, kind: &str, options: &[&str]) -> oci::Mount {
    oci_mount(destination, kind, kind, options)
}

pub(super) fn oci_mount(
    destination: impl Into<PathBuf>,
    kind: &str,
    source: impl Into<PathBuf>,
    options: &[&str],
) -> oci::Mount {
    oci::Mount {
        destination: destination.into(),
        kind: kind.to_owned(),
        source: source.into(),
        options: options.iter().map(|option| (*option).to_owned()).collect(),
    }
}

fn is_root(path: &Path) -> bool {
    path.parent().is_none()
}
