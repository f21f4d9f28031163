//! Tests of pods with their own user namespace.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::time::Duration;

use kube_node::seam::{ContainerId, IdRange, Mount, Runtime, SandboxConfig, SandboxId};

use super::node::{NodeFixture, shell_container, skip};

const HOST_ID: u32 = 1 << 24;

/// Starts a sandbox with a user namespace, or returns `None` if the kernel does not support them.
async fn userns_sandbox(node: &NodeFixture) -> Option<(SandboxId, SandboxConfig)> {
    if !node.runtime.capabilities("").await.unwrap().user_namespaces {
        test_support::skip("needs user namespaces");
        return None;
    }
    let mut config = node.pod("web");
    config.linux.user_namespace = Some(IdRange::new(HOST_ID, 65_536));
    config.linux.sysctls.insert("kernel.shm_rmid_forced".into(), "1".into());
    Some((node.runtime.run_sandbox(&config).await.unwrap(), config))
}

async fn exec_output(node: &NodeFixture, id: &ContainerId, text: &str) -> String {
    let command = ["sh", "-c", text].map(str::to_owned);
    let output = node.seam().exec_sync(id, &command, Duration::from_secs(20)).await.unwrap();
    String::from_utf8([output.stdout, output.stderr].concat())
        .unwrap()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

#[tokio::test]
async fn as_root_user_namespace_owns_container_files_but_not_host_files() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let Some(pod) = userns_sandbox(&node).await else { return node.finish().await };
    let mapped = node.dir.path().join("mapped");
    let plain = node.dir.path().join("plain");
    let mut config = shell_container("c", "echo up > /dev/stdout; sleep 1000");
    for (dir, container_path, host_ids) in [(&mapped, "/mapped", false), (&plain, "/mapped/plain", true)] {
        fs::create_dir(dir).unwrap();
        config.mounts.push(Mount {
            host_path: dir.clone(),
            container_path: container_path.into(),
            host_ids,
            ..Mount::default()
        });
    }
    config.linux.security.capabilities.add = vec!["SYS_ADMIN".into()];
    let id = node.run(&pod, config).await;
    node.wait_for_log(&id, "up").await;
    let node = node.restart_after(|| {}).await;
    let map = format!("0 {HOST_ID} 65536");
    for (text, expected) in [
        ("id -u; cat /proc/1/uid_map /proc/self/gid_map", format!("0 {map} {map}").as_str()),
        (
            "for f in / /bin/sh /dev /dev/shm /etc/resolv.conf /mapped; do test -O $f -a -G $f || echo $f; done",
            "",
        ),
        (
            "echo x >> /etc/passwd; echo x > /mapped/file; touch /mapped/plain/file 2>/dev/null || echo denied",
            "denied",
        ),
        ("cat /proc/sys/kernel/shm_rmid_forced /proc/sys/net/ipv4/ping_group_range", "1 0 65535"),
        ("hostname other; hostname", "other"),
        ("mknod /disk b 7 0 2>/dev/null || echo denied", "denied"),
    ] {
        assert_eq!(exec_output(&node, &id, text).await, expected, "{text}");
    }
    assert_eq!(fs::metadata(mapped.join("file")).unwrap().uid(), 0, "any pod can have the volume next");
    node.finish().await;
}

#[tokio::test]
async fn as_root_user_namespace_supports_other_users_and_ttys() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let Some(pod) = userns_sandbox(&node).await else { return node.finish().await };
    let mut config =
        shell_container("web", "id -u; test -O $(tty) && echo own; touch /x 2>/dev/null || echo denied");
    config.tty = true;
    config.linux.security.run_as_user = Some(33);
    let output = node.output(&pod, config).await;
    assert_eq!(output.iter().map(|line| line.trim()).collect::<Vec<_>>(), ["33", "own", "denied"]);
    let mut config = shell_container("far", "true");
    config.linux.security.run_as_user = Some(70_000);
    let error = node.runtime.create_container(&pod.0, &config, &pod.1).await.unwrap_err();
    assert!(error.to_string().contains("ID 70000 is not among the 65536"), "{error}");
    node.finish().await;
}
