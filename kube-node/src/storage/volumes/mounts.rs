//! Builds a container's mounts from its pod's mounted volumes.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    os::fd::OwnedFd,
    path::{Component, Path, PathBuf},
};

use k8s_openapi::api::core::v1::{Container, ImageVolumeSource, Pod, Volume, VolumeMount};
use kube_node_host::safe_dir::SafeDir;

use super::manager::{MountedVolume, VolumeWriteAccess};
use super::{MountedVolumes, PodDirs, files, mount_points, subpath};
use crate::{
    Error, Result,
    host::files::make_private,
    pod::{
        byte_budget::ByteBudget,
        config::TERMINATION_LOG,
        expand::expand,
        hosts,
        spec::{host_network, spec_of},
    },
    seam::{Device, ImageMount, Mount, MountPropagation},
};

/// Linux's `PATH_MAX`.
const MAX_PATH_BYTES: usize = 4096;

/// Returns all mounts of a container instance, including `/etc/hosts` and the termination message file, both
/// of which it creates. Does blocking I/O.
///
/// `net` holds the pod's IPs and the cluster domain, for `/etc/hosts`.
pub(crate) fn container_mounts(
    pod: &Pod,
    container: &Container,
    attempt: u32,
    mounted: &MountedVolumes,
    dirs: &PodDirs,
    net: (&[IpAddr], &str),
    envs: &[(String, String)],
) -> Result<Vec<Mount>> {
    let (ips, cluster_domain) = net;
    // The pod's `containers` directory marks that a container has started, after which `fsGroup` is no longer
    // applied.
    make_private(&dirs.containers()).map_err(Error::io("create a directory for containers"))?;
    let mut mounts = Vec::new();
    for (index, requested) in container.volume_mounts.iter().flatten().enumerate() {
        if let Some(source) = image_source(pod, &requested.name) {
            mounts.push(image_mount(requested, source, envs)?);
            continue;
        }
        let volume = mounted.volumes.get(&requested.name);
        let volume = volume.ok_or_else(|| {
            Error::Invalid(format!(
                "cannot find volume {:?} to mount into container {:?}",
                requested.name, container.name
            ))
        })?;
        let host_source = find_volume(pod, &requested.name).and_then(|volume| volume.host_path.as_ref());
        if let Some(source) = host_source.filter(|_| !volume.path.exists()) {
            super::host::host_path(source)?;
        }

        let bind_target = dirs.subpaths().join(&requested.name).join(&container.name).join(index.to_string());
        let mount = ContainerVolumeMount { mount: requested, container: &container.name, bind_target }
            .resolve(volume, envs)?;
        mounts.push(mount);
    }
    let taken = |path: &str, mounts: &[Mount]| mounts.iter().any(|m| m.container_path == Path::new(path));
    if !taken("/etc/hosts", &mounts) {
        mounts.push(hosts_mount(pod, dirs, ips, cluster_domain)?);
    }
    let log = container.termination_message_path.clone().unwrap_or_else(|| TERMINATION_LOG.to_owned());
    if !log.is_empty() && !taken(&log, &mounts) {
        let host_path = dirs.termination_log(&container.name, attempt);
        write(&host_path, b"", 0o666)?;
        mounts.push(Mount {
            host_path,
            container_path: PathBuf::from(log),
            selinux_relabel: true,
            ..Mount::default()
        });
    }
    mount_points::create_all(mounted.volumes.values(), &mounts);
    Ok(mounts)
}

/// Returns the devices for a container's raw block volumes.
pub(crate) fn container_devices(container: &Container, mounted: &MountedVolumes) -> Result<Vec<Device>> {
    let device = |requested: &k8s_openapi::api::core::v1::VolumeDevice| {
        let volume = mounted.devices.get(&requested.name).ok_or_else(|| {
            Error::Invalid(format!(
                "cannot find volume {:?} to pass into container {:?}",
                requested.name, container.name
            ))
        })?;
        let permissions = if volume.writer == VolumeWriteAccess::Containers { "mrw" } else { "r" }.to_owned();
        Ok(Device {
            host_path: volume.path.clone(),
            container_path: requested.device_path.clone().into(),
            permissions,
        })
    };
    container.volume_devices.iter().flatten().map(device).collect()
}

/// Returns the source of the pod's volume with this name, if it is an image volume.
pub(crate) fn image_source<'a>(pod: &'a Pod, volume: &str) -> Option<&'a ImageVolumeSource> {
    find_volume(pod, volume)?.image.as_ref()
}

fn find_volume<'a>(pod: &'a Pod, name: &str) -> Option<&'a Volume> {
    pod.spec.as_ref()?.volumes.as_ref()?.iter().find(|volume| volume.name == name)
}

