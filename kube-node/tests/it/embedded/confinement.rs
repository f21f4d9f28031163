//! Tests of seccomp profiles, sysctls, and the shared memory of a pod's containers.

use std::fs;
use std::path::Path;
use std::time::Duration;

use kube_node::Error;
use kube_node::seam::{
    ContainerConfig, NamespaceMode, Runtime, SandboxFilter, SandboxState, SecurityProfile,
};

use super::node::{NodeFixture, shell_container, skip};

/// Writes a seccomp profile on the node and sets it as the container's `Localhost` profile.
fn with_profile(
    node: &NodeFixture,
    name: &str,
    profile: &str,
    mut config: ContainerConfig,
) -> ContainerConfig {
    let path = node.dir.path().join(name);
    fs::write(&path, profile).unwrap();
    config.linux.security.seccomp = SecurityProfile::Localhost(path.display().to_string());
    config
}

/// A seccomp profile that allows everything except `mkdir`, which fails with `ENOSPC`.
const DENY_MKDIR: &str = r#"{"defaultAction": "SCMP_ACT_ALLOW",
    "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 28}]}"#;

#[tokio::test]
async fn as_root_seccomp_profile_applies_to_main_and_exec_processes() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    for (name, user, no_new_privs) in [("root", 0, false), ("user", 33, false), ("sealed", 33, true)] {
        let text = "mkdir /tmp/x; cat /proc/self/status; echo up; sleep 1000";
        let mut config = with_profile(&node, "p.json", DENY_MKDIR, shell_container(name, text));
        config.linux.security.run_as_user = Some(user);
        config.linux.security.no_new_privs = no_new_privs;
        let id = node.run(&pod, config).await;
        node.wait_for_log(&id, "up").await;
        let command = ["sh", "-c", "mkdir /tmp/y; cat /proc/self/status"].map(str::to_owned);
        let output = node.seam().exec_sync(&id, &command, Duration::from_secs(20)).await.unwrap();
        let inside = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let capabilities = if user == 0 { "00000000a80425fb" } else { "0000000000000000" };
        let expected = [
            "No space left on device".to_owned(),
            "Seccomp:\t2".to_owned(),
            format!("NoNewPrivs:\t{}", u8::from(no_new_privs)),
            format!("CapEff:\t{capabilities}"),
            format!("CapPrm:\t{capabilities}"),
        ];
        for text in [node.log(&id).await.join("\n"), inside] {
            for line in &expected {
                assert!(text.contains(line), "{line:?} is in what {name} says: {text}");
            }
        }
    }
    node.finish().await;
}

#[tokio::test]
async fn as_root_seccomp_default_profile_depends_on_capabilities() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let run = async |name: &str, profile: SecurityProfile, privileged: bool, capability: &[&str]| {
        let mut config = shell_container(name, "unshare -U sh -c : 2>/dev/null && echo made || echo refused");
        let security = &mut config.linux.security;
        security.seccomp = profile;
        security.privileged = privileged;
        security.capabilities.add = capability.iter().map(|name| (*name).to_owned()).collect();
        node.output(&pod, config).await.join(" ")
    };
    assert_eq!(run("none", SecurityProfile::Unconfined, false, &[]).await, "made");
    assert_eq!(run("default", SecurityProfile::RuntimeDefault, false, &[]).await, "refused");
    assert_eq!(run("admin", SecurityProfile::RuntimeDefault, false, &["SYS_ADMIN"]).await, "made");
    assert_eq!(run("privileged", SecurityProfile::RuntimeDefault, true, &[]).await, "made");
    node.finish().await;
}

