//! Converts pod and container security contexts to the runtime's types.

use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{
    AppArmorProfile, Pod, PodSecurityContext, SELinuxOptions, SeccompProfile, SecurityContext,
};

use super::{
    apparmor,
    spec::{PodContainer, full_name, pod_ref, spec_of},
};
use crate::{
    Error, Result,
    seam::{
        Capabilities, ContainerSecurity, ImageStatus, NamespaceMode, Namespaces, SeLinuxLabel,
        SecurityProfile,
    },
};

const DEFAULT_MASKED_PATHS: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
/// The default paths, and the thermal throttling counters of this machine's CPUs, which are a side channel.
static MASKED_PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut paths = Vec::from(DEFAULT_MASKED_PATHS.map(str::to_owned));
    if let Ok(counters) = glob::glob("/sys/devices/system/cpu/cpu[0-9]*/thermal_throttle") {
        paths.extend(counters.flatten().map(|path| path.display().to_string()));
    }
    paths
});
const DEFAULT_READONLY_PATHS: [&str; 5] =
    ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// The node's seccomp settings.
#[derive(Debug, Clone, Default)]
pub(crate) struct SeccompSettings {
    /// The directory that holds `Localhost` seccomp profiles.
    pub(crate) profile_dir: PathBuf,
    /// Whether a container without a seccomp profile gets `RuntimeDefault`.
    pub(crate) use_runtime_default: bool,
}

/// Returns the pod's security context, or an empty one.
pub(crate) fn pod_security_context(pod: &Pod) -> PodSecurityContext {
    pod.spec.as_ref().and_then(|s| s.security_context.clone()).unwrap_or_default()
}

/// Returns whether the pod has `supplementalGroupsPolicy: Strict`.
pub(crate) fn has_strict_groups(pod: &Pod) -> bool {
    let context = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    context.is_some_and(|context| context.supplemental_groups_policy.as_deref() == Some("Strict"))
}

/// Returns whether the pod has its own user namespace (`hostUsers: false`).
pub(crate) fn has_user_namespace(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.host_users) == Some(false)
}

/// Converts `seLinuxOptions` to the runtime's SELinux label.
pub(crate) fn selinux_label(options: SELinuxOptions) -> SeLinuxLabel {
    let mut label = SeLinuxLabel::default();
    label.user = options.user.unwrap_or_default();
    label.role = options.role.unwrap_or_default();
    label.kind = options.type_.unwrap_or_default();
    label.level = options.level.unwrap_or_default();
    label
}

/// Returns the pod's `supplementalGroups`, followed by its `fsGroup`.
pub(super) fn supplemental_groups(context: &PodSecurityContext) -> Vec<i64> {
    let mut groups = context.supplemental_groups.clone().unwrap_or_default();
    if let Some(fs_group) = context.fs_group {
        groups.push(fs_group);
    }
    groups
}

/// Returns the pod's network, PID and IPC namespace modes.
pub(crate) fn namespaces(pod: &Pod) -> Namespaces {
    let spec = spec_of(pod);
    let network = if spec.host_network == Some(true) { NamespaceMode::Node } else { NamespaceMode::Pod };
    let ipc = if spec.host_ipc == Some(true) { NamespaceMode::Node } else { NamespaceMode::Pod };
    let pid = if spec.host_pid == Some(true) {
        NamespaceMode::Node
    } else if spec.share_process_namespace == Some(true) {
        NamespaceMode::Pod
    } else {
        NamespaceMode::Container
    };
    Namespaces { network, pid, ipc }
}

/// Merges a container's security context over the pod's. `target` is the ID of the container whose PID
/// namespace an ephemeral container joins.
pub(crate) fn container_security(
    pod: &Pod,
    container: &PodContainer,
    image: &ImageStatus,
    target: Option<String>,
    settings: &SeccompSettings,
) -> Result<ContainerSecurity> {
    let pod_security = pod_security_context(pod);
    let context = container.spec.security_context.clone().unwrap_or_default();
    verify_non_root(pod, container, &context, &pod_security, image)?;

    let seccomp_profile = context.seccomp_profile.as_ref().or(pod_security.seccomp_profile.as_ref());
    let seccomp = seccomp(seccomp_profile, settings)?;

    let mut namespaces = namespaces(pod);
    if let Some(id) = target {
        namespaces.pid = NamespaceMode::Target(id);
    }

    let privileged = context.privileged.unwrap_or_default();
    let is_unmasked = privileged || context.proc_mount.as_deref() == Some("Unmasked");
    let masked_paths = if is_unmasked { Vec::new() } else { MASKED_PATHS.clone() };
    let readonly_paths =
        if is_unmasked { Vec::new() } else { DEFAULT_READONLY_PATHS.map(str::to_owned).into() };

    let capabilities = context.capabilities.unwrap_or_default();
    Ok(ContainerSecurity {
        capabilities: Capabilities {
            add: capabilities.add.unwrap_or_default(),
            drop: capabilities.drop.unwrap_or_default(),
        },
        privileged,
        run_as_user: context.run_as_user.or(pod_security.run_as_user),
        run_as_group: context.run_as_group.or(pod_security.run_as_group),
        run_as_username: None,
        supplemental_groups: supplemental_groups(&pod_security),
        strict_groups: has_strict_groups(pod),
        apparmor_optional: !apparmor::is_requested(pod, &container.spec),
        selinux: context.se_linux_options.or(pod_security.se_linux_options).map(selinux_label),
        readonly_rootfs: context.read_only_root_filesystem.unwrap_or_default(),
        no_new_privs: context.allow_privilege_escalation == Some(false),
        seccomp,
        apparmor: apparmor_profile(apparmor::profile(pod, &container.spec)),
        masked_paths,
        readonly_paths,
        namespaces,
    })
}

