use kube_node_host::oci::Memory;
use kube_node_seam::{Mount, Resources, SecurityProfile};

use super::mounts::{mounts, special};
use super::*;

fn inputs<'a>(config: &'a ContainerConfig, image: &'a ImageConfig, identity: &'a Identity) -> Inputs<'a> {
    Inputs {
        config,
        image,
        identity,
        hostname: "web-1",
        cgroup: "/kubepods/pod1/c",
        sandbox: Path::new("/data/sandboxes/s"),
        pid_namespace: None,
        own_capabilities: u64::MAX,
        unified: false,
        shm: Some("/data/sandboxes/s/shm".into()),
        storage: Storage { volumes: Some("/data/c/volumes".into()), ..Storage::default() },
    }
}

#[test]
fn the_pods_command_replaces_the_images() {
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
fn the_environment_is_the_images_and_then_the_pods() {
    let image = ImageConfig { env: vec!["A=1".into(), "B=2".into()], ..ImageConfig::default() };
    let config = ContainerConfig { envs: vec![("B".into(), "3=4".into())], ..ContainerConfig::default() };
    let identity = Identity { home: "/srv".into(), ..Identity::default() };
    let env = environment(&inputs(&config, &image, &identity));
    assert_eq!(env, [&format!("PATH={DEFAULT_PATH}"), "HOSTNAME=web-1", "A=1", "B=3=4", "HOME=/srv"]);
}

#[test]
fn a_mount_of_the_pod_replaces_a_standard_one() {
    let mount = Mount {
        host_path: "/x".into(),
        container_path: "/dev/shm".into(),
        read_only: true,
        ..Mount::default()
    };
    let config = ContainerConfig { mounts: vec![mount], ..ContainerConfig::default() };
    let (image, identity) = (ImageConfig::default(), Identity::default());
    let mounts = mounts(&inputs(&config, &image, &identity));
    let shm: Vec<&oci::Mount> =
        mounts.iter().filter(|mount| mount.destination == Path::new("/dev/shm")).collect();
    assert_eq!(shm, [&special("/dev/shm", "bind", "/x", &["rbind", "rprivate", "ro"])]);
}

#[test]
fn a_folder_is_mounted_before_what_is_in_it() {
    let mount = |path: &str| Mount { container_path: path.into(), ..Mount::default() };
    let config = ContainerConfig {
        mounts: vec![mount("/data/x"), mount("/data"), mount("/dev")],
        ..ContainerConfig::default()
    };
    let (image, identity) = (ImageConfig::default(), Identity::default());
    let mounts = mounts(&inputs(&config, &image, &identity));
    let at = |path: &str| mounts.iter().position(|mount| mount.destination == Path::new(path)).unwrap();
    assert!(at("/data") < at("/data/x") && at("/dev") < at("/dev/pts"));
}

#[test]
fn the_specification_is_one_of_oci() {
    let config = ContainerConfig { command: vec!["x".into()], ..ContainerConfig::default() };
    let (image, identity) = (ImageConfig::default(), Identity::default());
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
fn privileged_containers_have_no_filter_and_others_the_one_they_ask_for() {
    let mut config = ContainerConfig { command: vec!["x".into()], ..ContainerConfig::default() };
    let (image, identity) = (ImageConfig::default(), Identity::default());
    let spec = build(&inputs(&config, &image, &identity)).unwrap();
    let security = &mut config.linux.security;
    assert_eq!(filter(&spec, security), Ok(None));
    security.seccomp = SecurityProfile::RuntimeDefault;
    let found = filter(&spec, security).unwrap();
    let json = Seccomp::join(&spec, found.as_ref()).unwrap();
    assert_eq!(
        (serde_json::from_slice::<Spec>(&json).unwrap(), Seccomp::of(&json).unwrap()),
        (spec.clone(), found)
    );
    security.seccomp = SecurityProfile::Localhost("/no/such.json".into());
    assert!(filter(&spec, security).unwrap_err().contains("/no/such.json"));
    security.privileged = true;
    assert_eq!(filter(&spec, security), Ok(None));
}

#[test]
fn a_memory_limit_is_one_of_memory_and_swap() {
    let limited = limits(&Resources { memory_limit: Some(7), ..Resources::default() });
    assert_eq!(limited.memory, Memory { limit: Some(7), swap: Some(7) });
    assert_eq!(limits(&Resources::default()).memory, Memory::default());
}

#[test]
fn an_images_volumes_are_made_where_the_pod_mounts_nothing() {
    let declared = ["/data", "data/", "/a/../../b", "/", "/pod", "/pod/inner", "/proc/x"];
    let volumes = declared.map(|path| (path.to_owned(), serde_json::json!({}))).into();
    let image = ImageConfig { volumes, ..ImageConfig::default() };
    let config = ContainerConfig {
        mounts: vec![Mount { container_path: "/pod".into(), ..Mount::default() }],
        ..ContainerConfig::default()
    };
    let all = mounts(&inputs(&config, &image, &Identity::default()));
    let made = all.iter().filter(|mount| mount.source.starts_with("/data/c/volumes"));
    assert_eq!(made.map(|mount| &mount.destination).collect::<Vec<_>>(), ["/b", "/data"].map(Path::new));
}
