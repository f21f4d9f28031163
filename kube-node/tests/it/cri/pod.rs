use std::time::Duration;

use futures::StreamExt;
use kube_node::Error;
use kube_node::adapter::cri::{CgroupDriver, CriConfig, CriRuntime};
use kube_node::seam::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerReason, ContainerState, ContainerStatus,
    ExecRequest, ImageService, NamespaceMode, PodRef, Resources, Runtime, RuntimeEventKind, SandboxConfig,
    SandboxFilter, SandboxId, SandboxState,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::containerd::{Containerd, IMAGE};

const TIMEOUT: Duration = Duration::from_secs(30);

fn sandbox_config(containerd: &Containerd) -> SandboxConfig {
    SandboxConfig {
        pod: PodRef { namespace: "default".into(), name: "web".into(), uid: "uid-1".into() },
        hostname: "web".into(),
        log_dir: containerd.dir.path().join("logs"),
        labels: [("io.kubernetes.pod.uid".to_owned(), "uid-1".to_owned())].into(),
        annotations: [("note".to_owned(), "kept".to_owned())].into(),
        ..SandboxConfig::default()
    }
}

fn shell_container(name: &str, script: &str) -> ContainerConfig {
    let mut config = ContainerConfig {
        name: name.into(),
        image: IMAGE.into(),
        user_image: "busybox".into(),
        command: ["/bin/busybox", "sh", "-c", script].map(String::from).to_vec(),
        log_path: format!("{name}/0.log").into(),
        labels: [("io.kubernetes.container.name".to_owned(), name.to_owned())].into(),
        ..ContainerConfig::default()
    };
    config.linux.security.namespaces.pid = NamespaceMode::Container;
    config
}

async fn run(
    runtime: &dyn Runtime,
    pod: &(SandboxId, SandboxConfig),
    config: &ContainerConfig,
) -> ContainerId {
    let id = runtime.create_container(&pod.0, config, &pod.1).await.unwrap();
    runtime.start_container(&id).await.unwrap();
    id
}

async fn container_status(runtime: &dyn Runtime, id: &ContainerId) -> ContainerStatus {
    runtime.containers(&ContainerFilter::by_id(id.clone())).await.unwrap().remove(0)
}

