//! Converts a container's config to the OCI runtime spec that its shim reads.

mod cdi;
mod devices;
mod error;
mod mounts;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use kube_node_host::cgroup::resources::limits;
use kube_node_host::oci;
use kube_node_host::oci::{
    Capabilities, Hooks, Linux, Namespace, NamespaceKind, Process, Propagation, Root, Seccomp, Spec, User,
};
use kube_node_seam::{ContainerConfig, ContainerSecurity, IdRange, MountPropagation, NamespaceMode};
use rustix::thread::CapabilitySet;

use self::error::SpecError;
pub(super) use self::mounts::OciMountInputs;
use super::capability;
use super::identity::ResolvedContainerUser;
use super::seccomp::{self, SeccompError};
use crate::cdi::ContainerEdits;
use crate::image::ImageConfig;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The inputs for building a container's OCI runtime spec.
#[derive(Clone, Debug)]
pub(super) struct OciSpecInputs<'a> {
    pub(super) config: &'a ContainerConfig,
    pub(super) image: &'a ImageConfig,
    pub(super) identity: &'a ResolvedContainerUser,
    pub(super) hostname: &'a str,
    pub(super) cgroup: &'a str,
    /// The sandbox directory, which holds `resolv.conf` and `hostname`.
    pub(super) sandbox_dir: &'a Path,
    /// The PID namespace to join, if the pod shares one or the container targets another container.
    pub(super) pid_namespace: Option<String>,
    /// The capabilities of the runtime's own process.
    pub(super) own_capabilities: CapabilitySet,
    /// Whether the host uses cgroup v2.
    pub(super) cgroup_v2: bool,
    /// The pod's `/dev/shm` directory, if its containers share one.
    pub(super) shm: Option<PathBuf>,
    pub(super) storage: OciMountInputs,
}

impl OciSpecInputs<'_> {
    /// Whether the container shares the host's cgroup namespace and its whole cgroup v2 hierarchy.
    fn sees_host_cgroups(&self) -> bool {
        self.cgroup_v2 && self.config.linux.security.privileged
    }

    /// Returns the container path of the first mount that propagates back to the host, if any.
    fn bidirectional_mount(&self) -> Option<&Path> {
        let mount =
            self.config.mounts.iter().find(|mount| mount.propagation == MountPropagation::Bidirectional)?;
        Some(&mount.container_path)
    }
}

/// Builds the OCI runtime spec with the edits of CDI devices.
pub(super) fn build_with_edits(inputs: &OciSpecInputs<'_>, edits: ContainerEdits) -> Result<Spec, SpecError> {
    let mut spec = build(inputs)?;
    cdi::inject(&mut spec, edits)?;
    add_default_home(&mut spec.process.env, &inputs.identity.home);
    Ok(spec)
}

/// Returns the container's seccomp filter, if it has one. A privileged container never does.
pub(super) fn seccomp_filter(
    spec: &Spec,
    security: &ContainerSecurity,
) -> Result<Option<Seccomp>, SeccompError> {
    if security.privileged {
        return Ok(None);
    }
    seccomp::filter(&security.seccomp, &spec.process.capabilities.bounding)
}

/// Returns the image's environment variables, followed by the container's.
pub(super) fn variables<'a>(
    config: &'a ContainerConfig,
    image: &'a ImageConfig,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let of_image = image.env.iter().filter_map(|entry| entry.split_once('='));
    let of_container = config.envs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    of_image.chain(of_container)
}

/// Appends `HOME` if it is missing or empty. runc does so after all edits, so that it is the last variable.
fn add_default_home(env: &mut Vec<String>, home: &str) {
    env.retain(|entry| entry != "HOME=");
    if !env.iter().any(|entry| entry.starts_with("HOME=")) {
        env.push(format!("HOME={home}"));
    }
}

fn build(inputs: &OciSpecInputs<'_>) -> Result<Spec, SpecError> {
    if let Some(users) = inputs.storage.users {
        validate_user_namespace(inputs, users)?;
    }

    Ok(Spec {
        oci_version: "1.0.2".to_owned(),
        process: process(inputs)?,
        root: Root { path: "rootfs".into(), readonly: inputs.config.linux.security.readonly_rootfs },
        mounts: mounts::mounts(inputs),
        linux: linux(inputs)?,
        hooks: Hooks::default(),
    })
}

