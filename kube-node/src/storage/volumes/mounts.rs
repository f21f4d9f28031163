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
    host::files::create_kubelet_dir,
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

/// The values for a pod's own entries in its `/etc/hosts`.
#[derive(Clone, Copy)]
pub(crate) struct HostsFileInputs<'a> {
    pub(crate) ips: &'a [IpAddr],
    pub(crate) cluster_domain: &'a str,
}

/// Returns all mounts of a container instance, including `/etc/hosts` and the termination message file, both
/// of which it creates. Does blocking I/O.
pub(crate) fn container_mounts(
    pod: &Pod,
    container: &Container,
    attempt: u32,
    mounted: &MountedVolumes,
    dirs: &PodDirs,
    hosts: HostsFileInputs<'_>,
    envs: &[(String, String)],
) -> Result<Vec<Mount>> {
    // The pod's `containers` directory marks that a container has started, after which `fsGroup` is no longer
    // applied.
    create_kubelet_dir(&dirs.containers()).map_err(Error::io("create a directory for containers"))?;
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

        // A host path is set up only once for each pod, and may have been removed since.
        if let Some(source) = find_volume(pod, &requested.name).and_then(|volume| volume.host_path.as_ref())
            && !volume.path.exists()
        {
            super::host::host_path(source)?;
        }

        let bind_target = dirs.subpaths().join(&requested.name).join(&container.name).join(index.to_string());
        let mount = ContainerVolumeMount { mount: requested, container: &container.name, bind_target }
            .resolve(volume, envs)?;
        mounts.push(mount);
    }

    // The container's own mounts take precedence over the kubelet's files.
    if !has_mount_at(&mounts, "/etc/hosts") {
        mounts.push(hosts_mount(pod, dirs, hosts)?);
    }
    let log = container.termination_message_path.as_deref().unwrap_or(TERMINATION_LOG);
    if !log.is_empty() && !has_mount_at(&mounts, log) {
        let host_path = dirs.termination_log(&container.name, attempt);
        write(&host_path, b"", 0o666)?;
        mounts.push(Mount {
            host_path,
            container_path: PathBuf::from(log),
            selinux_relabel: true,
            ..Mount::default()
        });
    }

    mount_points::create_all(mounted, &mounts);
    Ok(mounts)
}

fn has_mount_at(mounts: &[Mount], path: &str) -> bool {
    mounts.iter().any(|mount| mount.container_path == Path::new(path))
}

/// Returns the devices for a container's raw block volumes.
pub(crate) fn container_devices(container: &Container, mounted: &MountedVolumes) -> Result<Vec<Device>> {
    let mut devices = Vec::new();
    for requested in container.volume_devices.iter().flatten() {
        let Some(volume) = mounted.devices.get(&requested.name) else {
            return Err(Error::Invalid(format!(
                "cannot find volume {:?} to pass into container {:?}",
                requested.name, container.name
            )));
        };

        let permissions = if volume.writer == VolumeWriteAccess::Containers { "mrw" } else { "r" };
        devices.push(Device {
            host_path: volume.path.clone(),
            container_path: requested.device_path.clone().into(),
            permissions: permissions.to_owned(),
        });
    }
    Ok(devices)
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
        let failed = |error: std::io::Error| self.sub_path_error("failed to prepare subPath", sub, &error);

        let volume = SafeDir::open(volume).map_err(failed)?;
        let path = subpath::resolve_absolute_links(&volume, Path::new(sub)).unwrap_or_else(|| sub.into());
        let found: OwnedFd = match subpath::find(&volume, &path).map_err(failed)? {
            Some(found) => found,
            None => subpath::create_dirs(&volume, &path)
                .map_err(|error| self.sub_path_error("failed to create subPath directory", sub, &error))?,
        };
        subpath::bind_mount(&found, &self.bind_target, propagation).map_err(failed)
    }

    /// Logs the cause of a failure, and returns an error without it.
    fn sub_path_error(&self, summary: &str, sub: &str, error: &std::io::Error) -> Error {
        let name = &self.mount.name;
        let container = self.container;
        tracing::warn!(volume = name, container, sub, %error, "{summary}");
        Error::Failed(format!("{summary} for volumeMount {name:?} of container {container:?}"))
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
    Ok(if sub.is_empty() { None } else { Some(sub) })
}

/// Expands a `subPathExpr`. Fails if any variable is unset or empty.
fn expand_all(text: &str, envs: &[(String, String)]) -> Result<String> {
    let mut missing = BTreeSet::new();
    let mut budget = ByteBudget::new("the values in subPathExpr", MAX_PATH_BYTES);
    let expanded = expand(text, &mut budget, |name| match envs.iter().rfind(|(key, _)| key == name) {
        Some((_, value)) if !value.is_empty() => Some(value.as_str()),
        _ => {
            missing.insert(name.to_owned());
            None
        }
    })?;

    if !missing.is_empty() {
        let names: Vec<String> = missing.into_iter().collect();
        return Err(Error::Invalid(format!("missing value for {}", names.join(", "))));
    }
    Ok(expanded)
}

fn hosts_mount(pod: &Pod, dirs: &PodDirs, inputs: HostsFileInputs<'_>) -> Result<Mount> {
    let text = if host_network(pod) {
        let node_hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to read the node's /etc/hosts, so the pod gets none of its entries");
            String::new()
        });
        let spec = spec_of(pod);
        hosts::host_network_hosts_file(&node_hosts, spec.host_aliases.as_deref().unwrap_or_default())
    } else {
        hosts::hosts_file(pod, inputs.ips, inputs.cluster_domain)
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
