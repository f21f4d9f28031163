//! Builds the OCI bundle from which the shim starts a container.

use std::fmt::Display;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use kube_node_host::mount_table;
use kube_node_host::oci::Spec;
use kube_node_host::private::{create_private_dir, replace_unsynced};
use kube_node_host::user_namespace::UserNamespace;
use kube_node_seam::{
    ContainerConfig, ContainerState, ContainerUser, Error, Mount, MountPropagation, NamespaceMode, Result,
};

use super::record::{ContainerRecord, SandboxRecord};
use super::runtime::EmbeddedRuntimeInner;
use super::sandbox::hostname;
use super::spec::{self, OciMountInputs, OciSpecInputs};
use super::{apparmor, handler, identity, unprivileged};
use crate::cdi::{self, ContainerEdits};
use crate::image::{Image, ImageStore};
use crate::shim::{Overlay, StartContainer};

impl EmbeddedRuntimeInner {
    /// Writes a container's OCI bundle: `config.json`, `rootfs/`, and the overlayfs upper and work directories.
    pub(super) fn write_bundle(
        &self,
        record: &ContainerRecord,
        sandbox: &SandboxRecord,
        cdi_edits: ContainerEdits,
    ) -> Result<()> {
        let dir = self.layout.container(&record.sandbox, &record.id);
        let security = &record.config.linux.security;
        let layers: Vec<PathBuf> =
            layer_names(&record.image).map(|name| self.images.layers_dir().join(name)).collect();
        let identity = identity::resolve(security, &record.image.config.user, &layers).map_err(failed)?;

        let inputs = OciSpecInputs {
            config: &record.config,
            image: &record.image.config,
            identity: &identity,
            hostname: &hostname(&sandbox.config),
            cgroup: &record.cgroup,
            sandbox_dir: &self.layout.sandbox(&record.sandbox),
            pid_namespace: self.pid_namespace(record)?,
            own_capabilities: self.own_capabilities,
            cgroup_v2: self.hierarchies.is_unified(),
            shm: self.shm_source(sandbox),
            storage: mount_inputs(record, sandbox, &dir),
        };
        let mut spec = spec::build_with_edits(&inputs, cdi_edits).map_err(failed)?;
        if let Some(namespace) = UserNamespace::current() {
            unprivileged::adapt(&mut spec, namespace).map_err(failed)?;
        }

        // A seccomp profile's rules depend on the capabilities, so the filter is built from the finished spec.
        spec.linux.seccomp = spec::seccomp_filter(&spec, security).map_err(failed)?;
        let is_apparmor_usable = self.apparmor && sandbox.apparmor_and_volumes;
        spec.process.apparmor_profile =
            apparmor::select_profile(security, is_apparmor_usable).map_err(failed)?;

        write_files(&dir, &spec).map_err(Error::io(format!("create container {}", record.id)))
    }

    /// Reads the user from a container's bundle. Returns `None` while the bundle is being written or removed.
    pub(super) async fn read_bundle_user(&self, record: &ContainerRecord) -> Option<ContainerUser> {
        let file = self.layout.container(&record.sandbox, &record.id).join("config.json");
        let json = tokio::fs::read(file).await.ok()?;
        let spec: Spec = serde_json::from_slice(&json).ok()?;

        let process_user = spec.process.user;
        let mut user = ContainerUser::default();
        user.uid = process_user.uid;
        user.gid = process_user.gid;
        user.supplemental_groups = process_user.additional_gids;
        Some(user)
    }

    /// Resolves a container's CDI devices. CDI spec files are not read if it requests none.
    pub(super) fn cdi_edits(
        &self,
        sandbox: &SandboxRecord,
        config: &ContainerConfig,
        image: &Image,
    ) -> Result<Option<ContainerEdits>> {
        let devices = handler::cdi_devices(&sandbox.config.runtime_handler, config, &image.config);
        if devices.is_empty() {
            return Ok(None);
        }
        let edits = cdi::resolve_edits(&self.config.cdi_spec_dirs, &devices).map_err(failed)?;
        Ok(Some(edits))
    }

