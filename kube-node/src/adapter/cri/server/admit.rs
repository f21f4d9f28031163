//! Refuses what a runtime does not say that it honours. Our kubelet checks that itself; over CRI it is the runtime's duty.

use kube_node_host::kernel;

use crate::pod::isolation::check_selinux;
use crate::seam::{ContainerConfig, Isolation, SandboxConfig, SecurityProfile};
use crate::{Error, Result};

pub(super) fn sandbox(config: &SandboxConfig, given: Isolation) -> Result<()> {
    check([
        ("runtime handlers", !config.runtime_handler.is_empty(), given.handlers),
        ("user namespaces", config.linux.user_namespace.is_some(), given.user_namespaces),
    ])
}

pub(super) fn container(config: &ContainerConfig, given: Isolation, knows_cdi: bool) -> Result<()> {
    let (security, mounts) = (&config.linux.security, &config.mounts);
    let confines = |profile| profile != &SecurityProfile::Unconfined;
    check_selinux(security, given, kernel::has_selinux)?;
    check([
        ("seccomp profiles", confines(&security.seccomp) && !security.privileged, given.seccomp),
        ("AppArmor profiles", confines(&security.apparmor) && !security.apparmor_optional, given.apparmor),
        ("supplementalGroupsPolicy Strict", security.strict_groups, given.strict_groups),
        (
            "recursive read-only mounts",
            mounts.iter().any(|one| one.recursive_read_only),
            given.recursive_read_only,
        ),
        ("image volumes", mounts.iter().any(|one| one.image.is_some()), given.image_volumes),
        ("CDI devices", !config.cdi_devices.is_empty(), knows_cdi),
    ])
}

/// Rows of a feature, whether it is asked for, and whether the runtime has it.
fn check<const N: usize>(features: [(&str, bool, bool); N]) -> Result<()> {
    match features.into_iter().find(|(_, is_asked, is_given)| *is_asked && !is_given) {
        Some((feature, ..)) => Err(Error::Invalid(format!("the runtime does not support {feature}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seam::{IdRange, Mount};

    #[test]
    fn a_runtime_that_reports_nothing_gets_no_restriction() {
        let asks: [fn(&mut ContainerConfig); 6] = [
            |config| config.linux.security.seccomp = SecurityProfile::RuntimeDefault,
            |config| config.linux.security.apparmor = SecurityProfile::Localhost("mine".into()),
            |config| config.linux.security.strict_groups = true,
            |config| config.mounts.push(Mount { recursive_read_only: true, ..Mount::default() }),
            |config| config.mounts.push(Mount { image: Some(Default::default()), ..Mount::default() }),
            |config| config.cdi_devices.push("example.com/gpu=0".into()),
        ];
        container(&ContainerConfig::default(), Isolation::default(), false).unwrap();
        for ask in asks {
            let mut config = ContainerConfig::default();
            ask(&mut config);
            assert!(container(&config, Isolation::default(), false).is_err(), "{config:?}");
        }
        let mut pod = SandboxConfig::default();
        pod.linux.user_namespace = Some(IdRange::new(65536, 65536));
        assert!(sandbox(&pod, Isolation::default()).is_err());
    }
}
