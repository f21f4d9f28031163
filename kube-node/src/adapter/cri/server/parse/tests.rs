use cri_client::v1;

use super::sandbox::pod_cgroup;
use crate::adapter::cri::{container, sandbox};
use crate::seam::{
    CgroupDriver, ContainerConfig, Device, IdRange, Mount, MountPropagation, NamespaceMode, PortMapping,
    SandboxConfig, SecurityProfile,
};

fn pod() -> SandboxConfig {
    let mut pod =
        SandboxConfig { attempt: 2, hostname: "h".into(), log_dir: "/logs".into(), ..Default::default() };
    pod.pod.name = "web".into();
    pod.pod.uid = "a-b".into();
    pod.dns.servers.push("10.96.0.10".into());
    pod.port_mappings.push(PortMapping {
        container_port: 80,
        host_port: 8080,
        host_ip: "::1".parse().ok(),
        ..Default::default()
    });
    pod.linux.cgroup_parent = "/kubepods/poda-b".into();
    pod.linux.namespaces.pid = NamespaceMode::Container;
    pod.linux.user_namespace = Some(IdRange::new(65536, 65536));
    pod.linux.sysctls.insert("kernel.shmmax".into(), "1".into());
    pod
}

fn web_container() -> ContainerConfig {
    let mut config = ContainerConfig {
        name: "c".into(),
        image: "id".into(),
        user_image: "web".into(),
        ..Default::default()
    };
    let mount = Mount { host_path: "/a".into(), container_path: "/b".into(), ..Default::default() };
    config.mounts = vec![
        Mount { read_only: true, recursive_read_only: true, ..mount.clone() },
        Mount { host_ids: true, propagation: MountPropagation::HostToContainer, ..mount },
    ];
    config.devices.push(Device {
        host_path: "/dev/a".into(),
        container_path: "/dev/b".into(),
        permissions: "r".into(),
    });
    let resources = &mut config.linux.resources;
    let security = &mut config.linux.security;
    resources.pids_limit = Some(7);
    resources.memory_limit = Some(1 << 20);
    resources.oom_score_adj = Some(-997);
    resources.hugepage_limits.insert("2Mi".into(), 0);
    security.run_as_user = Some(1);
    security.run_as_group = Some(2);
    security.strict_groups = true;
    security.seccomp = SecurityProfile::RuntimeDefault;
    security.apparmor = SecurityProfile::Localhost("p".into());
    security.namespaces.pid = NamespaceMode::Target("other".into());
    config
}

fn to_cri(config: &ContainerConfig) -> v1::ContainerConfig {
    let mut cri_config = container::config(config);
    container::apply_user_namespace(&mut cri_config, config, pod().linux.user_namespace.unwrap());
    cri_config
}

#[test]
fn sandbox_and_container_configs_round_trip_through_cri() {
    assert_eq!(super::sandbox(sandbox::config(&pod()), String::new(), None).unwrap(), pod());
    assert_eq!(super::container(to_cri(&web_container()), &pod()).unwrap(), web_container());
}

#[test]
fn pod_cgroup_is_dedicated_child_of_parent() {
    for (parent, driver, expected) in [
        ("", CgroupDriver::Cgroupfs, ""),
        ("/", CgroupDriver::Cgroupfs, ""),
        ("/kubepods/poda-b/", CgroupDriver::Cgroupfs, "/kubepods/poda-b"),
        ("/system.slice", CgroupDriver::Cgroupfs, "/system.slice/poda-b"),
        ("/kubepods.slice/kubepods-poda_b.slice", CgroupDriver::Systemd, "/kubepods/poda-b"),
        ("system.slice", CgroupDriver::Systemd, "/system/poda-b"),
    ] {
        assert_eq!(pod_cgroup(parent, "a-b", Some(driver)), expected, "{parent}");
    }
}

#[test]
fn invalid_or_unsupported_container_config_is_rejected() {
    fn security(config: &mut v1::ContainerConfig) -> &mut v1::LinuxContainerSecurityContext {
        config.linux.as_mut().unwrap().security_context.as_mut().unwrap()
    }
    let check = |change: fn(&mut v1::ContainerConfig), expected: &str| {
        let mut config = to_cri(&web_container());
        change(&mut config);
        let error = super::container(config, &pod()).expect_err(expected).to_string();
        assert!(error.contains(expected), "{error}");
    };
    check(|config| config.metadata = None, "needs a name");
    check(|config| config.image = None, "no image");
    check(|config| config.mounts[0].readonly = false, "recursive read-only needs");
    check(|config| config.mounts[0].host_path = "a".into(), "must be absolute");
    check(|config| config.mounts[0].gid_mappings.clear(), "the same for UIDs and GIDs");
    check(|config| security(config).run_as_user = None, "run_as_group needs");
    check(|config| security(config).supplemental_groups_policy = 9, "unknown supplemental groups policy 9");
    check(
        |config| security(config).capabilities.as_mut().unwrap().add_ambient_capabilities.push("KILL".into()),
        "ambient",
    );
}