/// Rejects IDs outside the pod's user namespace, and `Bidirectional` mount propagation.
fn validate_user_namespace(inputs: &OciSpecInputs<'_>, users: IdRange) -> Result<(), SpecError> {
    // The primary GID is among the groups.
    let ResolvedContainerUser { uid, groups, .. } = inputs.identity;
    for &id in groups.iter().chain([uid]) {
        if users.map_to_host(id).is_none() {
            return Err(SpecError::IdOutsideUserNamespace { id, count: users.length });
        }
    }

    if let Some(path) = inputs.bidirectional_mount() {
        return Err(SpecError::BidirectionalMount { path: path.to_owned() });
    }
    Ok(())
}

fn process(inputs: &OciSpecInputs<'_>) -> Result<Process, SpecError> {
    let config = inputs.config;
    let security = &config.linux.security;
    let args = arguments(config, inputs.image);
    if args.is_empty() {
        return Err(SpecError::NoCommand);
    }

    let capabilities =
        capability::resolve(&security.capabilities, security.privileged, inputs.own_capabilities)?;
    let ResolvedContainerUser { uid, gid, groups, .. } = inputs.identity;
    Ok(Process {
        terminal: config.tty,
        user: User { uid: *uid, gid: *gid, additional_gids: groups.clone() },
        args,
        env: environment(inputs),
        cwd: working_dir(config, inputs.image).into(),
        capabilities: Capabilities {
            bounding: capabilities.clone(),
            effective: capabilities.clone(),
            permitted: capabilities,
            ..Capabilities::default()
        },
        no_new_privileges: security.no_new_privs,
        oom_score_adj: config.linux.resources.oom_score_adj.unwrap_or(0),
        apparmor_profile: None,
    })
}

/// Combines the container's `command` and `args` with the image's `Entrypoint` and `Cmd`.
fn arguments(config: &ContainerConfig, image: &ImageConfig) -> Vec<String> {
    if !config.command.is_empty() {
        return [&config.command[..], &config.args].concat();
    }
    let args = if config.args.is_empty() { &image.cmd } else { &config.args };
    // `ENTRYPOINT [""]` resets the entrypoint of a base image.
    let entrypoint = if image.entrypoint == [""] { &[] } else { &image.entrypoint[..] };
    [entrypoint, args].concat()
}

fn working_dir<'a>(config: &'a ContainerConfig, image: &'a ImageConfig) -> &'a str {
    if !config.working_dir.is_empty() {
        &config.working_dir
    } else if !image.working_dir.is_empty() {
        &image.working_dir
    } else {
        "/"
    }
}

/// Builds the environment in containerd's order. A variable that is set again keeps its position.
fn environment(inputs: &OciSpecInputs<'_>) -> Vec<String> {
    let mut env = vec![("PATH", DEFAULT_PATH)];
    if inputs.config.tty {
        env.push(("TERM", "xterm"));
    }
    env.push(("HOSTNAME", inputs.hostname));

    for (name, value) in variables(inputs.config, inputs.image) {
        match env.iter_mut().find(|(existing, _)| *existing == name) {
            Some((_, existing_value)) => *existing_value = value,
            None => env.push((name, value)),
        }
    }
    env.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

fn linux(inputs: &OciSpecInputs<'_>) -> Result<Linux, SpecError> {
    let (devices, device_rules) = devices::nodes_and_rules(inputs.config)?;
    let mut linux = Linux {
        cgroups_path: inputs.cgroup.to_owned(),
        namespaces: namespaces(inputs),
        masked_paths: Vec::new(),
        readonly_paths: Vec::new(),
        resources: oci::Resources { devices: device_rules, ..limits(&inputs.config.linux.resources) },
        devices,
        rootfs_propagation: None,
        seccomp: None,
    };

    let security = &inputs.config.linux.security;
    if !security.privileged {
        linux.masked_paths = security.masked_paths.iter().map(PathBuf::from).collect();
        linux.readonly_paths = security.readonly_paths.iter().map(PathBuf::from).collect();
    }
    if inputs.bidirectional_mount().is_some() {
        linux.rootfs_propagation = Some(Propagation::Shared);
    }
    Ok(linux)
}

/// Lists the namespaces to create or join. The network, IPC and UTS namespaces are inherited from the shim.
fn namespaces(inputs: &OciSpecInputs<'_>) -> Vec<Namespace> {
    let mut namespaces = vec![Namespace { kind: NamespaceKind::Mount, path: None }];
    if inputs.config.linux.security.namespaces.pid != NamespaceMode::Node {
        let path = inputs.pid_namespace.as_ref().map(PathBuf::from);
        namespaces.push(Namespace { kind: NamespaceKind::Pid, path });
    }
    if inputs.cgroup_v2 && !inputs.sees_host_cgroups() {
        namespaces.push(Namespace { kind: NamespaceKind::Cgroup, path: None });
    }
    namespaces
}
