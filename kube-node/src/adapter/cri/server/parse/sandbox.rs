//! Parses a CRI `PodSandboxConfig`.

use cri_client::v1;

use super::{linux, parse_enum, port, require};
use crate::seam::{
    CgroupDriver, DnsConfig, PodRef, PortMapping, Protocol, Resources, SandboxConfig, SandboxLinux,
};
use crate::{Error, Result};

pub(in super::super) fn sandbox(
    from: v1::PodSandboxConfig,
    runtime_handler: String,
    driver: Option<CgroupDriver>,
) -> Result<SandboxConfig> {
    let v1::PodSandboxMetadata { name, uid, namespace, attempt } = from.metadata.unwrap_or_default();
    require(!name.is_empty() && !uid.is_empty(), "the sandbox's metadata needs a name and a UID")?;
    require(!uid.contains('/'), "the sandbox's UID must not contain a slash")?;
    let v1::DnsConfig { servers, searches, options } = from.dns_config.unwrap_or_default();
    // Skip port mappings without a host port, which the kubelet also sends.
    let ports = from.port_mappings.into_iter().filter(|mapping| mapping.host_port != 0);
    let mut linux = sandbox_linux(from.linux.unwrap_or_default())?;
    linux.cgroup_parent = pod_cgroup(&linux.cgroup_parent, &uid, driver);
    Ok(SandboxConfig {
        pod: PodRef { namespace, name, uid },
        attempt,
        hostname: from.hostname,
        log_dir: from.log_directory.into(),
        dns: DnsConfig { servers, searches, options },
        port_mappings: ports.map(port_mapping).collect::<Result<_>>()?,
        labels: from.labels.into_iter().collect(),
        annotations: from.annotations.into_iter().collect(),
        linux,
        runtime_handler,
    })
}

#[expect(deprecated, reason = "old clients name seccomp profiles by a string")]
fn sandbox_linux(from: v1::LinuxPodSandboxConfig) -> Result<SandboxLinux> {
    let security = from.security_context.unwrap_or_default();
    let namespaces = security.namespace_options.unwrap_or_default();
    Ok(SandboxLinux {
        cgroup_parent: from.cgroup_parent,
        sysctls: from.sysctls.into_iter().collect(),
        namespaces: linux::namespaces(&namespaces)?,
        seccomp: linux::profile(security.seccomp, &security.seccomp_profile_path)?.unwrap_or_default(),
        run_as_user: security.run_as_user.map(|id| id.value),
        run_as_group: security.run_as_group.map(|id| id.value),
        supplemental_groups: security.supplemental_groups,
        privileged: security.privileged,
        // CRI's `resources` sums the containers' limits even if some containers have none, so it cannot serve
        // as the pod's limit.
        resources: Resources::default(),
        overhead: linux::resources(from.overhead.unwrap_or_default())?,
        user_namespace: linux::user_namespace(namespaces.userns_options.as_ref())?,
        selinux: security.selinux_options.map(linux::selinux),
    })
}

/// Returns a cgroup path dedicated to the pod. A runtime may kill every process in the pod's cgroup, and a
/// client may have passed a shared one such as `/system.slice`.
pub(super) fn pod_cgroup(parent: &str, uid: &str, driver: Option<CgroupDriver>) -> String {
    let parent = parent.trim_end_matches('/');
    let pod_dir = format!("pod{uid}");

    // The name of a systemd slice is its whole path: `kubepods-poda_b.slice` stands for `/kubepods/poda-b`.
    let slice = parent.rsplit('/').next().and_then(|name| name.strip_suffix(".slice"));
    let path = match slice {
        Some(slice) if driver == Some(CgroupDriver::Systemd) => {
            slice.split('-').map(|part| format!("/{}", part.replace('_', "-"))).collect()
        }
        _ => parent.to_owned(),
    };

    if path.is_empty() || path.rsplit('/').next() == Some(&pod_dir) {
        path
    } else {
        format!("{path}/{pod_dir}")
    }
}

fn port_mapping(from: v1::PortMapping) -> Result<PortMapping> {
    let protocol = match parse_enum("protocol", from.protocol)? {
        v1::Protocol::Tcp => Protocol::Tcp,
        v1::Protocol::Udp => Protocol::Udp,
        v1::Protocol::Sctp => Protocol::Sctp,
    };
    let host_ip = match from.host_ip.as_str() {
        "" => None,
        text => Some(text.parse().map_err(|_| Error::Invalid(format!("invalid host IP {text:?}")))?),
    };

    Ok(PortMapping {
        protocol,
        container_port: port(from.container_port)?,
        host_port: port(from.host_port)?,
        host_ip,
    })
}
