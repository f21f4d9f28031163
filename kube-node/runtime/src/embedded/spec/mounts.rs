//! A container's mounts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use kube_node_host::oci;
use kube_node_seam::{IdRange, Mount, MountPropagation};

use super::Inputs;

/// What mounts are made of besides the container's configuration.
#[derive(Clone, Debug, Default)]
pub(in crate::embedded) struct Storage {
    /// Where the image's `VOLUME`s are kept; `None` in a sandbox that makes none.
    pub(in crate::embedded) volumes: Option<PathBuf>,
    /// The layers of image volumes, the topmost first.
    pub(in crate::embedded) images: BTreeMap<String, Vec<String>>,
    /// The IDs of the pod's user namespace.
    pub(in crate::embedded) users: Option<IdRange>,
}

pub(super) fn special(destination: &str, kind: &str, source: &str, options: &[&str]) -> oci::Mount {
    oci::Mount {
        destination: destination.into(),
        kind: kind.to_owned(),
        source: source.into(),
        options: options.iter().map(|option| (*option).to_owned()).collect(),
    }
}

pub(super) fn mounts(inputs: &Inputs<'_>) -> Vec<oci::Mount> {
    let mut mounts = standard_mounts(inputs);
    let own: Vec<&Path> = inputs.config.mounts.iter().map(|mount| mount.container_path.as_path()).collect();
    mounts.retain(|mount| !own.contains(&mount.destination.as_path()));
    mounts.extend(declared_volumes(inputs, &mounts));
    mounts.extend(inputs.config.mounts.iter().map(|mount| of_pod(mount, &inputs.storage)));
    // A folder comes before what is mounted in it, and so does not hide it.
    mounts.sort_by_key(|mount| mount.destination.components().count());
    mounts
}

/// The image's `VOLUME`s. Unlike containerd's, none is made inside a mount of the pod: it would hide the pod's data behind a folder that goes with the
/// container.
fn declared_volumes(inputs: &Inputs<'_>, standard: &[oci::Mount]) -> Vec<oci::Mount> {
    let Some(folder) = &inputs.storage.volumes else { return Vec::new() };
    let taken = || {
        inputs
            .config
            .mounts
            .iter()
            .map(|mount| &mount.container_path)
            .chain(standard.iter().map(|mount| &mount.destination))
    };
    let places: BTreeSet<PathBuf> = inputs.image.volumes.keys().map(|path| absolute(path)).collect();
    let free = places
        .into_iter()
        .filter(|place| place.parent().is_some() && !taken().any(|mount| place.starts_with(mount)));
    let mount = |(number, destination): (usize, PathBuf)| oci::Mount {
        destination,
        source: folder.join(number.to_string()),
        ..special("", "bind", "", &["rbind", "rprivate", "rw", oci::COPY_UP])
    };
    free.enumerate().map(mount).collect()
}

/// A path as an image spells it, from the root and without dots.
fn absolute(path: &str) -> PathBuf {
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

/// What every container has.
fn standard_mounts(inputs: &Inputs<'_>) -> Vec<oci::Mount> {
    let security = &inputs.config.linux.security;
    let access = if security.privileged { "rw" } else { "ro" };
    let terminals = format!("gid={}", inputs.storage.users.and_then(|users| users.on_host(5)).unwrap_or(5));
    let plain = |destination, kind, options: &[&str]| special(destination, kind, kind, options);
    let mut mounts = vec![
        plain("/proc", "proc", &["nosuid", "noexec", "nodev"]),
        plain("/dev", "tmpfs", &["nosuid", "strictatime", "mode=755", "size=65536k"]),
        plain(
            "/dev/pts",
            "devpts",
            &["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", &terminals],
        ),
        match &inputs.shm {
            Some(shared) => oci::Mount {
                source: shared.clone(),
                ..special("/dev/shm", "bind", "", &["rbind", "rprivate", "nosuid", "noexec", "nodev"])
            },
            None => plain("/dev/shm", "tmpfs", &["nosuid", "noexec", "nodev", "mode=1777", "size=65536k"]),
        },
        plain("/dev/mqueue", "mqueue", &["nosuid", "noexec", "nodev"]),
        plain("/sys", "sysfs", &["nosuid", "noexec", "nodev", access]),
        plain("/sys/fs/cgroup", "cgroup", &["nosuid", "noexec", "nodev", "relatime", access]),
    ];
    mounts.extend(["resolv.conf", "hostname"].map(|file| {
        let (host_path, container_path) = (inputs.sandbox.join(file), Path::new("/etc").join(file));
        of_pod(
            &Mount { host_path, container_path, read_only: security.readonly_rootfs, ..Mount::default() },
            &inputs.storage,
        )
    }));
    mounts
}

fn of_pod(mount: &Mount, storage: &Storage) -> oci::Mount {
    let Some(image) = &mount.image else {
        let mut made = bind(mount);
        made.options.extend((storage.users.is_some() && !mount.host_ids).then(|| oci::ID_MAP.to_owned()));
        return made;
    };
    let layers = storage.images.get(&image.image).map(|layers| layers.join(":")).unwrap_or_default();
    oci::Mount {
        destination: mount.container_path.clone(),
        source: Path::new("/").join(&image.sub_path),
        ..special("", oci::IMAGE, "", &["ro", "nosuid", "nodev", &format!("lowerdir={layers}")])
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
