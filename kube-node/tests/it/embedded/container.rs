//! Tests of the container lifecycle in the embedded runtime.

use std::os::unix::process::CommandExt;
use std::sync::Arc;
use std::time::Duration;

use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
use kube_node::seam::{ContainerReason, ContainerState, Mount, NamespaceMode, Resources, Runtime};

use super::node::{NodeFixture, shell_container, skip};

#[tokio::test]
async fn as_root_container_output_and_exit_code_are_recorded() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node
        .run(&pod, shell_container("c", "echo out; echo err >&2; hostname; id -u; printf tail; exit 3"))
        .await;
    let status = node.wait_for_exit(&id).await;
    assert_eq!((status.exit_code, status.reason), (3, ContainerReason::Error));
    assert!(status.finished_at >= status.started_at);
    let log = node.log(&id).await;
    for line in ["stdout F out", "stderr F err", "stdout F web", "stdout F 0", "stdout P tail"] {
        assert!(log.contains(&line.to_owned()), "{line:?} is in {log:?}");
    }
    node.finish().await;
}

#[tokio::test]
async fn as_root_missing_command_is_start_error() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let mut config = shell_container("c", "");
    config.command = vec!["/no/such/program".into()];
    let id = node.runtime.create_container(&pod.0, &config, &pod.1).await.unwrap();
    let error = node.runtime.start_container(&id).await.unwrap_err().to_string();
    assert!(error.contains("/no/such/program"), "{error}");
    let status = node.status(&id).await;
    assert_eq!(
        (status.state, status.exit_code, status.reason),
        (ContainerState::Exited, 128, ContainerReason::StartError)
    );
    node.finish().await;
}

#[tokio::test]
async fn as_root_container_over_memory_limit_is_oom_killed() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    // `tail` buffers a whole line, and `/dev/zero` has no newline, so memory use grows without bound.
    let mut config = shell_container("c", "exec tail -n 1 /dev/zero");
    config.linux.resources.memory_limit = Some(16 << 20);
    config.linux.resources.oom_score_adj = Some(-997);
    let id = node.run(&pod, config).await;
    let status = node.wait_for_exit(&id).await;
    assert_eq!((status.exit_code, status.reason), (137, ContainerReason::OomKilled));
    node.finish().await;
}

#[tokio::test]
async fn as_root_pod_cpu_limit_is_lowered_below_that_of_exited_container() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let quota = |quota| Resources { cpu_quota: Some(quota), ..Resources::default() };
    let mut config = shell_container("c", "true");
    config.linux.resources = quota(50_000);
    node.wait_for_exit(&node.run(&pod, config).await).await;
    node.seam().update_sandbox(&pod.0, &quota(10_000)).await.unwrap();
    node.finish().await;
}

#[tokio::test]
async fn as_root_stop_sends_sigterm_then_kills_after_grace_period() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let graceful = node
        .run(&pod, shell_container("polite", "trap 'exit 7' TERM; echo up; while :; do sleep 0.02; done"))
        .await;
    node.wait_for_log(&graceful, "up").await;
    node.runtime.stop_container(&graceful, Duration::from_secs(20), None).await.unwrap();
    assert_eq!(node.status(&graceful).await.exit_code, 7);
    let ignores_sigterm =
        node.run(&pod, shell_container("deaf", "trap '' TERM; echo up; while :; do sleep 0.02; done")).await;
    node.wait_for_log(&ignores_sigterm, "up").await;
    node.runtime.stop_container(&ignores_sigterm, Duration::from_millis(100), None).await.unwrap();
    assert_eq!(node.status(&ignores_sigterm).await.exit_code, 137);
    // Stopping an exited container again is a no-op.
    node.runtime.stop_container(&ignores_sigterm, Duration::ZERO, None).await.unwrap();
    node.finish().await;
}

#[tokio::test]
async fn as_root_security_context_applies_to_container_process() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let mut config = shell_container(
        "c",
        "id -u; id -g; touch /x || echo readonly; cat /proc/self/status; cat /etc/resolv.conf /data/file; touch /data/y || echo ro2",
    );
    let data = node.dir.path().join("volume");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("file"), "content\n").unwrap();
    config.mounts =
        vec![Mount { host_path: data, container_path: "/data".into(), read_only: true, ..Mount::default() }];
    let security = &mut config.linux.security;
    security.run_as_username = Some("web".into());
    security.readonly_rootfs = true;
    security.no_new_privs = true;
    security.capabilities.drop = vec!["ALL".into()];
    let id = node.run(&pod, config).await;
    node.wait_for_exit(&id).await;
    let log = node.log(&id).await;
    for line in [
        "F 33",
        "F readonly",
        "F content",
        "F ro2",
        "NoNewPrivs:\t1",
        "CapBnd:\t0000000000000000",
        "CapEff:\t0000000000000000",
    ] {
        assert!(log.iter().any(|entry| entry.ends_with(line)), "{line:?} is in {log:#?}");
    }
    node.finish().await;
}

