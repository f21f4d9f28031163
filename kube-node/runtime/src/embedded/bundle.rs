//! Builds the OCI bundle from which the shim starts a container.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kube_node_host::mount_table;
use kube_node_host::oci::Spec;
use kube_node_host::private::{create_private_dir, replace_unsynced};
use kube_node_host::user_namespace::UserNamespace;
use kube_node_seam::{
    ContainerConfig, ContainerState, ContainerUser, Mount, MountPropagation, NamespaceMode,
};
use kube_node_seam::{Error, Result};

use super::record::{ContainerRecord, SandboxRecord};
use super::runtime::{EmbeddedRuntimeInner, SandboxHandle};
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
        sandbox: &SandboxHandle,
        cdi_edits: ContainerEdits,
    ) -> Result<()> {
        let dir = self.layout.container(&record.sandbox, &record.id);
        let failed = |message: String| Error::Failed(message);
        let layers: Vec<PathBuf> =
            layer_names(&record.image).map(|name| self.images.layers_dir().join(name)).collect();
        let security = &record.config.linux.security;
        let identity = identity::resolve(security, &record.image.config.user, &layers).map_err(failed)?;
        let inputs = OciSpecInputs {
            config: &record.config,
            image: &record.image.config,
            identity: &identity,
            hostname: &hostname(&sandbox.record.config),
            cgroup: &record.cgroup,
            sandbox_dir: &self.layout.sandbox(&record.sandbox),
            pid_namespace: self.pid_namespace(record)?,
            own_capabilities: self.own_capabilities,
            cgroup_v2: self.hierarchies.is_unified(),
            shm: self.shm_source(&sandbox.record),
            storage: mount_inputs(record, &sandbox.record, &dir),
        };
        let mut spec = spec::build_with_edits(&inputs, cdi_edits).map_err(failed)?;
        if let Some(namespace) = UserNamespace::current() {
            unprivileged::adapt(&mut spec, namespace).map_err(failed)?;
        }
        spec.linux.seccomp = spec::seccomp_filter(&spec, security).map_err(failed)?;
        let profile =
            apparmor::select_profile(security, self.apparmor && sandbox.record.apparmor_and_volumes);
        spec.process.apparmor_profile = profile.map_err(failed)?;

        let write = || {
            for name in ["rootfs", "upper", "work"] {
                create_private_dir(&dir.join(name))?;
            }
            // The overlayfs `upper` directory becomes the container's root, which all container users must be
            // able to traverse. Its private parent keeps host users out.
            fs::set_permissions(dir.join("upper"), fs::Permissions::from_mode(0o755))?;
            replace_unsynced(&dir.join("config.json"), &serde_json::to_vec(&spec)?)
        };
        write().map_err(Error::io(format!("create container {}", record.id)))
    }

    /// Reads the user from a container's bundle. Returns `None` while the bundle is being written or removed.
    pub(super) async fn read_bundle_user(&self, record: &ContainerRecord) -> Option<ContainerUser> {
        let file = self.layout.container(&record.sandbox, &record.id).join("config.json");
        let spec: Spec = serde_json::from_slice(&tokio::fs::read(file).await.ok()?).ok()?;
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
        let edits = (!devices.is_empty()).then(|| cdi::resolve_edits(&self.config.cdi_spec_dirs, &devices));
        edits.transpose().map_err(Error::Failed)
    }

    /// Returns the host path to mount at `/dev/shm` in a sandbox's containers. Returns `None` for a sandbox
    /// created by an older version, where each container has its own.
    fn shm_source(&self, sandbox: &SandboxRecord) -> Option<PathBuf> {
        if sandbox.config.linux.namespaces.ipc == NamespaceMode::Node {
            return Some(PathBuf::from("/dev/shm"));
        }
        Some(self.layout.shm(&sandbox.id)).filter(|dir| dir.is_dir())
    }

    /// Returns the path of the PID namespace to join, unless the container needs no existing namespace.
    fn pid_namespace(&self, record: &ContainerRecord) -> Result<Option<String>> {
        match &record.config.linux.security.namespaces.pid {
            NamespaceMode::Pod => {
                Ok(Some(self.layout.sandbox(&record.sandbox).join("pid").display().to_string()))
            }
            NamespaceMode::Target(target) => {
                let target = self.container(target)?;
                let pid = target.pid.filter(|_| target.state() == ContainerState::Running);
                let pid =
                    pid.ok_or_else(|| Error::Conflict(format!("container {} is not running", target.id)))?;
                Ok(Some(format!("/proc/{pid}/ns/pid")))
            }
            NamespaceMode::Container | NamespaceMode::Node => Ok(None),
        }
    }

    pub(super) fn start_request(&self, record: &ContainerRecord) -> StartContainer {
        let dir = self.layout.container(&record.sandbox, &record.id);
        let overlay = Overlay::new(layer_names(&record.image).collect(), dir.join("upper"), dir.join("work"));
        let mut request = StartContainer::new(&record.id, dir, overlay, record.cgroup.clone());
        request.log = (!record.log_path.as_os_str().is_empty()).then(|| record.log_path.clone());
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
    let path = &mount.host_path;
    // The path may be on a share that does not answer.
    let owned = path.clone();
    let found = tokio::task::spawn_blocking(move || mount_table::containing(&owned)).await;
    let found = found.unwrap_or_else(|error| Err(error.into()));
    let found = found.map_err(Error::io(format!("look at {}", path.display())))?;
    match found.is_shared {
        true => Ok(()),
        false => Err(Error::Failed(format!(
            "path {path:?} is mounted on {point:?} but it is not a shared mount: run `mount --make-rshared {}` on the node",
            found.point.display(),
            point = found.point
        ))),
    }
}

fn mount_inputs(record: &ContainerRecord, sandbox: &SandboxRecord, dir: &Path) -> OciMountInputs {
    let layers = |(name, image): (&String, &Image)| (name.clone(), layer_names(image).collect());
    OciMountInputs {
        volumes: sandbox.apparmor_and_volumes.then(|| dir.join("volumes")),
        images: record.volume_images.iter().map(layers).collect(),
        users: sandbox.config.linux.user_namespace,
    }
}

/// Returns the directory names of an image's layers, topmost first.
fn layer_names(image: &Image) -> impl Iterator<Item = String> {
    image.layers.iter().rev().map(|layer| ImageStore::layer_name(layer))
}
