use kube_node_host::oci::Memory;
use kube_node_seam::{Mount, Resources, SecurityProfile};

use super::mounts::{mounts, oci_mount};
use super::*;

fn inputs<'a>(
    config: &'a ContainerConfig,
    image: &'a ImageConfig,
    identity: &'a ResolvedContainerUser,
) -> OciSpecInputs<'a> {
    OciSpecInputs {
        config,
        image,
        identity,
        hostname: "web-1",
        cgroup: "/kubepods/pod1/c",
        sandbox_dir: Path::new("/data/sandboxes/s"),
        pid_namespace: None,
        own_capabilities: CapabilitySet::all(),
        cgroup_v2: false,
        shm: Some("/data/sandboxes/s/shm".into()),
        storage: OciMountInputs { volumes: Some("/data/c/volumes".into()), ..OciMountInputs::default() },
    }
}

#[test]
fn container_command_overrides_image_entrypoint() {
    let image = ImageConfig { entrypoint: vec!["e".into()], cmd: vec!["c".into()], ..ImageConfig::default() };
    for (command, args, expected) in [
        (vec![], vec![], vec!["e", "c"]),
        (vec![], vec!["a"], vec!["e", "a"]),
        (vec!["x"], vec![], vec!["x"]),
        (vec!["x"], vec!["a"], vec!["x", "a"]),
    ] {
        let list = |words: Vec<&str>| words.into_iter().map(str::to_owned).collect();
        let config =
            ContainerConfig { command: list(command), args: list(args), ..ContainerConfig::default() };
        assert_eq!(arguments(&config, &image), expected);
    }
}

#[test]
fn container_env_overrides_image_env() {
    let image = ImageConfig { env: vec!["A=1".into(), "B=2".into()], ..ImageConfig::default() };
    let config = ContainerConfig { envs: vec![("B".into(), "3=4".into())], ..ContainerConfig::default() };
    let env = environment(&inputs(&config, &image, &ResolvedContainerUser::default()));
    assert_eq!(env, [&format!("PATH={DEFAULT_PATH}"), "HOSTNAME=web-1", "A=1", "B=3=4"]);
}

