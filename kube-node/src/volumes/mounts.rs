//! A container's mounts out of its pod's mounted volumes.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    os::fd::OwnedFd,
    path::{Component, Path, PathBuf},
};

use k8s_openapi::api::core::v1::{Container, ImageVolumeSource, Pod, Volume, VolumeMount};
use kube_node_host::folder::Folder;

use super::manager::{HostVolume, Writer};
use super::{Mounted, PodDirs, files, places, subpath, users};
use crate::{
    Error, Result, dns,
    pod::{
        config::TERMINATION_LOG,
        expand::expand,
        spec::{host_network, spec_of},
    },
    seam::{Device, ImageMount, Mount, MountPropagation},
};

/// All mounts of an instance of a container, with `/etc/hosts` and the file for its termination message; makes those files. Blocking.
///
/// `net` is the pod's addresses and the cluster's domain.
pub(crate) fn container_mounts(
    pod: &Pod,
    container: &Container,
    attempt: u32,
    mounted: &Mounted,
    dirs: &PodDirs,
    net: (&[IpAddr], &str),
    envs: &[(String, String)],
) -> Result<Vec<Mount>> {
    let (ips, cluster_domain) = net;
    // From now on the volumes are the containers'.
    super::dirs::make(&dirs.containers()).map_err(Error::io("create a directory for containers"))?;
    let mut mounts = Vec::new();
    for (index, wanted) in container.volume_mounts.iter().flatten().enumerate() {
        if let Some(source) = image_source(pod, &wanted.name) {
            mounts.push(image_mount(wanted, source, envs)?);
            continue;
        }
        let volume = mounted.volumes.get(&wanted.name);
        let volume = volume.ok_or_else(|| {
            Error::Invalid(format!(
                "cannot find volume {:?} to mount into container {:?}",
                wanted.name, container.name
            ))
        })?;
        let place = dirs.subpaths().join(&wanted.name).join(&container.name).join(index.to_string());
        let mount = Wanted { mount: wanted, container: &container.name, place }.resolve(volume, envs)?;
        let host_ids = users::shift_in_memory(mounted.users).is_some() && is_in_memory(pod, &wanted.name);
        mounts.push(Mount { host_ids, ..mount });
    }
    let taken = |path: &str, mounts: &[Mount]| mounts.iter().any(|m| m.container_path == Path::new(path));
    if !taken("/etc/hosts", &mounts) {
        mounts.push(hosts_mount(pod, dirs, ips, cluster_domain)?);
    }
    let log = container.termination_message_path.clone().unwrap_or_else(|| TERMINATION_LOG.to_owned());
    if !log.is_empty() && !taken(&log, &mounts) {
        let host_path = dirs.termination_log(&container.name, attempt);
        write(&host_path, b"", 0o666)?;
        mounts.push(Mount { host_path, container_path: PathBuf::from(log), ..Mount::default() });
    }
    places::make_all(mounted.volumes.values(), &mounts);
    Ok(mounts)
}

/// The raw block volumes of a container.
pub(crate) fn container_devices(container: &Container, mounted: &Mounted) -> Result<Vec<Device>> {
    let device = |wanted: &k8s_openapi::api::core::v1::VolumeDevice| {
        let volume = mounted.devices.get(&wanted.name).ok_or_else(|| {
            Error::Invalid(format!(
                "cannot find volume {:?} to pass into container {:?}",
                wanted.name, container.name
            ))
        })?;
        let permissions = if volume.writer == Writer::Containers { "mrw" } else { "r" }.to_owned();
        Ok(Device {
            host_path: volume.path.clone(),
            container_path: wanted.device_path.clone().into(),
            permissions,
        })
    };
    container.volume_devices.iter().flatten().map(device).collect()
}

/// The image that a volume of the pod is, if it is one.
pub(crate) fn image_source<'a>(pod: &'a Pod, volume: &str) -> Option<&'a ImageVolumeSource> {
    volume_of(pod, volume)?.image.as_ref()
}

fn volume_of<'a>(pod: &'a Pod, name: &str) -> Option<&'a Volume> {
    pod.spec.as_ref()?.volumes.as_ref()?.iter().find(|volume| volume.name == name)
}

/// Whether the kubelet has made a volume of memory.
fn is_in_memory(pod: &Pod, volume: &str) -> bool {
    volume_of(pod, volume).is_some_and(|volume| {
        let medium = volume.empty_dir.as_ref().and_then(|source| source.medium.as_deref());
        volume.secret.is_some()
            || volume.projected.is_some()
            || medium.is_some_and(|medium| !medium.is_empty())
    })
}