#[tokio::test]
async fn as_root_security_unusable_seccomp_profile_prevents_container_start() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let mut config = shell_container("missing", "true");
    config.linux.security.seccomp = SecurityProfile::Localhost("/no/such.json".to_owned());
    let error = node.runtime.create_container(&pod.0, &config, &pod.1).await.unwrap_err().to_string();
    assert!(error.contains("/no/such.json") && error.contains("No such file"), "{error}");
    let config = with_profile(
        &node,
        "p.json",
        r#"{"defaultAction": "SCMP_ACT_ERRNO"}"#,
        shell_container("mute", "true"),
    );
    let refusal = node.start_error(&pod, config).await;
    assert!(refusal.contains("does not allow execve"), "{refusal}");
    node.finish().await;
}

#[tokio::test]
async fn as_root_security_sandbox_of_older_shim_rejects_container_with_seccomp() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let record = node.dir.path().join("sandboxes").join(&pod.0.0).join("sandbox.json");
    let node = node
        .restart_after(|| {
            let text = fs::read_to_string(&record).unwrap();
            fs::write(&record, text.replace("\"filters\":true,", "")).unwrap();
        })
        .await;
    assert_eq!(node.output(&pod, shell_container("plain", "echo runs")).await, ["runs"]);
    let mut config = shell_container("filtered", "echo runs");
    config.linux.security.seccomp = SecurityProfile::RuntimeDefault;
    let refusal = node.runtime.create_container(&pod.0, &config, &pod.1).await;
    assert!(matches!(refusal, Err(Error::Conflict(_))), "{refusal:?}");
    let left = node.runtime.sandboxes(&SandboxFilter::default()).await.unwrap();
    assert_eq!(left[0].state, SandboxState::NotReady, "the pod gets another one");
    node.finish().await;
}

#[tokio::test]
async fn as_root_security_pod_sysctls_do_not_affect_host() {
    if skip() {
        return;
    }
    const SYSCTL_PATH: &str = "/proc/sys/net/ipv4/ip_unprivileged_port_start";
    let node = NodeFixture::start().await;
    let before = fs::read_to_string(SYSCTL_PATH).unwrap();
    let mut config = node.pod("web");
    config.linux.sysctls.insert("net.ipv4.ip_unprivileged_port_start".into(), "1234".into());
    let id = node.runtime.run_sandbox(&config).await.unwrap();
    assert_eq!(
        node.output(&(id, config.clone()), shell_container("c", &format!("cat {SYSCTL_PATH}"))).await,
        ["1234"]
    );
    // Set the sysctl to the host's current value, so that the host is unchanged even if the sandbox is
    // wrongly accepted.
    config.linux.sysctls.insert("net.ipv4.ip_unprivileged_port_start".into(), before.trim().to_owned());
    config.linux.namespaces.network = NamespaceMode::Node;
    let refusal = node.runtime.run_sandbox(&config).await.unwrap_err().to_string();
    assert!(refusal.contains("not in a separate kernel namespace"), "{refusal}");
    assert_eq!(fs::read_to_string(SYSCTL_PATH).unwrap(), before);
    node.finish().await;
}

#[tokio::test]
async fn as_root_dev_shm_is_shared_within_pod_only() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let other = node.sandbox("other").await;
    let mut writer = shell_container("writer", "echo shared > /dev/shm/file");
    writer.linux.security.run_as_user = Some(33);
    assert!(node.output(&pod, writer).await.is_empty());
    let read_file = "cat /dev/shm/file 2>/dev/null || echo nothing";
    assert_eq!(node.output(&pod, shell_container("reader", read_file)).await, ["shared"]);
    assert_eq!(node.output(&other, shell_container("reader", read_file)).await, ["nothing"]);
    let mut config = node.pod("host");
    config.linux.namespaces.ipc = NamespaceMode::Node;
    let host = (node.runtime.run_sandbox(&config).await.unwrap(), config);
    let name = format!("/dev/shm/{}", host.1.pod.uid);
    fs::write(&name, "host\n").unwrap();
    let seen = node.output(&host, shell_container("c", &format!("cat {name}"))).await;
    fs::remove_file(&name).unwrap();
    assert_eq!(seen, ["host"]);
    assert!(!Path::new("/dev/shm/file").exists());
    node.finish().await;
}