#[tokio::test]
async fn as_root_shared_pid_namespace_shows_sibling_processes() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let mut config = node.pod("web");
    config.linux.namespaces.pid = NamespaceMode::Pod;
    let pod = (node.runtime.run_sandbox(&config).await.unwrap(), config);
    let mut first = shell_container("first", "echo up; sleep 1000");
    first.linux.security.namespaces.pid = NamespaceMode::Pod;
    let mut second = shell_container(
        "second",
        "cat /proc/1/comm /proc/1/status /proc/*/cmdline; echo root: $(ls -A /proc/1/root).",
    );
    second.linux.security.namespaces.pid = NamespaceMode::Pod;
    let first = node.run(&pod, first).await;
    node.wait_for_log(&first, "up").await;
    let second = node.run(&pod, second).await;
    let status = node.wait_for_exit(&second).await;
    let log = node.log(&second).await.concat();
    assert_eq!(status.exit_code, 0, "{log}");
    assert!(log.contains("sleep") && log.contains("kube-pause"), "{log}");
    // The pause process only holds the namespace, and has no capabilities or files that a container could exploit.
    assert!(log.contains("CapBnd:\t0000000000000000") && log.contains("root: ."), "{log}");
    node.finish().await;
}

#[tokio::test]
async fn as_root_container_stats_report_cpu_pids_and_disk() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node
        .run(&pod, shell_container("c", "dd if=/dev/zero of=/big bs=1024 count=512; echo up; sleep 1000"))
        .await;
    node.wait_for_log(&id, "up").await;
    let stats = node.seam().stats(&Default::default(), kube_node::seam::StatsScope::All).await.unwrap();
    assert_eq!(stats.len(), 1);
    let stats = &stats[0];
    assert!(
        stats.cpu_nanos > 0 && stats.pids >= 1 && stats.writable_layer.used_bytes >= 512 << 10,
        "{stats:?}"
    );
    node.finish().await;
}

#[tokio::test]
async fn embedded_runtime_reports_missing_root() {
    if rustix::process::geteuid().is_root() {
        return rerun_as_nobody("embedded::container::embedded_runtime_reports_missing_root");
    }
    let dir = tempfile::tempdir().unwrap();
    let network = RoutedNetwork::open(NetworkConfig::new(dir.path().to_owned())).unwrap();
    let config = EmbeddedConfig::new(dir.path().to_owned(), Arc::new(network));
    let error = EmbeddedRuntime::open(config).await.unwrap_err();
    assert!(error.to_string().contains("needs root"), "{error}");
}

#[tokio::test]
async fn as_root_removed_image_keeps_layers_while_in_use() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.runtime.create_container(&pod.0, &shell_container("c", "exit 0"), &pod.1).await.unwrap();
    node.runtime.images().remove(super::node::IMAGE).await.unwrap();
    assert!(node.runtime.images().list().await.unwrap().is_empty());
    node.runtime.start_container(&id).await.unwrap();
    assert_eq!(node.wait_for_exit(&id).await.exit_code, 0);
    node.finish().await;
}

#[tokio::test]
async fn as_root_twenty_pods_start_and_stop_concurrently() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let start = tokio::time::Instant::now();
    let pods = (0..20).map(|number| {
        let node = &node;
        async move {
            let pod = node.sandbox(&format!("pod-{number}")).await;
            node.run(&pod, shell_container("c", "echo up; sleep 1000")).await
        }
    });
    let ids = futures::future::join_all(pods).await;
    let took = start.elapsed() / 20;
    #[expect(clippy::print_stderr, reason = "a figure to look at, not a condition")]
    {
        eprintln!("a pod with one container, twenty at once: {took:?} each");
    }
    for id in &ids {
        node.wait_for_log(id, "up").await;
    }
    node.finish().await;
}

/// Runs a test of this binary in a child process as the user `nobody`.
fn rerun_as_nobody(test: &str) {
    const NOBODY: u32 = 65_534;
    // Use `/proc/self/exe`, because the binary's real path may contain a directory that only root can enter.
    let mut command = std::process::Command::new("/proc/self/exe");
    let output =
        command.args([test, "--exact"]).uid(NOBODY).gid(NOBODY).env_remove("TMPDIR").output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed;"), "{output:?}");
}
