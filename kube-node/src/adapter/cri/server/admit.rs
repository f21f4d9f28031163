//! Rejects requests for features that the runtime does not report as supported. This crate's kubelet checks
//! that itself, but CRI clients expect the runtime to do so.

use kube_node_host::kernel;

use crate::Result;
use crate::pod::isolation::{
    check_runtime_enforces, check_seccomp, check_selinux, first_set, require_apparmor, unsupported_feature,
};
use crate::seam::{ContainerConfig, ContainerSecurity, RuntimeCapabilities, SandboxConfig, SecurityProfile};

/// Fails on the first feature that a sandbox requests and the runtime lacks.
pub(super) fn sandbox(config: &SandboxConfig, supported: &RuntimeCapabilities) -> Result<()> {
    if !config.runtime_handler.is_empty() && supported.handlers.is_none() {
        return Err(unsupported_feature("runtime handlers"));
    }
    if config.linux.user_namespace.is_some() && !supported.user_namespaces {
        return Err(unsupported_feature("user namespaces"));
    }
    Ok(())
}

/// Fails on the first feature that a container requests and the runtime lacks.
pub(super) fn container(config: &ContainerConfig, supported: &RuntimeCapabilities) -> Result<()> {
    let security = &config.linux.security;
    check_selinux(security, supported, kernel::has_selinux)?;
    check_runtime_enforces(&config.linux, non_root_field(security), supported)?;
    check_seccomp(security, supported)?;
    if security.apparmor != SecurityProfile::Unconfined && !security.apparmor_optional {
        require_apparmor(supported)?;
    }
    if security.strict_groups && !supported.strict_groups {
        return Err(unsupported_feature("supplementalGroupsPolicy Strict"));
    }

    if config.mounts.iter().any(|mount| mount.recursive_read_only) && !supported.recursive_read_only {
        return Err(unsupported_feature("recursive read-only mounts"));
    }
    if config.mounts.iter().any(|mount| mount.image.is_some()) && !supported.image_volumes {
        return Err(unsupported_feature("image volumes"));
    }
    if !config.cdi_devices.is_empty() && !supported.cdi_devices {
        return Err(unsupported_feature("CDI devices"));
    }
    Ok(())
}

/// Returns the first field that asks for a user or a group. A kubelet sends the image's user for a pod that names
/// none, so root counts as no request.
fn non_root_field(security: &ContainerSecurity) -> Option<&'static str> {
    let has_username = security.run_as_username.as_deref().is_some_and(|name| !["", "root"].contains(&name));
    first_set(&[
        ("runAsUser", has_username || security.run_as_user.is_some_and(|uid| uid != 0)),
        ("runAsGroup", security.run_as_group.is_some_and(|gid| gid != 0)),
        ("supplementalGroups", !security.supplemental_groups.is_empty()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seam::{IdRange, Mount};

    #[test]
    fn defaults_of_upstream_kubelet_need_no_capability() {
        let mut config = ContainerConfig::default();
        config.linux.security.run_as_user = Some(0);
        config.linux.resources.cpu_shares = Some(2);
        config.linux.resources.cpu_quota = Some(-1);
        config.linux.resources.memory_limit = Some(0);
        container(&config, &RuntimeCapabilities::default()).unwrap();
    }

    #[test]
    fn unsupported_isolation_features_are_rejected() {
        let mutations: [fn(&mut ContainerConfig); 12] = [
            |config| config.linux.security.run_as_user = Some(1000),
            |config| config.linux.security.run_as_username = Some("nobody".into()),
            |config| config.linux.security.run_as_group = Some(1000),
            |config| config.linux.security.supplemental_groups.push(1000),
            |config| config.linux.security.readonly_rootfs = true,
            |config| config.linux.resources.memory_limit = Some(1 << 20),
            |config| config.linux.security.seccomp = SecurityProfile::RuntimeDefault,
            |config| config.linux.security.apparmor = SecurityProfile::Localhost("mine".into()),
            |config| config.linux.security.strict_groups = true,
            |config| config.mounts.push(Mount { recursive_read_only: true, ..Mount::default() }),
            |config| config.mounts.push(Mount { image: Some(Default::default()), ..Mount::default() }),
            |config| config.cdi_devices.push("example.com/gpu=0".into()),
        ];
        container(&ContainerConfig::default(), &RuntimeCapabilities::default()).unwrap();
        for mutate in mutations {
            let mut config = ContainerConfig::default();
            mutate(&mut config);
            assert!(container(&config, &RuntimeCapabilities::default()).is_err(), "{config:?}");
        }
        let mut pod = SandboxConfig::default();
        pod.linux.user_namespace = Some(IdRange::new(65536, 65536));
        assert!(sandbox(&pod, &RuntimeCapabilities::default()).is_err());
    }
}
