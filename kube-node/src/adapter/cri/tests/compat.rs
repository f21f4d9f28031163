use cri_client::v1;

use crate::Error;
use crate::adapter::cri::{CgroupDriver, compat};

#[test]
fn cgroup_parent_format_follows_cgroup_driver() {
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
fn cgroup_driver_is_optional_in_runtime_config() {
    let reported = |driver: Option<v1::CgroupDriver>| {
        let linux = driver.map(|driver| v1::LinuxRuntimeConfiguration { cgroup_driver: driver.into() });
        compat::reported_cgroup_driver(&v1::RuntimeConfigResponse { linux })
    };
    assert_eq!(reported(Some(v1::CgroupDriver::Systemd)), Some(CgroupDriver::Systemd));
    assert_eq!(reported(Some(v1::CgroupDriver::Cgroupfs)), Some(CgroupDriver::Cgroupfs));
    assert_eq!(reported(None), None);
}

#[test]
fn cgroup_driver_mismatch_error_mentions_flag() {
    let messages = [
        "runc create failed: expected cgroupsPath to be of format \"slice:prefix:name\" for systemd cgroups",
        "cri-o configured with systemd cgroup manager, but did not receive slice as parent: /kubepods",
        "cri-o configured with cgroupfs cgroup manager, but received systemd slice as parent",
    ];
    for message in messages {
        let error = compat::add_cgroup_driver_hint(Error::Failed(message.to_owned()), CgroupDriver::Cgroupfs)
            .to_string();
        assert!(error.contains("set --cgroup-driver") && error.ends_with(message), "{error}");
    }
    let other = compat::add_cgroup_driver_hint(Error::Failed("no space".to_owned()), CgroupDriver::Cgroupfs);
    assert_eq!(other.to_string(), "no space");
}

#[test]
fn image_user_defaults_to_root() {
    let user = |uid: Option<i64>, name: &str| {
        let uid = uid.map(|value| v1::Int64Value { value });
        compat::image_user(v1::Image { uid, username: name.to_owned(), ..Default::default() })
    };
    assert_eq!(user(Some(33), ""), compat::ImageUser::Uid(33));
    assert_eq!(user(None, "web"), compat::ImageUser::Name("web".to_owned()));
    assert_eq!(user(None, ""), compat::ImageUser::Uid(0), "without any it is root");
}

#[test]
fn user_namespace_and_strict_groups_convert_to_cri() {
    use crate::adapter::cri::{container, sandbox};
    use crate::seam::{ContainerConfig, IdRange, Mount, SandboxConfig};
    let users = IdRange::new(131_072, 65_536);
    let ids = vec![v1::IdMapping { host_id: 131_072, container_id: 0, length: 65_536 }];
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
    let mut converted = container::config(&config);
    container::apply_user_namespace(&mut converted, &config, users);
    assert_eq!([&converted.mounts[0].gid_mappings, &converted.mounts[1].gid_mappings], [&ids, &Vec::new()]);
    let security = converted.linux.unwrap().security_context.unwrap();
    assert_eq!(security.supplemental_groups_policy(), v1::SupplementalGroupsPolicy::Strict);
    assert_eq!(security.namespace_options.unwrap().userns_options, expected);
}

#[test]
fn image_group_is_kept_unless_run_as_group_is_set() {
    let id = |value| Some(v1::Int64Value { value });
    for (user, run_as_group, expected) in [
        ("1", None, (id(1), None)),
        ("1:2", None, (id(1), id(2))),
        ("1:web", None, (None, None)),
        ("1:web", id(3), (id(1), id(3))),
    ] {
        let info = serde_json::json!({"imageSpec": {"config": {"User": user}}});
        let status = v1::ImageStatusResponse {
            image: Some(v1::Image { uid: id(1), ..Default::default() }),
            info: [("info".to_owned(), info.to_string())].into(),
        };
        let mut security = v1::LinuxContainerSecurityContext { run_as_group, ..Default::default() };

        compat::set_image_user(&mut security, status);
        assert_eq!((security.run_as_user, security.run_as_group), expected, "{user}");
    }
}
