//! Security contexts of pods and containers as the runtime's values.

use std::path::{Component, Path, PathBuf};

use k8s_openapi::api::core::v1::{
    AppArmorProfile, Pod, PodSecurityContext, SELinuxOptions, SeccompProfile, SecurityContext,
};

use super::{apparmor, spec::PodContainer};
use crate::{
    Error, Result,
    seam::{
        Capabilities, ContainerSecurity, ImageStatus, NamespaceMode, Namespaces, SeLinuxLabel,
        SecurityProfile,
    },
};

const MASKED: [&str; 11] = [
    "/proc/asound",
    "/proc/acpi",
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
const READ_ONLY: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];

/// What the node says about seccomp.
#[derive(Debug, Clone, Default)]
pub(crate) struct SeccompRules {
    /// Where the profiles are that pods name.
    pub(crate) folder: PathBuf,
    /// Whether a container that names none gets the runtime's default.
    pub(crate) by_default: bool,
}

/// The pod-level context.
pub(crate) fn pod_context(pod: &Pod) -> PodSecurityContext {
    pod.spec.as_ref().and_then(|s| s.security_context.clone()).unwrap_or_default()
}

/// `supplementalGroupsPolicy: Strict`.
pub(crate) fn has_strict_groups(pod: &Pod) -> bool {
    let context = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    context.is_some_and(|context| context.supplemental_groups_policy.as_deref() == Some("Strict"))
}

/// `hostUsers: false`.
pub(crate) fn has_own_users(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.host_users) == Some(false)
}

/// `seLinuxOptions` as the runtime's value.
pub(crate) fn selinux_label(options: SELinuxOptions) -> SeLinuxLabel {
    let [user, role, kind, level] =
        [options.user, options.role, options.type_, options.level].map(Option::unwrap_or_default);
    let mut label = SeLinuxLabel::default();
    (label.user, label.role, label.kind, label.level) = (user, role, kind, level);
    label
}

/// Which namespaces the pod shares with the host and its containers with each other.
pub(crate) fn namespaces(pod: &Pod) -> Namespaces {
    let spec = super::spec::spec_of(pod);
    let host =
        |on: Option<bool>| if on.unwrap_or_default() { NamespaceMode::Node } else { NamespaceMode::Pod };
    let pid = match (spec.host_pid.unwrap_or_default(), spec.share_process_namespace.unwrap_or_default()) {
        (true, _) => NamespaceMode::Node,
        (false, true) => NamespaceMode::Pod,
        (false, false) => NamespaceMode::Container,
    };
    Namespaces { network: host(spec.host_network), pid, ipc: host(spec.host_ipc) }
}

/// The container's context over the pod's; `target` is the id of the container whose processes it wants to see.
pub(crate) fn container_security(
    pod: &Pod,
    container: &PodContainer,
    image: &ImageStatus,
    target: Option<String>,
    rules: &SeccompRules,
) -> Result<ContainerSecurity> {
    let outer = pod_context(pod);
    let own = container.spec.security_context.clone().unwrap_or_default();
    let run_as_user = own.run_as_user.or(outer.run_as_user);
    verify_non_root(pod, container, &own, &outer, image)?;
    let privileged = own.privileged.unwrap_or_default();
    let mut namespaces = namespaces(pod);
    if let Some(id) = target {
        namespaces.pid = NamespaceMode::Target(id);
    }
    let unmasked = privileged || own.proc_mount.as_deref() == Some("Unmasked");
    let paths =
        |list: &[&str]| if unmasked { Vec::new() } else { list.iter().map(|p| (*p).to_owned()).collect() };
    let mut supplemental_groups = outer.supplemental_groups.clone().unwrap_or_default();
    supplemental_groups.extend(outer.fs_group);
    Ok(ContainerSecurity {
        capabilities: Capabilities {
            add: own.capabilities.as_ref().and_then(|c| c.add.clone()).unwrap_or_default(),
            drop: own.capabilities.as_ref().and_then(|c| c.drop.clone()).unwrap_or_default(),
        },
        privileged,
        run_as_user,
        run_as_group: own.run_as_group.or(outer.run_as_group),
        run_as_username: None,
        supplemental_groups,
        strict_groups: has_strict_groups(pod),
        apparmor_optional: !apparmor::is_asked_for(pod, &container.spec),
        selinux: own.se_linux_options.or(outer.se_linux_options.clone()).map(selinux_label),
        readonly_rootfs: own.read_only_root_filesystem.unwrap_or_default(),
        no_new_privs: own.allow_privilege_escalation == Some(false),
        seccomp: seccomp(own.seccomp_profile.as_ref().or(outer.seccomp_profile.as_ref()), rules)?,
        apparmor: apparmor_profile(apparmor::profile(pod, &container.spec)),
        masked_paths: paths(&MASKED),
        readonly_paths: paths(&READ_ONLY),
        namespaces,
    })
}

