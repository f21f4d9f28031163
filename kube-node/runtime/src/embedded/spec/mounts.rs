//! Builds the mounts of a container's OCI runtime spec.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use kube_node_host::oci;
use kube_node_seam::{IdRange, Mount, MountPropagation};

use super::OciSpecInputs;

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

pub(super) fn oci_mount(destination: &str, kind: &str, source: &str, options: &[&str]) -> oci::Mount {
    oci::Mount {
        destination: destination.into(),
        kind: kind.to_owned(),
        source: source.into(),
        options: options.iter().map(|option| (*option).to_owned()).collect(),
    }
}

pub(super) fn mounts(inputs: &OciSpecInputs<'_>) -> Vec<oci::Mount> {
    let mut mounts = kernel_mounts(inputs);
    let mut shared = sandbox_mounts(inputs);
    let own: Vec<&Path> = inputs.config.mounts.iter().map(|mount| mount.container_path.as_path()).collect();
    // A pod that mounts the host's `/dev` or `/sys` also gets the host's `/dev/pts` or `/sys/fs/cgroup`.
    let below_root = || own.iter().filter(|path| path.parent().is_some());
    mounts.retain(|mount| !below_root().any(|path| mount.destination.starts_with(path)));
    shared.retain(|mount| !own.contains(&mount.destination.as_path()));
    mounts.extend(shared);
    mounts.extend(declared_volumes(inputs, &mounts));
    mounts.extend(inputs.config.mounts.iter().map(|mount| pod_mount(mount, &inputs.storage)));
    // Mount parent directories first, so that they do not hide nested mounts.
    mounts.sort_by_key(|mount| mount.destination.components().count());
    mounts
}

/// Returns the mounts for the image's `VOLUME`s. Unlike containerd, skips those inside a pod mount, which
/// would hide the pod's data behind a directory that is deleted with the container.
fn declared_volumes(inputs: &OciSpecInputs<'_>, standard: &[oci::Mount]) -> Vec<oci::Mount> {
    let Some(dir) = &inputs.storage.volumes else { return Vec::new() };
    let taken = || {
        inputs
            .config
            .mounts
            .iter()
            .map(|mount| &mount.container_path)
            .chain(standard.iter().map(|mount| &mount.destination))
    };
    let paths: BTreeSet<PathBuf> =
        inputs.image.volumes.keys().map(|path| clean_absolute_path(path)).collect();
    let free = paths
        .into_iter()
        .filter(|path| path.parent().is_some() && !taken().any(|mount| path.starts_with(mount)));
    let mount = |(number, destination): (usize, PathBuf)| oci::Mount {
        destination,
        source: dir.join(number.to_string()),
        ..oci_mount("", "bind", "", &["rbind", "rprivate", "rw", oci::COPY_UP])
    };
    free.enumerate().map(mount).collect()
}

/// Normalizes a path from an image config to an absolute path without `.` or `..`.
fn clean_absolute_path(path: &str) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => _ = clean.pop(),
            _ => {}
        }
    }
    clean
}

/// Returns the virtual filesystems that every container gets.
fn kernel_mounts(inputs: &OciSpecInputs<'_>) -> Vec<oci::Mount> {
    const CGROUPS: &str = "/sys/fs/cgroup";
    let access = if inputs.config.linux.security.privileged { "rw" } else { "ro" };
    let tty_gid_option =
        format!("gid={}", inputs.storage.users.and_then(|users| users.map_to_host(5)).unwrap_or(5));
    let plain = |destination, kind, options: &[&str]| oci_mount(destination, kind, kind, options);
    vec![
        plain("/proc", "proc", &["nosuid", "noexec", "nodev"]),
        plain("/dev", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        plain(
            "/dev/pts",
            "devpts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", &tty_gid_option],
        ),
        plain("/dev/mqueue", "mqueue", &["nosuid", "noexec", "nodev"]),
        plain("/sys", "sysfs", &["nosuid", "noexec", "nodev", access]),
        match inputs.sees_host_cgroups() {
            // Mounting cgroup2 anew in the host's cgroup namespace would reset the host's mount options, such
            // as `nsdelegate`.
            true => oci_mount(CGROUPS, "bind", CGROUPS, &["rbind", "rprivate", "nosuid", "noexec", "nodev"]),
            false => plain(CGROUPS, "cgroup", &["nosuid", "noexec", "nodev", "relatime", access]),
        },
    ]
}

/// Returns the mounts that the containers of a pod share.
fn sandbox_mounts(inputs: &OciSpecInputs<'_>) -> Vec<oci::Mount> {
    let shm = match &inputs.shm {
        Some(shared) => oci::Mount {
            source: shared.clone(),
            ..oci_mount("/dev/shm", "bind", "", &["rbind", "rprivate", "nosuid", "noexec", "nodev"])
        },
        None => oci_mount(
            "/dev/shm",
            "tmpfs",
            "tmpfs",
            &["nosuid", "noexec", "nodev", "mode=1777", "size=65536k"],
        ),
    };
    let read_only = inputs.config.linux.security.readonly_rootfs;
    let files = ["resolv.conf", "hostname"].map(|file| {
        let host_path = inputs.sandbox_dir.join(file);
        let container_path = Path::new("/etc").join(file);
        pod_mount(&Mount { host_path, container_path, read_only, ..Mount::default() }, &inputs.storage)
    });
    [shm].into_iter().chain(files).collect()
}

fn pod_mount(mount: &Mount, storage: &OciMountInputs) -> oci::Mount {
    let Some(image) = &mount.image else {
        let mut bind_mount = bind(mount);
        bind_mount
            .options
            .extend((storage.users.is_some() && !mount.host_ids).then(|| oci::ID_MAP.to_owned()));
        return bind_mount;
    };
    let layers = storage.images.get(&image.image).map(|layers| layers.join(":")).unwrap_or_default();
    oci::Mount {
        destination: mount.container_path.clone(),
        source: Path::new("/").join(&image.sub_path),
        ..oci_mount("", oci::IMAGE_MOUNT_TYPE, "", &["ro", "nosuid", "nodev", &format!("lowerdir={layers}")])
    }
}

fn bind(mount: &Mount) -> oci::Mount {
    let propagation = match mount.propagation {
        MountPropagation::Private => "rprivate",
        MountPropagation::HostToContainer => "rslave",
        MountPropagation::Bidirectional => "rshared",
    };
    let access = match (mount.read_only, mount.recursive_read_only) {
        (true, true) => "rro",
        (true, false) => "ro",
        (false, _) => "rw",
    };
    oci::Mount {
        destination: mount.container_path.clone(),
        kind: "bind".to_owned(),
        source: mount.host_path.clone(),
        options: ["rbind", propagation, access].map(str::to_owned).to_vec(),
    }
}