#[test]
fn default_home_follows_cdi_variables() {
    let image = ImageConfig { cmd: vec!["env".into()], ..ImageConfig::default() };
    let identity = ResolvedContainerUser { home: "/srv".into(), ..ResolvedContainerUser::default() };
    for (home, expected) in [
        (None, ["GPU=0", "HOME=/srv"]),
        (Some(""), ["GPU=0", "HOME=/srv"]),
        (Some("/a"), ["HOME=/a", "GPU=0"]),
    ] {
        let envs = Vec::from_iter(home.map(|home| ("HOME".to_owned(), home.to_owned())));
        let config = ContainerConfig { envs, ..ContainerConfig::default() };
        let edits: ContainerEdits = serde_json::from_str(r#"{"env": ["GPU=0"]}"#).unwrap();
        let spec = build_with_edits(&inputs(&config, &image, &identity), edits).unwrap();
        assert_eq!(spec.process.env[2..], expected, "{home:?}");
    }
}

#[test]
fn pod_mount_replaces_default_mount() {
    let mount = Mount {
        host_path: "/x".into(),
        container_path: "/dev/shm".into(),
        read_only: true,
        ..Mount::default()
    };
    let config = ContainerConfig { mounts: vec![mount], ..ContainerConfig::default() };
    let image = ImageConfig::default();
    let identity = ResolvedContainerUser::default();
    let mounts = mounts(&inputs(&config, &image, &identity));
    let shm: Vec<&oci::Mount> =
        mounts.iter().filter(|mount| mount.destination == Path::new("/dev/shm")).collect();
    assert_eq!(shm, [&oci_mount("/dev/shm", "bind", "/x", &["rbind", "rprivate", "ro"])]);
}

#[test]
fn parent_directory_is_mounted_before_nested_mounts() {
    let mount = |path: &str| Mount { container_path: path.into(), ..Mount::default() };
    let config = ContainerConfig {
        mounts: vec![mount("/data/x"), mount("/data"), mount("/dev")],
        ..ContainerConfig::default()
    };
    let image = ImageConfig::default();
    let identity = ResolvedContainerUser::default();
    let mounts = mounts(&inputs(&config, &image, &identity));
    let at = |path: &str| mounts.iter().position(|mount| mount.destination == Path::new(path)).unwrap();
    assert!(at("/data") < at("/data/x") && at("/dev") < at("/dev/shm"));
}

#[test]
fn spec_serializes_in_oci_format() {
    let config = ContainerConfig { command: vec!["x".into()], ..ContainerConfig::default() };
    let image = ImageConfig::default();
    let identity = ResolvedContainerUser::default();
    let spec = build(&inputs(&config, &image, &identity)).unwrap();
    let json = serde_json::to_value(&spec).unwrap();
    for (pointer, expected) in [
        ("/ociVersion", "1.0.2".into()),
        ("/process/user/additionalGids", serde_json::json!([])),
        ("/process/noNewPrivileges", false.into()),
        ("/root/path", "rootfs".into()),
        ("/mounts/0/type", "proc".into()),
        ("/linux/namespaces/1", serde_json::json!({"type": "pid"})),
        ("/linux/resources/devices/0", serde_json::json!({"allow": false, "access": "rwm"})),
        ("/linux/resources/devices/1/type", "c".into()),
    ] {
        assert_eq!(json.pointer(pointer), Some(&expected), "{pointer}");
    }
    assert_eq!(serde_json::from_value::<Spec>(json).unwrap(), spec);
}

#[test]
fn seccomp_profile_applies_unless_container_is_privileged() {
    let mut config = ContainerConfig { command: vec!["x".into()], ..ContainerConfig::default() };
    let image = ImageConfig::default();
    let identity = ResolvedContainerUser::default();
    let spec = build(&inputs(&config, &image, &identity)).unwrap();
    let security = &mut config.linux.security;
    assert_eq!(seccomp_filter(&spec, security).unwrap(), None);
    security.seccomp = SecurityProfile::RuntimeDefault;
    assert!(seccomp_filter(&spec, security).unwrap().is_some());
    security.seccomp = SecurityProfile::Localhost("/no/such.json".into());
    assert!(seccomp_filter(&spec, security).unwrap_err().to_string().contains("/no/such.json"));
    security.privileged = true;
    assert_eq!(seccomp_filter(&spec, security).unwrap(), None);
}

#[test]
fn memory_limit_covers_memory_plus_swap() {
    let limited = limits(&Resources { memory_limit: Some(7), ..Resources::default() });
    assert_eq!(limited.memory, Memory { limit: Some(7), swap: Some(7) });
    assert_eq!(limits(&Resources::default()).memory, Memory::default());
}

#[test]
fn image_volumes_are_created_only_outside_other_mounts() {
    let declared = ["/data", "data/", "/a/../../b", "/", "/pod", "/pod/inner", "/proc/x"];
    let volumes = declared.map(|path| (path.to_owned(), serde_json::json!({}))).into();
    let image = ImageConfig { volumes, ..ImageConfig::default() };
    let config = ContainerConfig {
        mounts: vec![Mount { container_path: "/pod".into(), ..Mount::default() }],
        ..ContainerConfig::default()
    };
    let all = mounts(&inputs(&config, &image, &ResolvedContainerUser::default()));
    let made = all.iter().filter(|mount| mount.source.starts_with("/data/c/volumes"));
    assert_eq!(made.map(|mount| &mount.destination).collect::<Vec<_>>(), ["/b", "/data"].map(Path::new));
}

#[test]
fn volume_replaces_kernel_mounts_below_it_unless_it_is_at_the_root() {
    for (path, expected) in [("/", [true, true]), ("/dev", [true, false]), ("/proc", [false, true])] {
        let volume = Mount { container_path: path.into(), ..Mount::default() };
        let config = ContainerConfig { mounts: vec![volume], ..ContainerConfig::default() };
        let image = ImageConfig::default();
        let identity = ResolvedContainerUser::default();
        let mounts = mounts(&inputs(&config, &image, &identity));
        assert_eq!(
            ["proc", "devpts"].map(|kind| mounts.iter().any(|it| it.kind == kind)),
            expected,
            "{path}"
        );
    }
}

#[test]
fn empty_image_entrypoint_is_ignored() {
    let image =
        ImageConfig { entrypoint: vec![String::new()], cmd: vec!["c".into()], ..ImageConfig::default() };
    assert_eq!(arguments(&ContainerConfig::default(), &image), ["c"]);
}

#[test]
fn privileged_container_shares_host_cgroup_namespace_on_v2() {
    for (privileged, has_namespace, mount_type) in [(false, true, "cgroup"), (true, false, "bind")] {
        let mut config = ContainerConfig::default();
        config.linux.security.privileged = privileged;
        let image = ImageConfig::default();
        let identity = ResolvedContainerUser::default();
        let inputs = OciSpecInputs { cgroup_v2: true, ..inputs(&config, &image, &identity) };
        assert_eq!(namespaces(&inputs).iter().any(|it| it.kind == NamespaceKind::Cgroup), has_namespace);
        let mount = mounts(&inputs).into_iter().find(|it| it.destination == Path::new("/sys/fs/cgroup"));
        assert_eq!(mount.unwrap().kind, mount_type);
    }
}

/// Shims of earlier releases read `config.json`, so its keys must not change.
#[test]
fn config_json_has_confinement_only_if_set() {
    let config = ContainerConfig { command: vec!["x".into()], ..ContainerConfig::default() };
    let mut spec =
        build(&inputs(&config, &ImageConfig::default(), &ResolvedContainerUser::default())).unwrap();
    let plain = serde_json::to_value(&spec).unwrap();
    for pointer in ["/hooks", "/process/apparmorProfile", "/linux/seccomp"] {
        assert_eq!(plain.pointer(pointer), None, "{pointer}");
    }

    spec.process.apparmor_profile = Some("mine".into());
    spec.linux.seccomp = seccomp::filter(&SecurityProfile::RuntimeDefault, &[]).unwrap();
    let confined = serde_json::to_value(&spec).unwrap();
    assert_eq!(confined["process"]["apparmorProfile"], "mine");
    assert_eq!(confined["linux"]["seccomp"]["defaultAction"], "SCMP_ACT_ERRNO");
    assert_eq!(serde_json::from_value::<Spec>(confined).unwrap(), spec);
}