/// `runAsNonRoot`, in upstream's words.
fn verify_non_root(
    pod: &Pod,
    container: &PodContainer,
    own: &SecurityContext,
    outer: &PodSecurityContext,
    image: &ImageStatus,
) -> Result<()> {
    if !own.run_as_non_root.or(outer.run_as_non_root).unwrap_or_default() {
        return Ok(());
    }
    let place = format!(
        "(pod: {:?}, container: {})",
        super::spec::full_name(&super::spec::pod_ref(pod)),
        container.name()
    );
    let problem = match (own.run_as_user.or(outer.run_as_user), image.uid()) {
        (Some(0), _) => "container's runAsUser breaks non-root policy".to_owned(),
        (Some(_), _) => return Ok(()),
        (None, Some(0)) => "container has runAsNonRoot and image will run as root".to_owned(),
        (None, Some(_)) => return Ok(()),
        (None, None) => format!(
            "container has runAsNonRoot and image has non-numeric user ({}), cannot verify user is non-root",
            image.user
        ),
    };
    Err(Error::Invalid(format!("{problem} {place}")))
}

fn seccomp(profile: Option<&SeccompProfile>, rules: &SeccompRules) -> Result<SecurityProfile> {
    let Some(profile) = profile else {
        let default = SecurityProfile::RuntimeDefault;
        return Ok(if rules.by_default { default } else { SecurityProfile::Unconfined });
    };
    match (profile.type_.as_str(), profile.localhost_profile.as_deref().unwrap_or_default()) {
        ("Unconfined", _) => Ok(SecurityProfile::Unconfined),
        ("RuntimeDefault", _) => Ok(SecurityProfile::RuntimeDefault),
        ("Localhost", "") => Err(Error::Invalid(
            "localhostProfile must be set if seccompProfile type is Localhost.".to_owned(),
        )),
        ("Localhost", name) => {
            let stays = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
            let path = rules.folder.join(name).display().to_string();
            stays.then_some(SecurityProfile::Localhost(path)).ok_or_else(|| {
                Error::Invalid(format!("seccomp profile {name:?} is not in {}", rules.folder.display()))
            })
        }
        (other, _) => Err(Error::Invalid(format!("unknown seccomp profile type {other:?}"))),
    }
}

fn apparmor_profile(profile: Option<AppArmorProfile>) -> SecurityProfile {
    match profile.map(|profile| (profile.type_, profile.localhost_profile)) {
        Some((kind, _)) if kind == "Unconfined" => SecurityProfile::Unconfined,
        Some((kind, Some(name))) if kind == "Localhost" => SecurityProfile::Localhost(name),
        _ => SecurityProfile::RuntimeDefault,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seccomp_profiles_lie_in_the_nodes_folder() {
        let check = |kind: &str, name: Option<&str>, by_default: bool, expected: Option<SecurityProfile>| {
            let profile = SeccompProfile { type_: kind.into(), localhost_profile: name.map(Into::into) };
            let profile = (!kind.is_empty()).then_some(profile);
            let rules = SeccompRules { folder: "/k/seccomp".into(), by_default };
            assert_eq!(seccomp(profile.as_ref(), &rules).ok(), expected, "{kind} {name:?}");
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
