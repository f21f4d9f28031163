//! Compares what a container sees under the embedded runtime and under containerd.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use kube_node::seam::{
    ContainerConfig, Device, Mount, NamespaceMode, Runtime, SandboxConfig, SecurityProfile,
};
use rustix::fs::{CWD, FileType, Mode, makedev, mknodat};

use super::node::NodeFixture;
use crate::cri::containerd::{Containerd, IMAGE};

/// Prints one fact per line about the container's main process. Hidden mounts are left out, and so are mount
/// sources, which name the runtime's own files, and the type of the root, which is no overlay in the test's containerd.
const PROBE: &str = r#"
tr '\0' '\n' < /proc/1/environ | awk '{ print "env", NR, $0 }'
grep -E '^(Umask|Uid|Gid|Groups|Cap...|NoNewPrivs|Seccomp|SigBlk|SigIgn):' /proc/1/status
sed 's/^/limit /' /proc/1/limits | grep -v 'open files'
awk '$5 != "/" {
    for (hidden in seen) if (index(hidden "/", $5 "/") == 1) delete seen[hidden]
    for (i = 7; $i != "-"; i++);
    seen[$5] = $6 " " $(i + 1)
} END { for (point in seen) print "mount", point, seen[point] }' /proc/1/mountinfo
[ -c /proc/keys ] && echo masked "$(ls /sys/firmware | wc -l)"
awk '$5 == "/" { print "root", substr($6, 1, 2) }' /proc/1/mountinfo
find /dev -xdev \( -type c -o -type b -o -type l \) -exec stat -c 'device %N %F %t:%T %a %u:%g' {} +
for node in /dev/null /dev/card/0 /dev/card/sub/1; do (: < $node) 2>/dev/null && echo opens $node; done
[ "$(readlink /proc/1/ns/cgroup)" = "$1" ] && echo host cgroup namespace
for fd in /proc/1/fd/*; do echo fd $fd; done
echo cwd "$(readlink /proc/1/cwd)" host "$(hostname)" oom "$(cat /proc/1/oom_score_adj)"
cat /sys/fs/cgroup/memory/memory.limit_in_bytes /sys/fs/cgroup/memory.max 2>/dev/null | sed 's/^/memory /'
"#;

/// Returns the configurations to compare. `dir` has the directory `card` with device nodes.
fn cases(dir: &Path) -> Vec<ContainerConfig> {
    let host_mount = |path: &str| Mount {
        host_path: path.into(),
        container_path: path.into(),
        read_only: true,
        ..Mount::default()
    };
    let case = |name: &str, change: &dyn Fn(&mut ContainerConfig)| {
        let mut config =
            ContainerConfig { name: name.into(), image: IMAGE.into(), ..ContainerConfig::default() };
        config.envs =
            [("B", "1"), ("PATH", "/bin:/sbin"), ("A", "2")].map(|(k, v)| (k.into(), v.into())).into();
        config.linux.resources.memory_limit = Some(64 << 20);
        config.linux.resources.oom_score_adj = Some(1000);
        config.linux.security.namespaces.pid = NamespaceMode::Container;
        // The kubelet always mounts this file.
        config.mounts = vec![host_mount("/etc/hosts")];
        change(&mut config);
        config
    };
    vec![
        case("ordinary", &|config| {
            let security = &mut config.linux.security;
            security.masked_paths = ["/proc/keys", "/sys/firmware"].map(String::from).into();
            security.readonly_paths = ["/proc/sys", "/proc/irq"].map(String::from).into();
        }),
        case("privileged", &|config| config.linux.security.privileged = true),
        case("restricted", &|config| {
            let security = &mut config.linux.security;
            (security.run_as_user, security.run_as_group, security.supplemental_groups) =
                (Some(7), Some(8), vec![9]);
            (security.no_new_privs, security.readonly_rootfs) = (true, true);
            security.seccomp = SecurityProfile::RuntimeDefault;
            security.capabilities.add = vec!["KILL".into(), "NET_ADMIN".into()];
            security.capabilities.drop = vec!["ALL".into(), "KILL".into()];
        }),
        case("terminal", &|config| (config.tty, config.working_dir) = (true, "/new/dir".into())),
        case("device-directory", &|config| {
            let (host_path, container_path) = (dir.join("card"), "/dev/card".into());
            config.devices = vec![Device { host_path, container_path, permissions: "r".into() }];
        }),
        case("host-sys", &|config| config.mounts.push(host_mount("/sys"))),
    ]
}

/// Runs each case in one pod, and returns the facts of all, prefixed with the case's name.
async fn observe(
    runtime: &dyn Runtime,
    mut pod: SandboxConfig,
    cases: &[ContainerConfig],
) -> BTreeSet<String> {
    pod.linux.privileged = true;
    let sandbox = runtime.run_sandbox(&pod).await.unwrap();
    let cgroup_namespace = fs::read_link("/proc/self/ns/cgroup").unwrap().display().to_string();
    let probe = ["/bin/busybox", "sh", "-c", PROBE, "probe", &cgroup_namespace].map(String::from);
    let mut facts = BTreeSet::new();
    for config in cases {
        let id = runtime.create_container(&sandbox, config, &pod).await.unwrap();
        runtime.start_container(&id).await.unwrap();
        let output = runtime.exec_sync(&id, &probe, Duration::from_secs(120)).await.unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("CapBnd") && text.contains("mount /proc "), "{}: {output:?}", config.name);
        facts.extend(text.lines().map(|line| format!("{}: {line}", config.name)));
    }
    runtime.stop_sandbox(&sandbox).await.unwrap();
    runtime.remove_sandbox(&sandbox).await.unwrap();
    facts
}

/// Parts of the facts that may differ.
const KNOWN_DIFFERENCES: [&str; 3] = [
    // Other tests attach loop devices meanwhile.
    "/dev/loop",
    // The embedded runtime masks a file with the host's `/dev/null`, and a directory with stricter flags.
    "mount /proc/keys ",
    "mount /sys/firmware ",
];

fn is_known_difference(fact: &str) -> bool {
    // The embedded runtime also makes the tmpfs around the cgroup v1 hierarchies read-only.
    let is_v1_parent = fact.contains("mount /sys/fs/cgroup ") && fact.ends_with(" tmpfs");
    is_v1_parent || KNOWN_DIFFERENCES.iter().any(|part| fact.contains(part))
}

#[tokio::test]
async fn as_root_container_sees_the_same_as_under_containerd() {
    let Some(containerd) = Containerd::start().await else { return };
    let node = NodeFixture::start().await;
    node.runtime.import_images(&containerd.dir.path().join("busybox.tar")).await.unwrap();
    fs::create_dir_all(node.dir.path().join("card/sub")).unwrap();
    // The numbers of `/dev/zero`, under names that only a search of the directory finds.
    for name in ["card/0", "card/sub/1"] {
        let mode = Mode::from_raw_mode(0o640);
        mknodat(CWD, node.dir.path().join(name), FileType::CharacterDevice, mode, makedev(1, 5)).unwrap();
    }
    let cases = cases(node.dir.path());
    let mut pod = node.pod("web");
    let ours = observe(&node.runtime, pod.clone(), &cases).await;
    pod.linux.cgroup_parent.clear();
    let theirs = observe(&containerd.runtime, pod, &cases).await;
    node.finish().await;
    let only = |one: &BTreeSet<String>, other| {
        Vec::from_iter(one.difference(other).filter(|fact| !is_known_difference(fact)).cloned())
    };
    let extra = only(&ours, &theirs);
    let missing = only(&theirs, &ours);
    assert!(
        extra.is_empty() && missing.is_empty(),
        "only embedded: {extra:#?}\nonly containerd: {missing:#?}"
    );
    assert!(ours.contains("ordinary: masked 0"), "{ours:#?}");
    assert!(ours.contains("device-directory: opens /dev/card/sub/1"), "{ours:#?}");
}