/// Enforces `runAsNonRoot`, with upstream's error messages.
fn verify_non_root(
    pod: &Pod,
    container: &PodContainer,
    container_context: &SecurityContext,
    pod_security: &PodSecurityContext,
    image: &ImageStatus,
) -> Result<()> {
    if !container_context.run_as_non_root.or(pod_security.run_as_non_root).unwrap_or_default() {
        return Ok(());
    }

    let location = format!("(pod: {:?}, container: {})", full_name(&pod_ref(pod)), container.name());
    let problem = match (container_context.run_as_user.or(pod_security.run_as_user), image.uid()) {
        (Some(0), _) => "container's runAsUser breaks non-root policy".to_owned(),
        (Some(_), _) => return Ok(()),
        (None, Some(0)) => "container has runAsNonRoot and image will run as root".to_owned(),
        (None, Some(_)) => return Ok(()),
        (None, None) => format!(
            "container has runAsNonRoot and image has non-numeric user ({}), cannot verify user is non-root",
            image.user
        ),
    };
    Err(Error::Invalid(format!("{problem} {location}")))
}

fn seccomp(profile: Option<&SeccompProfile>, settings: &SeccompSettings) -> Result<SecurityProfile> {
    let Some(profile) = profile else {
        let default = SecurityProfile::RuntimeDefault;
        return Ok(if settings.use_runtime_default { default } else { SecurityProfile::Unconfined });
    };
    match (profile.type_.as_str(), profile.localhost_profile.as_deref().unwrap_or_default()) {
        ("Unconfined", _) => Ok(SecurityProfile::Unconfined),
        ("RuntimeDefault", _) => Ok(SecurityProfile::RuntimeDefault),
        ("Localhost", "") => Err(Error::Invalid(
            "localhostProfile must be set if seccompProfile type is Localhost.".to_owned(),
        )),
        ("Localhost", name) => localhost_seccomp_profile(&settings.profile_dir, name),
        (other, _) => Err(Error::Invalid(format!("unknown seccomp profile type {other:?}"))),
    }
}

fn localhost_seccomp_profile(dir: &Path, name: &str) -> Result<SecurityProfile> {
    // An absolute path or `..` would let a pod name any file on the node.
    let is_inside_dir =
        Path::new(name).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    if !is_inside_dir {
        return Err(Error::Invalid(format!("seccomp profile {name:?} is not in {}", dir.display())));
    }
    Ok(SecurityProfile::Localhost(dir.join(name).display().to_string()))
}

fn apparmor_profile(profile: Option<AppArmorProfile>) -> SecurityProfile {
    let Some(profile) = profile else { return SecurityProfile::RuntimeDefault };
    match (profile.type_.as_str(), profile.localhost_profile) {
        ("Unconfined", _) => SecurityProfile::Unconfined,
        ("Localhost", Some(name)) => SecurityProfile::Localhost(name),
        _ => SecurityProfile::RuntimeDefault,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_seccomp_profile_must_stay_in_profile_dir() {
        let check = |kind: &str, name: Option<&str>, by_default: bool, expected: Option<SecurityProfile>| {
            let profile = SeccompProfile { type_: kind.into(), localhost_profile: name.map(Into::into) };
            let profile = (!kind.is_empty()).then_some(profile);
            let settings =
                SeccompSettings { profile_dir: "/k/seccomp".into(), use_runtime_default: by_default };
            assert_eq!(seccomp(profile.as_ref(), &settings).ok(), expected, "{kind} {name:?}");
        };
        check("", None, false, Some(SecurityProfile::Unconfined));
        check("", None, true, Some(SecurityProfile::RuntimeDefault));
        check("Unconfined", None, true, Some(SecurityProfile::Unconfined));
        check("RuntimeDefault", None, false, Some(SecurityProfile::RuntimeDefault));
        check(
            "Localhost",
            Some("a/b.json"),
            false,
            Some(SecurityProfile::Localhost("/k/seccomp/a/b.json".into())),
        );
        for name in [None, Some(""), Some("../x"), Some("a/../../x"), Some("/etc/x")] {
            check("Localhost", name, false, None);
        }
        check("Other", None, false, None);
    }
}
