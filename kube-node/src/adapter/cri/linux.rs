//! Converts resource limits, namespaces and security profiles to CRI types.

use cri_client::v1;
use kube_node_host::cgroup::resources::page_size;

use crate::seam::{
    Capabilities, ContainerSecurity, ContainerUser, IdRange, NamespaceMode, Namespaces, Resources,
    SeLinuxLabel, SecurityProfile,
};

/// Converts resource limits to CRI. `None` becomes 0, which CRI treats as unspecified.
pub(super) fn resources(from: &Resources) -> v1::LinuxContainerResources {
    let signed = |value: Option<u64>| value.map_or(0, |value| i64::try_from(value).unwrap_or(i64::MAX));
    let hugepage_limits = from
        .hugepage_limits
        .iter()
        .map(|(size, &limit)| v1::HugepageLimit { page_size: page_size(size), limit });
    let mut unified = from.unified.clone();
    if let Some(limit) = from.pids_limit {
        // CRI has no field for the PID limit, so it is sent as a cgroup v2 `unified` entry. It cannot be
        // expressed for cgroup v1.
        let limit = if limit < 0 { "max".to_owned() } else { limit.to_string() };
        unified.entry("pids.max".to_owned()).or_insert(limit);
    }
    v1::LinuxContainerResources {
        cpu_shares: signed(from.cpu_shares),
        cpu_quota: from.cpu_quota.unwrap_or(0),
        cpu_period: signed(from.cpu_period),
        memory_limit_in_bytes: from.memory_limit.unwrap_or(0),
        oom_score_adj: from.oom_score_adj.unwrap_or(0).into(),
        cpuset_cpus: from.cpuset_cpus.clone(),
        cpuset_mems: from.cpuset_mems.clone(),
        hugepage_limits: hugepage_limits.collect(),
        unified: unified.into_iter().collect(),
        ..Default::default()
    }
}

/// Converts a container's CPU and memory limits from CRI. A value of 0 means unset.
pub(super) fn resources_from_cri(from: &v1::LinuxContainerResources) -> Resources {
    Resources {
        cpu_shares: positive(from.cpu_shares),
        cpu_quota: non_zero(from.cpu_quota),
        cpu_period: positive(from.cpu_period),
        memory_limit: non_zero(from.memory_limit_in_bytes),
        ..Resources::default()
    }
}

fn non_zero(value: i64) -> Option<i64> {
    (value != 0).then_some(value)
}

fn positive(value: i64) -> Option<u64> {
    u64::try_from(value).ok().filter(|value| *value > 0)
}

/// Converts a container's security context to CRI.
pub(super) fn container_security(from: &ContainerSecurity) -> v1::LinuxContainerSecurityContext {
    // Omit the user name if a UID is set, since runtimes reject both together.
    let run_as_username = match from.run_as_user {
        Some(_) => String::new(),
        None => from.run_as_username.clone().unwrap_or_default(),
    };
    let groups_policy = if from.strict_groups {
        v1::SupplementalGroupsPolicy::Strict
    } else {
        v1::SupplementalGroupsPolicy::Merge
    };

    v1::LinuxContainerSecurityContext {
        capabilities: Some(capabilities(&from.capabilities)),
        privileged: from.privileged,
        namespace_options: Some(namespaces(&from.namespaces)),
        run_as_user: int64_value(from.run_as_user),
        run_as_group: int64_value(from.run_as_group),
        run_as_username,
        readonly_rootfs: from.readonly_rootfs,
        supplemental_groups: from.supplemental_groups.clone(),
        supplemental_groups_policy: groups_policy.into(),
        selinux_options: from.selinux.as_ref().map(selinux),
        no_new_privs: from.no_new_privs,
        masked_paths: from.masked_paths.clone(),
        readonly_paths: from.readonly_paths.clone(),
        seccomp: Some(profile(&from.seccomp)),
        apparmor: apparmor(&from.apparmor),
        ..Default::default()
    }
}

fn capabilities(from: &Capabilities) -> v1::Capability {
    v1::Capability {
        add_capabilities: from.add.clone(),
        drop_capabilities: from.drop.clone(),
        ..Default::default()
    }
}

/// Wraps a UID or GID for CRI. `None` selects the image's default.
pub(super) fn int64_value(value: Option<i64>) -> Option<v1::Int64Value> {
    value.map(|value| v1::Int64Value { value })
}

/// Converts the network, PID and IPC namespace modes to CRI.
pub(super) fn namespaces(from: &Namespaces) -> v1::NamespaceOption {
    let target_id = match &from.pid {
        NamespaceMode::Target(id) => id.clone(),
        _ => String::new(),
    };
    v1::NamespaceOption {
        network: namespace_mode(&from.network).into(),
        pid: namespace_mode(&from.pid).into(),
        ipc: namespace_mode(&from.ipc).into(),
        target_id,
        ..Default::default()
    }
}

fn namespace_mode(from: &NamespaceMode) -> v1::NamespaceMode {
    match from {
        NamespaceMode::Pod => v1::NamespaceMode::Pod,
        NamespaceMode::Container => v1::NamespaceMode::Container,
        NamespaceMode::Node => v1::NamespaceMode::Node,
        NamespaceMode::Target(_) => v1::NamespaceMode::Target,
    }
}

/// Converts a container's UID, GID and supplemental groups from CRI. Returns `None` if the UID or GID is out of
/// range.
pub(super) fn user(from: &v1::LinuxContainerUser) -> Option<ContainerUser> {
    let mut user = ContainerUser::default();
    user.uid = u32::try_from(from.uid).ok()?;
    user.gid = u32::try_from(from.gid).ok()?;
    user.supplemental_groups =
        from.supplemental_groups.iter().filter_map(|gid| u32::try_from(*gid).ok()).collect();
    Some(user)
}

/// Builds a pod-level user namespace that maps UIDs and GIDs from 0 to the same range on the host.
pub(super) fn user_namespace(range: IdRange) -> v1::UserNamespace {
    let ids = vec![v1::IdMapping { host_id: range.host_id, container_id: 0, length: range.length }];
    v1::UserNamespace { mode: v1::NamespaceMode::Pod.into(), uids: ids.clone(), gids: ids }
}

/// Converts an SELinux label to CRI.
pub(super) fn selinux(from: &SeLinuxLabel) -> v1::SeLinuxOption {
    let SeLinuxLabel { user, role, kind, level, .. } = from.clone();
    v1::SeLinuxOption { user, role, r#type: kind, level }
}

/// Converts a seccomp or AppArmor profile to CRI.
pub(super) fn profile(from: &SecurityProfile) -> v1::SecurityProfile {
    let (kind, localhost_ref) = match from {
        SecurityProfile::Unconfined => (v1::security_profile::ProfileType::Unconfined, String::new()),
        SecurityProfile::RuntimeDefault => (v1::security_profile::ProfileType::RuntimeDefault, String::new()),
        SecurityProfile::Localhost(name) => (v1::security_profile::ProfileType::Localhost, name.clone()),
    };
    v1::SecurityProfile { profile_type: kind.into(), localhost_ref }
}

/// Converts an AppArmor profile to CRI. `RuntimeDefault` is left unset, because runtimes reject an explicit
/// request for it if the kernel has no AppArmor.
fn apparmor(from: &SecurityProfile) -> Option<v1::SecurityProfile> {
    (*from != SecurityProfile::RuntimeDefault).then(|| profile(from))
}
