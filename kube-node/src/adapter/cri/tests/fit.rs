use cri_client::v1;

use crate::Error;
use crate::adapter::cri::{CgroupDriver, fit};

#[test]
fn a_cgroup_has_the_form_of_its_driver() {
    let pod = "/kubepods/burstable/podaa-bb";
    let slices = "/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-podaa_bb.slice";
    let cases = [
        (CgroupDriver::Cgroupfs, pod, pod),
        (CgroupDriver::Systemd, pod, slices),
        (CgroupDriver::Systemd, "/kubepods/podaa-bb", "/kubepods.slice/kubepods-podaa_bb.slice"),
        (CgroupDriver::Systemd, "", ""),
    ];
    for (driver, parent, expected) in cases {
        assert_eq!(driver.parent(parent), expected, "{driver} {parent}");
    }
    assert_eq!("systemd".parse::<CgroupDriver>().unwrap(), CgroupDriver::Systemd);
    assert!("docker".parse::<CgroupDriver>().is_err());
}

#[test]
fn a_runtime_may_say_its_driver_or_not() {
    let said = |driver: Option<v1::CgroupDriver>| {
        let linux = driver.map(|driver| v1::LinuxRuntimeConfiguration { cgroup_driver: driver.into() });
        fit::said_driver(&v1::RuntimeConfigResponse { linux })
    };
    assert_eq!(said(Some(v1::CgroupDriver::Systemd)), Some(CgroupDriver::Systemd));
    assert_eq!(said(Some(v1::CgroupDriver::Cgroupfs)), Some(CgroupDriver::Cgroupfs));
    assert_eq!(said(None), None);
}

#[test]
fn the_wrong_driver_is_an_error_that_names_the_flag() {
    let refusals = [
        "runc create failed: expected cgroupsPath to be of format \"slice:prefix:name\" for systemd cgroups",
        "cri-o configured with systemd cgroup manager, but did not receive slice as parent: /kubepods",
        "cri-o configured with cgroupfs cgroup manager, but received systemd slice as parent",
    ];
    for refusal in refusals {
        let error = fit::name_driver(Error::Failed(refusal.to_owned()), CgroupDriver::Cgroupfs).to_string();
        assert!(error.contains("set --cgroup-driver") && error.ends_with(refusal), "{error}");
    }
    let other = fit::name_driver(Error::Failed("no space".to_owned()), CgroupDriver::Cgroupfs);
    assert_eq!(other.to_string(), "no space");
}

#[test]
fn an_image_has_a_user() {
    let user = |uid: Option<i64>, name: &str| {
        let uid = uid.map(|value| v1::Int64Value { value });
        let (uid, name) = fit::user_of(v1::Image { uid, username: name.to_owned(), ..Default::default() });
        (uid.map(|uid| uid.value), name)
    };
    assert_eq!(user(Some(33), ""), (Some(33), String::new()));
    assert_eq!(user(None, "web"), (None, "web".to_owned()));
    assert_eq!(user(None, ""), (Some(0), String::new()), "without any it is root");
}

#[test]
fn a_user_namespace_and_strict_groups_reach_the_runtime() {
    use crate::adapter::cri::{container, sandbox};
    use crate::seam::{ContainerConfig, IdRange, Mount, SandboxConfig};
    let (users, ids) = (
        IdRange::new(131_072, 65_536),
        vec![v1::IdMapping { host_id: 131_072, container_id: 0, length: 65_536 }],
    );
    let expected =
        Some(v1::UserNamespace { mode: v1::NamespaceMode::Pod.into(), uids: ids.clone(), gids: ids.clone() });
    let mut pod = SandboxConfig::default();
    pod.linux.user_namespace = Some(users);
    let security = sandbox::config(&pod).linux.unwrap().security_context.unwrap();
    assert_eq!(security.namespace_options.unwrap().userns_options, expected);
    let mut config = ContainerConfig {
        mounts: vec![Mount::default(), Mount { host_ids: true, ..Mount::default() }],
        ..ContainerConfig::default()
    };
    config.linux.security.strict_groups = true;
    let mut made = container::config(&config);
    container::map_ids(&mut made, &config, users);
    assert_eq!([&made.mounts[0].gid_mappings, &made.mounts[1].gid_mappings], [&ids, &Vec::new()]);
    let security = made.linux.unwrap().security_context.unwrap();
    assert_eq!(security.supplemental_groups_policy(), v1::SupplementalGroupsPolicy::Strict);
    assert_eq!(security.namespace_options.unwrap().userns_options, expected);
}
