//! Converts a container's config to the OCI runtime spec that its shim reads.

mod cdi;
mod devices;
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

use super::identity::ResolvedContainerUser;
use super::{capability, seccomp};
use crate::cdi::ContainerEdits;
use crate::image::ImageConfig;

pub(super) use mounts::OciMountInputs;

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
    pub(super) own_capabilities: u64,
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
}

/// Builds the OCI runtime spec with the edits of CDI devices. An error is a user-facing message about
/// a config that cannot be satisfied.
pub(super) fn build_with_edits(inputs: &OciSpecInputs<'_>, edits: ContainerEdits) -> Result<Spec, String> {
    let mut spec = build(inputs)?;
    cdi::inject(&mut spec, edits)?;
    add_default_home(&mut spec.process.env, &inputs.identity.home);
    Ok(spec)
}

/// Appends `HOME` if it is missing or empty. runc does so after all edits, so that it is the last variable.
fn add_default_home(env: &mut Vec<String>, home: &str) {
    env.retain(|entry| entry != "HOME=");
    if !env.iter().any(|entry| entry.starts_with("HOME=")) {
        env.push(format!("HOME={home}"));
    }
}

fn build(inputs: &OciSpecInputs<'_>) -> Result<Spec, String> {
    let security = &inputs.config.linux.security;
    inputs.storage.users.map_or(Ok(()), |users| validate_user_namespace(inputs, users))?;
    Ok(Spec {
        oci_version: "1.0.2".to_owned(),
        process: process(inputs)?,
        root: Root { path: "rootfs".into(), readonly: security.readonly_rootfs },
        mounts: mounts::mounts(inputs),
        linux: linux(inputs)?,
        hooks: Hooks::default(),
    })
}

/// Rejects IDs outside the pod's user namespace, and `Bidirectional` mount propagation.
fn validate_user_namespace(inputs: &OciSpecInputs<'_>, users: IdRange) -> Result<(), String> {
    let ResolvedContainerUser { uid, groups, .. } = inputs.identity;
    if let Some(id) = groups.iter().chain([uid]).find(|id| users.map_to_host(**id).is_none()) {
        return Err(format!("ID {id} is not among the {} of the pod's user namespace", users.length));
    }
    match inputs.config.mounts.iter().find(|mount| mount.propagation == MountPropagation::Bidirectional) {
        Some(mount) => {
            Err(format!("{}: no mount propagates out of a user namespace", mount.container_path.display()))
        }
        None => Ok(()),
    }
}

fn process(inputs: &OciSpecInputs<'_>) -> Result<Process, String> {
    let config = inputs.config;
    let image = inputs.image;
    let security = &config.linux.security;
    let args = arguments(config, image);
    if args.is_empty() {
        return Err("no command specified".to_owned());
    }
    let names = capability::resolve(&security.capabilities, security.privileged, inputs.own_capabilities)?;
    let directory =
        [&config.working_dir, &image.working_dir].into_iter().find(|directory| !directory.is_empty());
    let ResolvedContainerUser { uid, gid, groups, .. } = inputs.identity;
    Ok(Process {
        terminal: config.tty,
        user: User { uid: *uid, gid: *gid, additional_gids: groups.clone() },
        args,
        env: environment(inputs),
        cwd: directory.map_or("/", String::as_str).into(),
        capabilities: Capabilities {
            bounding: names.clone(),
            effective: names.clone(),
            permitted: names,
            ..Capabilities::default()
        },
        no_new_privileges: security.no_new_privs,
        oom_score_adj: config.linux.resources.oom_score_adj.unwrap_or(0),
        apparmor_profile: None,
    })
}

/// Returns the container's seccomp filter, if it has one.
pub(super) fn seccomp_filter(spec: &Spec, security: &ContainerSecurity) -> Result<Option<Seccomp>, String> {
    if security.privileged {
        return Ok(None);
    }
    seccomp::filter(&security.seccomp, &spec.process.capabilities.bounding)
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

/// Builds the environment in containerd's order. A variable that is set again keeps its position.
fn environment(inputs: &OciSpecInputs<'_>) -> Vec<String> {
    let terminal = inputs.config.tty.then_some(("TERM", "xterm"));
    let defaults =
        [("PATH", DEFAULT_PATH)].into_iter().chain(terminal).chain([("HOSTNAME", inputs.hostname)]);
    let mut env: Vec<(&str, &str)> = Vec::new();
    for (name, value) in defaults.chain(variables(inputs.config, inputs.image)) {
        set_variable(&mut env, name, value);
    }
    env.into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}

/// Returns the image's environment variables, followed by the container's.
pub(super) fn variables<'a>(
    config: &'a ContainerConfig,
    image: &'a ImageConfig,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let own = config.envs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    image.env.iter().filter_map(|entry| entry.split_once('=')).chain(own)
}

fn set_variable<'a>(env: &mut Vec<(&'a str, &'a str)>, name: &'a str, value: &'a str) {
    match env.iter_mut().find(|(existing, _)| *existing == name) {
        Some(entry) => entry.1 = value,
        None => env.push((name, value)),
    }
}

fn linux(inputs: &OciSpecInputs<'_>) -> Result<Linux, String> {
    let security = &inputs.config.linux.security;
    let paths = |paths: &[String]| -> Vec<PathBuf> {
        if security.privileged { Vec::new() } else { paths.iter().map(PathBuf::from).collect() }
    };
    let (devices, device_rules) = devices::nodes_and_rules(inputs.config)?;
    let mut mounts = inputs.config.mounts.iter();
    let shared = mounts.any(|mount| mount.propagation == MountPropagation::Bidirectional);
    Ok(Linux {
        cgroups_path: inputs.cgroup.to_owned(),
        namespaces: namespaces(inputs),
        masked_paths: paths(&security.masked_paths),
        readonly_paths: paths(&security.readonly_paths),
        resources: oci::Resources { devices: device_rules, ..limits(&inputs.config.linux.resources) },
        devices,
        rootfs_propagation: shared.then_some(Propagation::Shared),
        seccomp: None,
    })
}

/// Lists the namespaces to create or join. The network, IPC and UTS namespaces are inherited from the shim.
fn namespaces(inputs: &OciSpecInputs<'_>) -> Vec<Namespace> {
    let new = |kind| Namespace { kind, path: None };
    let mut namespaces = vec![new(NamespaceKind::Mount)];
    if inputs.config.linux.security.namespaces.pid != NamespaceMode::Node {
        let path = inputs.pid_namespace.as_ref().map(PathBuf::from);
        namespaces.push(Namespace { kind: NamespaceKind::Pid, path });
    }
    if inputs.cgroup_v2 && !inputs.sees_host_cgroups() {
        namespaces.push(new(NamespaceKind::Cgroup));
    }
    namespaces
}
