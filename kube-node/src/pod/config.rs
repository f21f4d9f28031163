//! Converts pods to the runtime's sandbox and container configurations.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::{ContainerPort, Pod, PodSpec};
use kube_node_seam::normalize_sysctl;

use super::{
    byte_budget::{ByteBudget, ENTRY_OVERHEAD},
    expand::expand,
    names,
    plan::termination_grace_seconds,
    resources::{cgroup_parent, container_resources, overhead_resources, pod_resources},
    security::{
        SeccompSettings, container_security, namespaces, pod_security_context, selinux_label,
        supplemental_groups,
    },
    spec::{ContainerKind, PodContainer, host_network, pod_ref, security_contexts, spec_of},
};
use crate::{
    Error, Result,
    seam::{
        ContainerConfig, ContainerLinux, DnsConfig, ImageStatus, Mount, PodRef, PortMapping, Protocol,
        SandboxConfig, SandboxLinux, SecurityProfile,
    },
};

/// The maximum length of a pod's hostname.
const MAX_HOSTNAME_LEN: usize = 63;

/// Returns the labels that identify the pod of a sandbox or container.
pub(crate) fn pod_labels(pod: &PodRef) -> BTreeMap<String, String> {
    BTreeMap::from([
        (names::POD_NAME.to_owned(), pod.name.clone()),
        (names::POD_NAMESPACE.to_owned(), pod.namespace.clone()),
        (names::POD_UID.to_owned(), pod.uid.clone()),
    ])
}

/// Returns a pod's log directory, `<logs>/<namespace>_<name>_<uid>`.
pub(crate) fn log_dir(logs: &Path, pod: &PodRef) -> PathBuf {
    if logs.as_os_str().is_empty() {
        return PathBuf::new();
    }
    logs.join(format!("{}_{}_{}", pod.namespace, pod.name, pod.uid))
}

/// Returns a pod's hostname: `spec.hostname` or the pod's name, truncated to 63 characters, with the domain
/// appended if `setHostnameAsFQDN` is set. `hostnameOverride` takes precedence.
pub(crate) fn hostname(pod: &Pod, cluster_domain: &str) -> String {
    let spec = spec_of(pod);
    let own = spec.hostname_override.clone().or(spec.hostname.clone());
    let mut name = own.or(pod.metadata.name.clone()).unwrap_or_default();
    name.truncate(MAX_HOSTNAME_LEN);
    let name = name.trim_end_matches(['-', '.']).to_owned();
    match domain(pod, cluster_domain) {
        Some(domain) if spec.set_hostname_as_fqdn == Some(true) => format!("{name}.{domain}"),
        _ => name,
    }
}

/// Fails if `setHostnameAsFQDN` has made a hostname too long for the kernel.
pub(crate) fn check_hostname(name: &str) -> Result<()> {
    const MAX_LEN: usize = 64;
    match name.len() {
        0..=MAX_LEN => Ok(()),
        length => Err(Error::Invalid(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {name} is too long \
             ({MAX_LEN} characters is the max, {length} characters requested)"
        ))),
    }
}

/// Returns `<subdomain>.<namespace>.svc.<cluster domain>` for a pod that has a subdomain and no
/// `hostnameOverride`.
pub(crate) fn domain(pod: &Pod, cluster_domain: &str) -> Option<String> {
    let spec = pod.spec.as_ref().filter(|spec| spec.hostname_override.is_none())?;
    let subdomain = spec.subdomain.as_deref().filter(|s| !s.is_empty())?;
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    Some(format!("{subdomain}.{namespace}.svc.{cluster_domain}"))
}