    /// Returns the host path to mount at `/dev/shm` in a sandbox's containers. Returns `None` for a sandbox
    /// created by an older version, where each container has its own.
    fn shm_source(&self, sandbox: &SandboxRecord) -> Option<PathBuf> {
        if sandbox.config.linux.namespaces.ipc == NamespaceMode::Node {
            return Some(PathBuf::from("/dev/shm"));
        }
        let dir = self.layout.shm(&sandbox.id);
        if dir.is_dir() { Some(dir) } else { None }
    }

    /// Returns the path of the PID namespace to join, unless the container needs no existing namespace.
    fn pid_namespace(&self, record: &ContainerRecord) -> Result<Option<String>> {
        match &record.config.linux.security.namespaces.pid {
            NamespaceMode::Pod => {
                Ok(Some(self.layout.sandbox(&record.sandbox).join("pid").display().to_string()))
            }
            NamespaceMode::Target(target) => {
                // An exited container keeps its PID in the record, where it may name another process by now.
                let target = self.container(target)?;
                match (target.state(), target.pid) {
                    (ContainerState::Running, Some(pid)) => Ok(Some(format!("/proc/{pid}/ns/pid"))),
                    _ => Err(Error::Conflict(format!("container {} is not running", target.id))),
                }
            }
            NamespaceMode::Container | NamespaceMode::Node => Ok(None),
        }
    }

    /// Returns the request with which the shim starts a container from its bundle.
    pub(super) fn start_request(&self, record: &ContainerRecord) -> StartContainer {
        let dir = self.layout.container(&record.sandbox, &record.id);
        let overlay = Overlay::new(layer_names(&record.image).collect(), dir.join("upper"), dir.join("work"));

        let mut request = StartContainer::new(&record.id, dir, overlay, record.cgroup.clone());
        if !record.log_path.is_empty() {
            request.log = Some(record.log_path.clone());
        }
        request.tty = record.config.tty;
        request.stdin = record.config.stdin;
        request.stdin_once = record.config.stdin_once;
        request
    }
}

/// Rejects a `Bidirectional` mount whose source cannot pass mounts on, in containerd's words.
pub(super) async fn check_propagation(mount: &Mount) -> Result<()> {
    if mount.propagation != MountPropagation::Bidirectional {
        return Ok(());
    }

    // The lookup gets its own thread, because the path may be on a network share that does not answer.
    let path = &mount.host_path;
    let owned_path = path.clone();
    let host_mount = tokio::task::spawn_blocking(move || mount_table::containing(&owned_path))
        .await
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(Error::io(format!("look at {}", path.display())))?;
    if host_mount.is_shared {
        return Ok(());
    }

    let point = &host_mount.point;
    Err(Error::Failed(format!(
        "path {path:?} is mounted on {point:?} but it is not a shared mount: run `mount --make-rshared {}` on the node",
        point.display(),
    )))
}

fn write_files(dir: &Path, spec: &Spec) -> io::Result<()> {
    for name in ["rootfs", "upper", "work"] {
        create_private_dir(&dir.join(name))?;
    }

    // The overlayfs `upper` directory becomes the container's root, which all container users must be
    // able to traverse. Its private parent keeps host users out.
    fs::set_permissions(dir.join("upper"), fs::Permissions::from_mode(0o755))?;
    replace_unsynced(&dir.join("config.json"), &serde_json::to_vec(spec)?)
}

fn mount_inputs(record: &ContainerRecord, sandbox: &SandboxRecord, dir: &Path) -> OciMountInputs {
    let volumes = if sandbox.apparmor_and_volumes { Some(dir.join("volumes")) } else { None };
    let images = record
        .volume_images
        .iter()
        .map(|(name, image)| (name.clone(), layer_names(image).collect()))
        .collect();
    OciMountInputs { volumes, images, users: sandbox.config.linux.user_namespace }
}

/// Returns the directory names of an image's layers, topmost first.
fn layer_names(image: &Image) -> impl Iterator<Item = String> {
    image.layers.iter().rev().map(|layer| ImageStore::layer_name(layer))
}

/// Reports a container config that cannot be satisfied as a failure of the workload.
fn failed(cause: impl Display) -> Error {
    Error::Failed(cause.to_string())
}
