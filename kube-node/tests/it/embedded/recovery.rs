//! Tests of recovery after the kubelet or a pod's shim is killed.

use std::time::Duration;

use futures::StreamExt;
use kube_node::seam::{
    ContainerReason, ContainerState, Mount, Runtime, RuntimeEventKind, SandboxFilter, SandboxState,
};
use test_support::Deadline;

use super::node::{NodeFixture, kill_supervisors, shell_container, skip};

#[tokio::test]
async fn as_root_restarted_kubelet_adopts_running_pods() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let gate = node.dir.path().join("gate");
    std::fs::create_dir(&gate).unwrap();
    let lasting = node.run(&pod, shell_container("lasting", "echo up; while :; do sleep 0.02; done")).await;
    let mut config = shell_container("brief", "while ! test -e /gate/open; do sleep 0.02; done; exit 6");
    config.mounts =
        vec![Mount { host_path: gate.clone(), container_path: "/gate".into(), ..Mount::default() }];
    let brief = node.run(&pod, config).await;
    node.wait_for_log(&lasting, "up").await;
    let before = node.status(&lasting).await;
    let state = node.dir.path().join("sandboxes").join(&pod.0.0).join("state.json");
    let node = node
        .restart_after(|| {
            // The container exits while no kubelet is running, and the shim records the exit code.
            std::fs::write(gate.join("open"), "").unwrap();
            let deadline = Deadline::start();
            while !std::fs::read_to_string(&state).unwrap().contains("\"code\":6") {
                deadline.check();
                std::thread::yield_now();
            }
        })
        .await;
    let status = node.status(&brief).await;
    assert_eq!((status.state, status.exit_code), (ContainerState::Exited, 6));
    assert_eq!(node.status(&lasting).await, before);
    let output =
        node.seam().exec_sync(&lasting, &["hostname".to_owned()], Duration::from_secs(20)).await.unwrap();
    assert_eq!(output.stdout, b"web\n");
    let second = node.run(&pod, shell_container("second", "exit 0")).await;
    assert_eq!(node.wait_for_exit(&second).await.exit_code, 0);
    node.runtime.stop_container(&lasting, Duration::ZERO, None).await.unwrap();
    node.finish().await;
}

#[tokio::test]
async fn as_root_killed_shim_stops_pod_and_emits_event() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "echo up; sleep 1000")).await;
    node.wait_for_log(&id, "up").await;
    let mut events = node.runtime.events();
    kill_supervisors(node.dir.path());
    let gone = async {
        while events.next().await.unwrap().kind != RuntimeEventKind::SandboxChanged(pod.0.clone()) {}
    };
    tokio::time::timeout(Duration::from_secs(20), gone).await.unwrap();
    let status = node.status(&id).await;
    assert_eq!((status.state, status.reason), (ContainerState::Exited, ContainerReason::Error));
    let sandboxes = node.runtime.sandboxes(&SandboxFilter::default()).await.unwrap();
    assert_eq!(sandboxes.iter().map(|sandbox| sandbox.state).collect::<Vec<_>>(), [SandboxState::NotReady]);
    node.finish().await;
}

#[tokio::test]
async fn as_root_container_lifecycle_emits_runtime_events() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let mut events = node.runtime.events();
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "exit 0")).await;
    let expected = [
        RuntimeEventKind::SandboxChanged(pod.0.clone()),
        RuntimeEventKind::ContainerCreated(id.clone()),
        RuntimeEventKind::ContainerStarted(id.clone()),
        RuntimeEventKind::ContainerExited(id.clone()),
    ];
    let mut seen = Vec::new();
    while !expected.iter().all(|kind| seen.contains(kind)) {
        let event = tokio::time::timeout(Duration::from_secs(20), events.next())
            .await
            .expect("every event comes")
            .unwrap();
        assert_eq!(event.pod_uid, pod.1.pod.uid);
        seen.push(event.kind);
    }
    node.finish().await;
}

#[tokio::test]
async fn as_root_reopen_log_continues_in_new_file_after_rotation() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let mut config = shell_container("c", "while read line; do echo $line; done");
    config.stdin = true;
    let id = node.run(&pod, config).await;
    let request = kube_node::seam::ExecRequest { stdin: true, ..Default::default() };
    let mut session = node.seam().attach(&id, request).await.unwrap();
    let mut stdin = session.stdin.take().unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut stdin, b"one\n").await.unwrap();
    node.wait_for_log(&id, "one").await;
    let path = node.status(&id).await.log_path;
    std::fs::rename(&path, path.with_extension("log.1")).unwrap();
    node.seam().reopen_log(&id).await.unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut stdin, b"two\n").await.unwrap();
    node.wait_for_log(&id, "two").await;
    assert!(!node.log(&id).await.iter().any(|line| line.ends_with("one")));
    node.finish().await;
}