/// Builds a pod's sandbox configuration, except for its RuntimeClass handler and user namespace ID mappings.
pub(crate) fn sandbox_config(
    pod: &Pod,
    attempt: u32,
    logs: &Path,
    dns: DnsConfig,
    cluster_domain: &str,
) -> SandboxConfig {
    let spec = spec_of(pod);
    let pod_id = pod_ref(pod);
    let pod_security = pod_security_context(pod);
    let supplemental_groups = supplemental_groups(&pod_security);
    let sysctls = pod_security.sysctls.iter().flatten();
    let sysctls = sysctls.map(|sysctl| (normalize_sysctl(&sysctl.name), sysctl.value.clone()));

    // The identifying labels come last, so that the pod's own labels cannot override them.
    let mut labels = pod.metadata.labels.clone().unwrap_or_default();
    labels.extend(pod_labels(&pod_id));

    SandboxConfig {
        attempt,
        hostname: if host_network(pod) { String::new() } else { hostname(pod, cluster_domain) },
        log_dir: log_dir(logs, &pod_id),
        dns,
        port_mappings: if host_network(pod) { Vec::new() } else { port_mappings(&spec) },
        labels,
        annotations: pod.metadata.annotations.clone().unwrap_or_default(),
        linux: SandboxLinux {
            cgroup_parent: cgroup_parent(pod),
            sysctls: sysctls.collect(),
            namespaces: namespaces(pod),
            // Do not use the pod's seccomp profile: one written for the application could break the runtime's
            // pause process.
            seccomp: SecurityProfile::RuntimeDefault,
            run_as_user: pod_security.run_as_user,
            run_as_group: pod_security.run_as_group,
            supplemental_groups,
            privileged: security_contexts(pod).flatten().any(|context| context.privileged == Some(true)),
            resources: pod_resources(pod),
            overhead: overhead_resources(pod),
            user_namespace: None,
            selinux: pod_security.se_linux_options.clone().map(selinux_label),
        },
        runtime_handler: String::new(),
        pod: pod_id,
    }
}

fn port_mappings(spec: &PodSpec) -> Vec<PortMapping> {
    let init = spec.init_containers.iter().flatten();
    let sidecars = init.filter(|container| container.restart_policy.as_deref() == Some("Always"));
    let ports = spec.containers.iter().chain(sidecars).flat_map(|container| container.ports.iter().flatten());
    ports.filter_map(port_mapping).collect()
}

/// Returns the mapping for a port that has a `hostPort`.
fn port_mapping(port: &ContainerPort) -> Option<PortMapping> {
    let host_port = u16::try_from(port.host_port?).ok().filter(|number| *number > 0)?;
    let container_port = u16::try_from(port.container_port).ok()?;
    let host_ip = port.host_ip.as_deref().and_then(|ip| ip.parse::<IpAddr>().ok());
    let protocol = match port.protocol.as_deref() {
        Some("UDP") => Protocol::Udp,
        Some("SCTP") => Protocol::Sctp,
        _ => Protocol::Tcp,
    };

    Some(PortMapping {
        protocol,
        container_port,
        host_port,
        host_ip: host_ip.filter(|ip| !ip.is_unspecified()),
    })
}

/// The values besides the Pod object that a container's runtime configuration is built from, such as its
/// image, environment and mounts.
#[derive(Debug)]
pub(crate) struct ContainerConfigInputs {
    pub(crate) attempt: u32,
    pub(crate) image: ImageStatus,
    pub(crate) envs: Vec<(String, String)>,
    pub(crate) mounts: Vec<Mount>,
    /// The ID of the container that an ephemeral container targets.
    pub(crate) target: Option<String>,
    /// The node's memory capacity in bytes.
    pub(crate) memory_capacity: i64,
    pub(crate) seccomp: SeccompSettings,
    /// Whether the kubelet has a log directory. Without one, a log path would be relative to the working directory.
    pub(crate) has_log_dir: bool,
}

