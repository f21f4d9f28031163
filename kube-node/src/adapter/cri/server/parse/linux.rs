//! Parses CRI resource limits, namespace options and security contexts.

use cri_client::v1::{self, security_profile::ProfileType};

use super::{parse_enum, require};
use crate::adapter::cri::linux::resources_from_cri;
use crate::seam::{
    Capabilities, ContainerSecurity, IdRange, NamespaceMode, Namespaces, Resources, SandboxLinux,
    SeLinuxLabel, SecurityProfile,
};
use crate::{Error, Result};

/// The [`Resources::pids_limit`] that lifts the limit.
const UNLIMITED_PIDS: i64 = -1;
/// The prefix of the name of a seccomp or AppArmor profile on the node.
const LOCALHOST_PREFIX: &str = "localhost/";

/// Parses cgroup limits. In CRI, 0 means that a field is unset.
pub(in super::super) fn resources(mut from: v1::LinuxContainerResources) -> Result<Resources> {
    let oom_score_adj = match i32::try_from(from.oom_score_adj) {
        Ok(0) => None,
        Ok(score @ -1000..=1000) => Some(score),
        _ => return Err(Error::Invalid(format!("invalid oom_score_adj {}", from.oom_score_adj))),
    };

    // Move `pids.max` from `unified` to the typed field, which also works with cgroup v1.
    let pids_limit = match from.unified.remove("pids.max").as_deref() {
        None => None,
        Some("max") => Some(UNLIMITED_PIDS),
        Some(text) => {
            Some(text.parse::<i64>().map_err(|error| Error::Invalid(format!("pids.max: {error}")))?)
        }
    };

    let cpu_and_memory = resources_from_cri(&from);
    // CRI spells a page size as the kernel does, `2MB`, and Kubernetes as `2Mi`.
    let hugepage_limits =
        from.hugepage_limits.into_iter().map(|pages| (pages.page_size.replace('B', "i"), pages.limit));
    Ok(Resources {
        oom_score_adj,
        cpuset_cpus: from.cpuset_cpus,
        cpuset_mems: from.cpuset_mems,
        hugepage_limits: hugepage_limits.collect(),
        pids_limit,
        unified: from.unified.into_iter().collect(),
        ..cpu_and_memory
    })
}

#[expect(deprecated, reason = "old clients name profiles by a string")]
pub(super) fn security(
    from: v1::LinuxContainerSecurityContext,
    pod: &SandboxLinux,
) -> Result<ContainerSecurity> {
    let capabilities = from.capabilities.unwrap_or_default();
    require(capabilities.add_ambient_capabilities.is_empty(), "ambient capabilities are not supported")?;
    let has_user = from.run_as_user.is_some() || !from.run_as_username.is_empty();
    require(has_user || from.run_as_group.is_none(), "run_as_group needs run_as_user or run_as_username")?;
    let policy = parse_enum("supplemental groups policy", from.supplemental_groups_policy)?;
    let apparmor = profile(from.apparmor, &from.apparmor_profile)?;
    Ok(ContainerSecurity {
        capabilities: Capabilities {
            add: capabilities.add_capabilities,
            drop: capabilities.drop_capabilities,
        },
        privileged: from.privileged,
        run_as_user: from.run_as_user.map(|id| id.value),
        run_as_group: from.run_as_group.map(|id| id.value),
        run_as_username: Some(from.run_as_username).filter(|name| !name.is_empty()),
        supplemental_groups: from.supplemental_groups,
        strict_groups: matches!(policy, v1::SupplementalGroupsPolicy::Strict),
        readonly_rootfs: from.readonly_rootfs,
        no_new_privs: from.no_new_privs,
        seccomp: profile(from.seccomp, &from.seccomp_profile_path)?.unwrap_or_default(),
        apparmor_optional: apparmor.is_none(),
        apparmor: apparmor.unwrap_or(SecurityProfile::RuntimeDefault),
        selinux: from.selinux_options.map(selinux),
        masked_paths: from.masked_paths,
        readonly_paths: from.readonly_paths,
        namespaces: container_namespaces(&from.namespace_options.unwrap_or_default(), pod)?,
    })
}