/// Waits for the container's exit event, and returns its status.
async fn wait_for_exit(runtime: &dyn Runtime, id: &ContainerId) -> ContainerStatus {
    let mut events = runtime.events();
    let wait = async {
        while container_status(runtime, id).await.state != ContainerState::Exited {
            while events.next().await.unwrap().kind != RuntimeEventKind::ContainerExited(id.clone()) {}
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap();
    container_status(runtime, id).await
}

/// All checks share one containerd, because starting it takes longer than the checks themselves.
#[tokio::test]
async fn as_root_cri_runs_full_pod_lifecycle_in_containerd() {
    let Some(containerd) = Containerd::start().await else { return };
    let runtime: &dyn Runtime = &containerd.runtime;
    let config = sandbox_config(&containerd);
    let pod = (runtime.run_sandbox(&config).await.unwrap(), config);
    check_sandbox_is_listed(runtime, &pod.0).await;
    check_logs_and_exit_code(runtime, &pod).await;
    check_start_error(runtime, &pod).await;
    check_attach(runtime, &pod).await;
    check_port_forward(runtime, &pod).await;
    check_run_as_group_without_user(runtime, &pod).await;
    check_cgroup_driver_mismatch(&containerd.runtime).await;
    check_pod_cgroup_limits(&containerd).await;

    let long =
        run(runtime, &pod, &shell_container("long", "trap 'exit 9' TERM; while :; do sleep 0.1; done")).await;
    check_exec_sync(runtime, &long).await;
    check_exec_stdin_and_exit_code(runtime, &long).await;
    check_dropped_session_kills_exec(runtime, &long).await;
    check_conflict_and_not_found_errors(runtime, &pod, &long).await;
    assert_eq!(
        runtime.stats(&ContainerFilter::by_id(long.clone()), kube_node::seam::StatsScope::All).await.unwrap()
            [0]
        .id,
        long
    );
    runtime.reopen_log(&long).await.unwrap();
    runtime.set_pod_cidrs(&["10.214.0.0/24".parse().unwrap()]).await.unwrap();
    let info = runtime.info().await.unwrap();
    assert!(info.name == "containerd" && info.ready && info.network_ready, "{info:?}");
    runtime.stop_container(&long, Duration::from_secs(20), None).await.unwrap();
    assert_eq!(wait_for_exit(runtime, &long).await.exit_code, 9);
    check_stop_and_remove_are_idempotent(runtime, &pod.0, &long).await;
    check_image_service(runtime).await;
}

async fn check_sandbox_is_listed(runtime: &dyn Runtime, id: &SandboxId) {
    let listed = runtime.sandboxes(&SandboxFilter::of_pod("uid-1")).await.unwrap();
    assert_eq!((listed.len(), &listed[0].id, listed[0].state), (1, id, SandboxState::Ready));
    assert_eq!((listed[0].pod.name.as_str(), listed[0].annotations["note"].as_str()), ("web", "kept"));
    assert!(listed[0].ips[0].to_string().starts_with("10.214.0."), "{listed:?}");
    assert!(runtime.sandboxes(&SandboxFilter::of_pod("other")).await.unwrap().is_empty());
}

async fn check_logs_and_exit_code(runtime: &dyn Runtime, pod: &(SandboxId, SandboxConfig)) {
    let id = run(runtime, pod, &shell_container("short", "echo out; echo err >&2; hostname; exit 3")).await;
    let status = wait_for_exit(runtime, &id).await;
    assert_eq!((status.exit_code, status.reason), (3, ContainerReason::Error));
    assert_eq!((&status.sandbox, status.name.as_str()), (&pod.0, "short"));
    assert_eq!(status.labels["io.kubernetes.container.name"], "short");
    assert!(status.started_at.unwrap() <= status.finished_at.unwrap());
    let log = std::fs::read_to_string(&status.log_path).unwrap();
    for line in [" stdout F out\n", " stderr F err\n", " stdout F web\n"] {
        assert!(log.contains(line), "{line:?} is in {log}");
    }
}

async fn check_start_error(runtime: &dyn Runtime, pod: &(SandboxId, SandboxConfig)) {
    let config = ContainerConfig { command: vec!["/no/such".into()], ..shell_container("broken", "") };
    let id = runtime.create_container(&pod.0, &config, &pod.1).await.unwrap();
    let error = runtime.start_container(&id).await.unwrap_err();
    assert!(matches!(&error, Error::Failed(message) if message.contains("no such file")), "{error:?}");
    assert_eq!(container_status(runtime, &id).await.reason, ContainerReason::StartError);
}

async fn check_attach(runtime: &dyn Runtime, pod: &(SandboxId, SandboxConfig)) {
    let config = ContainerConfig {
        stdin: true,
        ..shell_container("attached", "read line; echo got $line; read line; exit 4")
    };
    let id = run(runtime, pod, &config).await;
    let request = ExecRequest { stdin: true, stdout: true, ..ExecRequest::default() };
    let mut session = runtime.attach(&id, request).await.unwrap();
    let mut stdin = session.stdin.take().unwrap();
    stdin.write_all(b"input\n").await.unwrap();
    let mut output = [0; 10];
    session.stdout.as_mut().unwrap().read_exact(&mut output).await.unwrap();
    assert_eq!(&output, b"got input\n");
    // Let the container exit only after reading, because containerd may lose output printed just before the exit.
    stdin.write_all(b"end\n").await.unwrap();
    assert_eq!(session.exit.await.unwrap(), 4);
}

async fn check_port_forward(runtime: &dyn Runtime, pod: &(SandboxId, SandboxConfig)) {
    let server = "echo up; exec /bin/busybox nc -ll -p 8080 -e /bin/busybox cat";
    let id = run(runtime, pod, &shell_container("server", server)).await;
    let response = async {
        loop {
            let mut port = runtime.port_forward(&pod.0, 8080).await.unwrap();
            let _not_yet = port.write_all(b"hello").await;
            // The echo server's response ends only once the client closes its write half.
            let _not_yet = port.shutdown().await;
            let mut response = String::new();
            match port.read_to_string(&mut response).await {
                Ok(_) => return response,
                Err(error) => assert!(error.to_string().contains("connection refused"), "{error}"),
            }
        }
    };
    assert_eq!(tokio::time::timeout(TIMEOUT, response).await.unwrap(), "hello");
    let mut closed_port = runtime.port_forward(&pod.0, 8081).await.unwrap();
    let error = closed_port.read_u8().await.unwrap_err().to_string();
    assert!(error.contains("8081") && error.contains("connection refused"), "{error}");
    runtime.stop_container(&id, Duration::ZERO, None).await.unwrap();
}

async fn check_run_as_group_without_user(runtime: &dyn Runtime, pod: &(SandboxId, SandboxConfig)) {
    let mut config = shell_container("group", "/bin/busybox id -u; /bin/busybox id -g");
    config.linux.security.run_as_group = Some(7);
    let id = run(runtime, pod, &config).await;
    let log = std::fs::read_to_string(wait_for_exit(runtime, &id).await.log_path).unwrap();
    assert!(log.contains(" F 0\n") && log.contains(" F 7\n"), "{log}");
}

async fn check_pod_cgroup_limits(containerd: &Containerd) {
    let runtime: &dyn Runtime = &containerd.runtime;
    let mut config = sandbox_config(containerd);
    let uid = format!("limited-{}", std::process::id());
    config.linux.cgroup_parent = format!("/kubepods/pod{uid}");
    config.pod.uid = uid;
    config.linux.resources.memory_limit = Some(64 << 20);
    let files = [("memory", "memory.limit_in_bytes"), ("", "memory.max")];
    let files = files
        .map(|(hierarchy, file)| format!("/sys/fs/cgroup/{hierarchy}{}/{file}", config.linux.cgroup_parent));
    let limit =
        || files.iter().find_map(|file| std::fs::read_to_string(file).ok()?.trim().parse::<i64>().ok());
    let id = runtime.run_sandbox(&config).await.unwrap();
    assert_eq!(limit(), Some(64 << 20));
    runtime
        .update_sandbox(&id, &Resources { memory_limit: Some(96 << 20), ..Resources::default() })
        .await
        .unwrap();
    assert_eq!(limit(), Some(96 << 20));
    runtime.remove_sandbox(&id).await.unwrap();
    assert_eq!(limit(), None);
}

/// The `systemd` handler of the test's containerd needs systemd, which does not run here, so only the
/// resulting errors can be checked.
async fn check_cgroup_driver_mismatch(runtime: &CriRuntime) {
    let mut config = SandboxConfig { runtime_handler: "systemd".into(), ..SandboxConfig::default() };
    config.pod = PodRef { namespace: "default".into(), name: "slices".into(), uid: "uid-2".into() };
    config.linux.cgroup_parent = "/kubepods/burstable/poduid-2".into();
    config.linux.run_as_group = Some(7);
    let error = runtime.run_sandbox(&config).await.unwrap_err().to_string();
    assert!(error.contains("set --cgroup-driver"), "{error}");
    let mut cri_config = CriConfig::default();
    cri_config.cgroup_driver = CgroupDriver::Systemd;
    let error = runtime.clone().with_config(cri_config).run_sandbox(&config).await.unwrap_err().to_string();
    assert!(error.contains("systemd not running"), "{error}");
}

async fn check_exec_sync(runtime: &dyn Runtime, id: &ContainerId) {
    let command = |script: &str| ["/bin/busybox", "sh", "-c", script].map(String::from).to_vec();
    let output = runtime.exec_sync(id, &command("echo hello; exit 7"), TIMEOUT).await.unwrap();
    assert_eq!((output.stdout.as_slice(), output.exit_code), (b"hello\n".as_slice(), 7));
    let late = runtime.exec_sync(id, &command("sleep 1000"), Duration::from_secs(1)).await.unwrap_err();
    assert!(matches!(late, Error::Deadline(_)), "{late:?}");
}

fn exec_request(script: &str) -> ExecRequest {
    let command = ["/bin/busybox", "sh", "-c", script].map(String::from).to_vec();
    ExecRequest { command, tty: false, stdin: true, stdout: true, stderr: true, timeout: None }
}

async fn check_exec_stdin_and_exit_code(runtime: &dyn Runtime, id: &ContainerId) {
    let mut session = runtime.exec(id, exec_request("read line; echo got $line; exit 5")).await.unwrap();
    session.stdin.as_mut().unwrap().write_all(b"input\n").await.unwrap();
    let mut output = String::new();
    session.stdout.take().unwrap().read_to_string(&mut output).await.unwrap();
    assert_eq!(output, "got input\n");
    assert_eq!(session.exit.await.unwrap(), 5);
}

async fn check_dropped_session_kills_exec(runtime: &dyn Runtime, id: &ContainerId) {
    let mut open =
        runtime.exec(id, exec_request("echo up; read line; echo over > /over; sleep 1000")).await.unwrap();
    let mut output = [0; 3];
    open.stdout.as_mut().unwrap().read_exact(&mut output).await.unwrap();
    let mut stdout = open.stdout.take().unwrap();
    drop(open);
    let ended = tokio::time::timeout(TIMEOUT, stdout.read(&mut output)).await.unwrap();
    assert_eq!(ended.unwrap(), 0, "the connection is closed");
    let listing = ["/bin/busybox", "ps", "-o", "args"].map(String::from);
    let killed = async {
        loop {
            let listed = runtime.exec_sync(id, &listing, TIMEOUT).await.unwrap().stdout;
            if !String::from_utf8_lossy(&listed).contains("read line") {
                return;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, killed).await.unwrap();
}

async fn check_conflict_and_not_found_errors(
    runtime: &dyn Runtime,
    pod: &(SandboxId, SandboxConfig),
    id: &ContainerId,
) {
    let again = runtime.start_container(id).await.unwrap_err();
    assert!(matches!(again, Error::Conflict(_)), "{again:?}");
    let duplicate = runtime.create_container(&pod.0, &shell_container("long", ""), &pod.1).await.unwrap_err();
    assert!(matches!(duplicate, Error::Conflict(_)), "{duplicate:?}");
    let unknown_sandbox = SandboxId("none".into());
    let no_sandbox =
        runtime.create_container(&unknown_sandbox, &shell_container("x", ""), &pod.1).await.unwrap_err();
    assert!(no_sandbox.is_not_found(), "{no_sandbox:?}");
    let missing = runtime.exec(&ContainerId("none".into()), exec_request("")).await.unwrap_err();
    assert!(missing.is_not_found(), "{missing:?}");
}

async fn check_stop_and_remove_are_idempotent(runtime: &dyn Runtime, pod: &SandboxId, id: &ContainerId) {
    let dead = runtime.exec(id, exec_request("")).await.unwrap_err();
    assert!(matches!(dead, Error::Conflict(_)), "{dead:?}");
    for _ in 0..2 {
        runtime.remove_container(id).await.unwrap();
    }
    for _ in 0..2 {
        runtime.stop_sandbox(pod).await.unwrap();
    }
    assert_eq!(runtime.sandboxes(&SandboxFilter::default()).await.unwrap()[0].state, SandboxState::NotReady);
    for _ in 0..2 {
        runtime.remove_sandbox(pod).await.unwrap();
    }
    assert!(runtime.sandboxes(&SandboxFilter::default()).await.unwrap().is_empty());
    assert!(runtime.containers(&ContainerFilter::default()).await.unwrap().is_empty());
    runtime.stop_container(id, Duration::ZERO, None).await.unwrap();
}

async fn check_image_service(runtime: &dyn Runtime) {
    let images: std::sync::Arc<dyn ImageService> = runtime.images();
    let status = images.status(IMAGE).await.unwrap().unwrap();
    assert!(status.repo_tags.contains(&IMAGE.to_owned()) && status.size > 0, "{status:?}");
    assert_eq!(status.uid(), Some(0));
    assert!(images.status("localhost/none:1").await.unwrap().is_none());
    let error = images.pull("localhost:1/none:1", None).await.unwrap_err();
    assert!(matches!(error, Error::Failed(_) | Error::Unavailable { .. }), "{error:?}");
    for _ in 0..2 {
        images.remove(&status.id).await.unwrap();
    }
    assert!(images.list().await.unwrap().is_empty());
}