/// A mount of an image, which is known by the user's name for it until it has been pulled.
fn image_mount(wanted: &VolumeMount, source: &ImageVolumeSource, envs: &[(String, String)]) -> Result<Mount> {
    let (user_image, sub_path) =
        (source.reference.clone().unwrap_or_default(), sub_path(wanted, envs)?.unwrap_or_default().into());
    let mut image = ImageMount::default();
    (image.user_image, image.sub_path) = (user_image, sub_path);
    let image = Some(image);
    Ok(Mount {
        container_path: Path::new("/").join(&wanted.mount_path),
        read_only: true,
        image,
        ..Mount::default()
    })
}

/// A mount that a container asks for.
struct Wanted<'a> {
    mount: &'a VolumeMount,
    container: &'a str,
    /// Where a part of the volume can be mounted for it.
    place: PathBuf,
}

impl Wanted<'_> {
    fn resolve(self, volume: &HostVolume, envs: &[(String, String)]) -> Result<Mount> {
        let wanted = self.mount;
        let propagation = match wanted.mount_propagation.as_deref() {
            Some("HostToContainer") => MountPropagation::HostToContainer,
            Some("Bidirectional") => MountPropagation::Bidirectional,
            _ => MountPropagation::Private,
        };
        let host_path = match sub_path(wanted, envs)? {
            Some(sub) => self.part(&volume.path, &sub, propagation)?,
            None => volume.path.clone(),
        };
        Ok(Mount {
            host_path,
            container_path: Path::new("/").join(&wanted.mount_path),
            read_only: volume.writer != Writer::Containers || wanted.read_only.unwrap_or_default(),
            recursive_read_only: wanted.recursive_read_only.as_deref() == Some("Enabled"),
            propagation,
            ..Mount::default()
        })
    }

    /// Where the runtime finds a part of the volume, which is made when there is none. The user is not told what is wrong with the path: that would
    /// describe the host.
    fn part(&self, volume: &Path, sub: &str, propagation: MountPropagation) -> Result<PathBuf> {
        let failed = |doing: &str, error: std::io::Error| {
            let (name, container) = (&self.mount.name, self.container);
            tracing::warn!(volume = name, container, sub, %error, "{doing}");
            Error::Failed(format!("{doing} for volumeMount {name:?} of container {container:?}"))
        };
        let prepare = |error| failed("failed to prepare subPath", error);
        let volume = Folder::open(volume).map_err(prepare)?;
        let found: OwnedFd = match subpath::find(&volume, Path::new(sub)).map_err(prepare)? {
            Some(found) => found,
            None => subpath::make(&volume, Path::new(sub))
                .map_err(|error| failed("failed to create subPath directory", error))?,
        };
        subpath::expose(&found, &self.place, propagation).map_err(prepare)
    }
}

/// The part of the volume that a mount asks for, in upstream's words when it cannot be one.
fn sub_path(wanted: &VolumeMount, envs: &[(String, String)]) -> Result<Option<String>> {
    let expression = wanted.sub_path_expr.as_deref().filter(|text| !text.is_empty());
    let sub = match expression {
        Some(text) => expand_all(text, envs)?,
        None => wanted.sub_path.clone().unwrap_or_default(),
    };
    let path = Path::new(&sub);
    if path.is_absolute() {
        return Err(Error::Invalid(format!("error SubPath `{sub}` must not be an absolute path")));
    }
    if path.components().any(|part| part == Component::ParentDir) {
        return Err(Error::Invalid(format!("unable to provision SubPath `{sub}`: must not contain '..'")));
    }
    Ok((!sub.is_empty()).then_some(sub))
}

/// An expression with the values of its variables, all of which must have one.
fn expand_all(text: &str, envs: &[(String, String)]) -> Result<String> {
    let missing = std::cell::RefCell::new(BTreeSet::new());
    let expanded = expand(text, |name| {
        let value = envs.iter().rev().find(|(k, _)| k == name).map(|(_, v)| v.clone());
        let value = value.filter(|value| !value.is_empty());
        if value.is_none() {
            missing.borrow_mut().insert(name.to_owned());
        }
        value
    });
    let missing: Vec<String> = missing.into_inner().into_iter().collect();
    match missing.is_empty() {
        true => Ok(expanded),
        false => Err(Error::Invalid(format!("missing value for {}", missing.join(", ")))),
    }
}

fn hosts_mount(pod: &Pod, dirs: &PodDirs, ips: &[IpAddr], cluster_domain: &str) -> Result<Mount> {
    let spec = spec_of(pod);
    let aliases = spec.host_aliases.as_deref().unwrap_or_default();
    let text = match host_network(pod) {
        true => dns::host_hosts_file(&std::fs::read_to_string("/etc/hosts").unwrap_or_default(), aliases),
        false => dns::hosts_file(pod, ips, cluster_domain),
    };
    let host_path = dirs.hosts();
    write(&host_path, text.as_bytes(), 0o644)?;
    Ok(Mount { host_path, container_path: PathBuf::from("/etc/hosts"), ..Mount::default() })
}

fn write(path: &Path, content: &[u8], mode: u32) -> Result<()> {
    files::write(path, content, mode).map_err(Error::io(format!("write {}", path.display())))
}