/// Parses a container's namespace options. The network, IPC and user namespaces are always the sandbox's. The
/// PID mode `POD`, which is the default for an unset field, inherits the sandbox's PID mode.
fn container_namespaces(from: &v1::NamespaceOption, pod: &SandboxLinux) -> Result<Namespaces> {
    let same_users =
        from.userns_options.is_none() || user_namespace(from.userns_options.as_ref())? == pod.user_namespace;
    require(same_users, "the container's user namespace is not its sandbox's")?;
    Ok(match namespaces(from)?.pid {
        NamespaceMode::Pod => pod.namespaces.clone(),
        pid => Namespaces { pid, ..pod.namespaces.clone() },
    })
}

pub(super) fn namespaces(from: &v1::NamespaceOption) -> Result<Namespaces> {
    Ok(Namespaces {
        network: namespace_mode(from.network, &from.target_id)?,
        pid: namespace_mode(from.pid, &from.target_id)?,
        ipc: namespace_mode(from.ipc, &from.target_id)?,
    })
}

fn namespace_mode(value: i32, target_id: &str) -> Result<NamespaceMode> {
    Ok(match parse_enum("namespace mode", value)? {
        v1::NamespaceMode::Pod => NamespaceMode::Pod,
        v1::NamespaceMode::Container => NamespaceMode::Container,
        v1::NamespaceMode::Node => NamespaceMode::Node,
        v1::NamespaceMode::Target => NamespaceMode::Target(target_id.to_owned()),
    })
}

/// Returns the ID range of a user namespace, or `None` for the host's namespace.
pub(super) fn user_namespace(from: Option<&v1::UserNamespace>) -> Result<Option<IdRange>> {
    let Some(from) = from else { return Ok(None) };
    let mode: v1::NamespaceMode = parse_enum("user namespace mode", from.mode)?;
    let ids = id_range(&from.uids, &from.gids)?;

    let expected_mode = if ids.is_some() { v1::NamespaceMode::Pod } else { v1::NamespaceMode::Node };
    require(mode == expected_mode, "a user namespace has the mode POD with ID mappings, or NODE without")?;
    Ok(ids)
}

/// Parses ID mappings into the single range that the `Runtime` trait can express, or `None` if there are none.
pub(super) fn id_range(uids: &[v1::IdMapping], gids: &[v1::IdMapping]) -> Result<Option<IdRange>> {
    match uids {
        [] if gids.is_empty() => Ok(None),
        [ids] if uids == gids && ids.container_id == 0 && ids.length > 0 => {
            Ok(Some(IdRange::new(ids.host_id, ids.length)))
        }
        _ => Err(Error::Invalid("ID mappings must be one range from 0, the same for UIDs and GIDs".into())),
    }
}

/// Parses a seccomp or AppArmor profile from its message, falling back to the deprecated string field.
/// Returns `None` if neither is set.
pub(super) fn profile(
    message: Option<v1::SecurityProfile>,
    deprecated: &str,
) -> Result<Option<SecurityProfile>> {
    let Some(message) = message else { return deprecated_profile(deprecated) };
    let profile = match parse_enum("profile type", message.profile_type)? {
        ProfileType::RuntimeDefault => SecurityProfile::RuntimeDefault,
        ProfileType::Unconfined => SecurityProfile::Unconfined,
        ProfileType::Localhost => {
            SecurityProfile::Localhost(message.localhost_ref.trim_prefix(LOCALHOST_PREFIX).to_owned())
        }
    };
    Ok(Some(profile))
}

fn deprecated_profile(text: &str) -> Result<Option<SecurityProfile>> {
    if let Some(name) = text.strip_prefix(LOCALHOST_PREFIX) {
        return Ok(Some(SecurityProfile::Localhost(name.to_owned())));
    }
    match text {
        "" => Ok(None),
        "runtime/default" | "docker/default" => Ok(Some(SecurityProfile::RuntimeDefault)),
        "unconfined" => Ok(Some(SecurityProfile::Unconfined)),
        _ => Err(Error::Invalid(format!("unknown profile {text:?}"))),
    }
}

pub(super) fn selinux(from: v1::SeLinuxOption) -> SeLinuxLabel {
    let mut label = SeLinuxLabel::default();
    label.user = from.user;
    label.role = from.role;
    label.kind = from.r#type;
    label.level = from.level;
    label
}