/// Builds the mount of an image volume. Until the image is pulled, it is identified by the reference in the
/// pod spec.
fn image_mount(
    requested: &VolumeMount,
    source: &ImageVolumeSource,
    envs: &[(String, String)],
) -> Result<Mount> {
    let user_image = source.reference.clone().unwrap_or_default();
    let sub_path = sub_path(requested, envs)?.unwrap_or_default().into();
    let mut image = ImageMount::default();
    image.user_image = user_image;
    image.sub_path = sub_path;
    let image = Some(image);
    Ok(Mount {
        container_path: Path::new("/").join(&requested.mount_path),
        read_only: true,
        image,
        ..Mount::default()
    })
}

/// One entry of a container's `volumeMounts`.
struct ContainerVolumeMount<'a> {
    mount: &'a VolumeMount,
    container: &'a str,
    /// The host path at which the `subPath` can be bind-mounted.
    bind_target: PathBuf,
}

impl ContainerVolumeMount<'_> {
    fn resolve(self, volume: &MountedVolume, envs: &[(String, String)]) -> Result<Mount> {
        let requested = self.mount;
        let propagation = match requested.mount_propagation.as_deref() {
            Some("HostToContainer") => MountPropagation::HostToContainer,
            Some("Bidirectional") => MountPropagation::Bidirectional,
            _ => MountPropagation::Private,
        };
        let host_path = match sub_path(requested, envs)? {
            Some(sub) => self.prepare_sub_path(&volume.path, &sub, propagation)?,
            None => volume.path.clone(),
        };
        Ok(Mount {
            host_path,
            container_path: Path::new("/").join(&requested.mount_path),
            read_only: volume.writer != VolumeWriteAccess::Containers
                || requested.read_only.unwrap_or_default(),
            recursive_read_only: requested.recursive_read_only.as_deref() == Some("Enabled"),
            propagation,
            host_ids: volume.host_ids,
            selinux_relabel: volume.selinux_relabel,
            ..Mount::default()
        })
    }

    /// Prepares a `subPath`, creating it if it is missing, and returns the host path for the runtime. The
    /// returned error omits the cause, which could reveal details of the host.
    fn prepare_sub_path(&self, volume: &Path, sub: &str, propagation: MountPropagation) -> Result<PathBuf> {
        let failed = |action: &str, error: std::io::Error| {
            let name = &self.mount.name;
            let container = self.container;
            tracing::warn!(volume = name, container, sub, %error, "{action}");
            Error::Failed(format!("{action} for volumeMount {name:?} of container {container:?}"))
        };
        let prepare = |error| failed("failed to prepare subPath", error);
        let volume = SafeDir::open(volume).map_err(prepare)?;
        let path = subpath::resolve_absolute_links(&volume, Path::new(sub)).unwrap_or_else(|| sub.into());
        let found: OwnedFd = match subpath::find(&volume, &path).map_err(prepare)? {
            Some(found) => found,
            None => subpath::create_dirs(&volume, &path)
                .map_err(|error| failed("failed to create subPath directory", error))?,
        };
        subpath::bind_mount(&found, &self.bind_target, propagation).map_err(prepare)
    }
}

/// Returns a mount's `subPath` or expanded `subPathExpr`, with upstream's error message if it is invalid.
fn sub_path(requested: &VolumeMount, envs: &[(String, String)]) -> Result<Option<String>> {
    let expression = requested.sub_path_expr.as_deref().filter(|text| !text.is_empty());
    let sub = match expression {
        Some(text) => expand_all(text, envs)?,
        None => requested.sub_path.clone().unwrap_or_default(),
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

/// Expands a `subPathExpr`. Fails if any variable is unset or empty.
fn expand_all(text: &str, envs: &[(String, String)]) -> Result<String> {
    let mut missing = BTreeSet::new();
    let mut budget = ByteBudget::new("the values in subPathExpr", MAX_PATH_BYTES);
    let expanded = expand(text, &mut budget, |name| {
        let value = envs.iter().rev().find(|(k, _)| k == name).map(|(_, v)| v.as_str());
        let value = value.filter(|value| !value.is_empty());
        if value.is_none() {
            missing.insert(name.to_owned());
        }
        value
    })?;
    let missing: Vec<String> = missing.into_iter().collect();
    match missing.is_empty() {
        true => Ok(expanded),
        false => Err(Error::Invalid(format!("missing value for {}", missing.join(", ")))),
    }
}

fn hosts_mount(pod: &Pod, dirs: &PodDirs, ips: &[IpAddr], cluster_domain: &str) -> Result<Mount> {
    let spec = spec_of(pod);
    let aliases = spec.host_aliases.as_deref().unwrap_or_default();
    let text = match host_network(pod) {
        true => hosts::host_network_hosts_file(
            &std::fs::read_to_string("/etc/hosts").unwrap_or_default(),
            aliases,
        ),
        false => hosts::hosts_file(pod, ips, cluster_domain),
    };
    let host_path = dirs.hosts();
    write(&host_path, text.as_bytes(), 0o644)?;
    Ok(Mount {
        host_path,
        container_path: PathBuf::from("/etc/hosts"),
        selinux_relabel: true,
        ..Mount::default()
    })
}

fn write(path: &Path, content: &[u8], mode: u32) -> Result<()> {
    files::write(path, content, mode).map_err(Error::io(format!("write {}", path.display())))
}
