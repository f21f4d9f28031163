//! What a supervisor starts a container from.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kube_node_host::oci::{AppArmor, Hooks, Seccomp, Spec};
use kube_node_host::private::{private_folder, replace};
use kube_node_seam::{ContainerState, ContainerUser, NamespaceMode};
use kube_node_seam::{Error, Result};

use super::record::{ContainerRecord, SandboxRecord};
use super::runtime::{Inner, Sandbox};
use super::sandbox::hostname;
use super::spec::{self, Inputs, Storage};
use super::{apparmor, identity};
use crate::cdi;
use crate::image::{Image, ImageStore};
use crate::shim::{Overlay, StartContainer};

impl Inner {
    /// Makes what the supervisor will start: `config.json`, `rootfs/`, and the folders of the container's own changes.
    pub(super) fn write_bundle(&self, record: &ContainerRecord, sandbox: &Sandbox) -> Result<()> {
        let folder = self.layout.container(&record.sandbox, &record.id);
        let failed = |message: String| Error::Failed(message);
        let layers: Vec<PathBuf> =
            layer_names(&record.image).map(|name| self.images.layers_dir().join(name)).collect();
        let security = &record.config.linux.security;
        let identity = identity::resolve(security, &record.image.config.user, &layers).map_err(failed)?;
        let inputs = Inputs {
            config: &record.config,
            image: &record.image.config,
            identity: &identity,
            hostname: &hostname(&sandbox.record.config),
            cgroup: &record.cgroup,
            sandbox: &self.layout.sandbox(&record.sandbox),
            pid_namespace: self.pid_namespace(record)?,
            own_capabilities: self.own_capabilities,
            unified: self.hierarchies.is_unified(),
            shm: self.shared_memory(&sandbox.record),
            storage: storage(record, &sandbox.record, &folder),
        };
        let mut spec = spec::build(&inputs).map_err(failed)?;
        let hooks = self.add_devices(&mut spec, &record.config.cdi_devices).map_err(failed)?;
        let filter = spec::filter(&spec, security).map_err(failed)?;
        let profile = apparmor::profile(security, self.apparmor && sandbox.record.apparmor_and_volumes);
        let profile = AppArmor(profile.map_err(failed)?);
        let write = || {
            for name in ["rootfs", "upper", "work"] {
                private_folder(&folder.join(name))?;
            }
            // The container's root, which all of its users go through. Others get no further than its parent.
            fs::set_permissions(folder.join("upper"), fs::Permissions::from_mode(0o755))?;
            let config = profile.join(hooks.join(Seccomp::join(&spec, filter.as_ref())?)?)?;
            replace(&folder.join("config.json"), &config)
        };
        write().map_err(Error::io(format!("create container {}", record.id)))
    }

    /// The user in a container's bundle; `None` while that is being written or removed.
    pub(super) async fn user_of(&self, record: &ContainerRecord) -> Option<ContainerUser> {
        let file = self.layout.container(&record.sandbox, &record.id).join("config.json");
        let spec: Spec = serde_json::from_slice(&tokio::fs::read(file).await.ok()?).ok()?;
        let (found, mut user) = (spec.process.user, ContainerUser::default());
        (user.uid, user.gid, user.supplemental_groups) = (found.uid, found.gid, found.additional_gids);
        Some(user)
    }

    /// Adds CDI devices to a specification. Their files are not read for containers that have none.
    fn add_devices(&self, spec: &mut Spec, devices: &[String]) -> std::result::Result<Hooks, String> {
        match devices {
            [] => Ok(Hooks::default()),
            devices => spec::cdi::inject(spec, cdi::edits(&self.config.cdi_spec_dirs, devices)?),
        }
    }

    /// What a sandbox's containers have at `/dev/shm`; `None` in one of an older version, where each has its own.
    fn shared_memory(&self, sandbox: &SandboxRecord) -> Option<PathBuf> {
        if sandbox.config.linux.namespaces.ipc == NamespaceMode::Node {
            return Some(PathBuf::from("/dev/shm"));
        }
        Some(self.layout.shm(&sandbox.id)).filter(|folder| folder.is_dir())
    }

    /// The process namespace to join, when the container does not get its own.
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
        let folder = self.layout.container(&record.sandbox, &record.id);
        let overlay =
            Overlay::new(layer_names(&record.image).collect(), folder.join("upper"), folder.join("work"));
        let mut request = StartContainer::new(&record.id, folder, overlay, record.cgroup.clone());
        request.log = (!record.log_path.as_os_str().is_empty()).then(|| record.log_path.clone());
        request.tty = record.config.tty;
        request.stdin = record.config.stdin;
        request.stdin_once = record.config.stdin_once;
        request
    }
}

fn storage(record: &ContainerRecord, sandbox: &SandboxRecord, folder: &Path) -> Storage {
    let layers = |(name, image): (&String, &Image)| (name.clone(), layer_names(image).collect());
    Storage {
        volumes: sandbox.apparmor_and_volumes.then(|| folder.join("volumes")),
        images: record.volume_images.iter().map(layers).collect(),
        users: sandbox.config.linux.user_namespace,
    }
}

/// The layers' folder names, the topmost first.
fn layer_names(image: &Image) -> impl Iterator<Item = String> {
    image.layers.iter().rev().map(|layer| ImageStore::layer_name(layer))
}