/// Builds the runtime configuration for one of a pod's containers. Its command and arguments count towards
/// `budget`.
pub(crate) fn container_config(
    pod: &Pod,
    container: &PodContainer,
    inputs: ContainerConfigInputs,
    budget: &mut ByteBudget,
) -> Result<ContainerConfig> {
    let spec = &container.spec;
    let security = container_security(pod, container, &inputs.image, inputs.target, &inputs.seccomp)?;

    let variables = inputs.envs.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let command = expand_words(spec.command.as_deref().unwrap_or_default(), &variables, budget)?;
    let args = expand_words(spec.args.as_deref().unwrap_or_default(), &variables, budget)?;

    let mut labels = pod_labels(&pod_ref(pod));
    labels.insert(names::CONTAINER_NAME.to_owned(), spec.name.clone());
    let log_file = PathBuf::from(&spec.name).join(format!("{}.log", inputs.attempt));

    Ok(ContainerConfig {
        name: spec.name.clone(),
        attempt: inputs.attempt,
        user_image: spec.image.clone().unwrap_or_default(),
        command,
        args,
        working_dir: spec.working_dir.clone().unwrap_or_default(),
        log_path: if inputs.has_log_dir { log_file } else { PathBuf::new() },
        stdin: spec.stdin.unwrap_or_default(),
        stdin_once: spec.stdin_once.unwrap_or_default(),
        tty: spec.tty.unwrap_or_default(),
        labels,
        annotations: annotations(pod, container, inputs.attempt),
        linux: ContainerLinux { resources: container_resources(pod, spec, inputs.memory_capacity), security },
        envs: inputs.envs,
        mounts: inputs.mounts,
        devices: Vec::new(),
        cdi_devices: Vec::new(),
        image: inputs.image.id,
    })
}

/// Expands each word of a command line.
pub(crate) fn expand_words(
    words: &[String],
    variables: &HashMap<&str, &str>,
    budget: &mut ByteBudget,
) -> Result<Vec<String>> {
    let mut expanded = Vec::new();
    for word in words {
        budget.take(ENTRY_OVERHEAD)?;
        expanded.push(expand(word, budget, |name| variables.get(name).copied())?);
    }
    Ok(expanded)
}

/// The default `terminationMessagePath`.
pub(crate) const TERMINATION_LOG: &str = "/dev/termination-log";

fn annotations(pod: &Pod, container: &PodContainer, attempt: u32) -> BTreeMap<String, String> {
    let spec = &container.spec;
    let path = spec.termination_message_path.clone().unwrap_or_else(|| TERMINATION_LOG.to_owned());
    let policy = spec.termination_message_policy.clone().unwrap_or_else(|| "File".to_owned());

    let mut annotations = BTreeMap::from([
        (names::CONTAINER_HASH.to_owned(), container.hash()),
        (names::RESTART_COUNT.to_owned(), attempt.to_string()),
        (names::TERMINATION_MESSAGE_PATH.to_owned(), path),
        (names::TERMINATION_MESSAGE_POLICY.to_owned(), policy),
        (names::GRACE_PERIOD.to_owned(), termination_grace_seconds(pod).to_string()),
    ]);
    if let Some(role) = role(pod, container) {
        annotations.insert(names::CONTAINER_ROLE.to_owned(), role.to_owned());
    }
    annotations
}

/// Returns the [`names::CONTAINER_ROLE`] of a container that is expected to exit.
fn role(pod: &Pod, container: &PodContainer) -> Option<&'static str> {
    let mut apps = pod.spec.iter().flat_map(|spec| &spec.containers);
    let has_app_image = apps.any(|app| app.image == container.spec.image);
    let mut owners = pod.metadata.owner_references.iter().flatten();
    let is_in_job = owners.any(|owner| owner.kind == "Job" && owner.api_version.starts_with("batch"));
    match container.kind {
        ContainerKind::Init if has_app_image => Some(names::ROLE_INIT_WITH_APP_IMAGE),
        ContainerKind::Init => Some(names::ROLE_INIT),
        ContainerKind::App if is_in_job => Some(names::ROLE_JOB),
        _ => None,
    }
}
