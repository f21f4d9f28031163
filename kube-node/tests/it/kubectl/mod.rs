//! Runs unmodified kubectl (and kube-rs for port forwarding) against an API server on loopback, backed by an
//! in-process kubelet with a fake runtime.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod cluster;
mod kube_rs;

use std::process::Stdio;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::PostParams;
use kube_api::User;
use kube_node::runtime::fake::Script;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::Child;

use cluster::SingleNodeCluster;

async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("an answer in time")
}

/// Sends `payload` to an echo port, closes the write half, and returns everything received until EOF.
async fn echo(port: u16, payload: &str) -> String {
    let mut connection = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    connection.write_all(payload.as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    let mut echoed = String::new();
    with_timeout(connection.read_to_string(&mut echoed)).await.unwrap();
    echoed
}

/// The values of `KUBECTL_PORT_FORWARD_WEBSOCKETS`: SPDY tunneled over WebSocket, or plain SPDY as before 1.31.
const WEBSOCKET_MODES: [&str; 2] = ["true", "false"];

/// Starts `kubectl port-forward`, and returns the process and the (local, remote) port pairs that it prints.
async fn start_port_forward(
    cluster: &SingleNodeCluster,
    websockets: &str,
    target: &str,
    count: usize,
) -> (Child, Vec<(u16, u16)>) {
    let mut kubectl = cluster.command(&format!("port-forward --address=127.0.0.1 {target}"));
    kubectl.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", websockets).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut kubectl = kubectl.spawn().unwrap();
    let mut lines = BufReader::new(kubectl.stdout.take().unwrap()).lines();
    let mut ports = Vec::new();
    while ports.len() < count {
        let line = with_timeout(lines.next_line()).await.unwrap().unwrap();
        let (local, remote) =
            line.strip_prefix("Forwarding from 127.0.0.1:").unwrap().split_once(" -> ").unwrap();
        ports.push((local.parse().unwrap(), remote.parse().unwrap()));
    }
    // Keep draining stdout, because kubectl continues to print.
    tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
    (kubectl, ports)
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_port_forward_reaches_pod_and_service() {
    let Some(cluster) = SingleNodeCluster::start().await else { return };
    cluster.run_ok("run web --image=web --port=80").await;
    cluster.run_ok("expose pod web --port=8000 --target-port=81").await;
    cluster.run_ok("wait --for=condition=Ready pod/web --timeout=50s").await;
    for over in WEBSOCKET_MODES {
        let (_kubectl, ports) = start_port_forward(&cluster, over, "pod/web :80 :81", 2).await;
        let many = (0..40).map(|n| {
            let payload = format!("{n} ").repeat(20_000);
            let port = ports[n % 2].0;
            async move { assert!(echo(port, &payload).await == payload, "connection {n}") }
        });
        futures::future::join_all(many).await;
        let (_kubectl, ports) = start_port_forward(&cluster, over, "service/web :8000", 1).await;
        assert_eq!((ports[0].1, echo(ports[0].0, "hello").await.as_str()), (81, "hello"));
        let (mut kubectl, ports) = start_port_forward(&cluster, over, "pod/web :1", 1).await;
        // No payload: if kubectl closed the connection before reading it, the kernel would reset the connection.
        assert_eq!(echo(ports[0].0, "").await, "");
        // `kubectl port-forward` in this version exits after the first error.
        let mut errors = String::new();
        with_timeout(kubectl.stderr.take().unwrap().read_to_string(&mut errors)).await.unwrap();
        assert!(errors.contains("unable to do port forwarding: connection refused"), "{errors}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_logs_explains_why_container_has_no_log() {
    let Some(cluster) = SingleNodeCluster::start().await else { return };
    let broken = Script { pull_error: Some("no such image".into()), ..Script::default() };
    cluster.runtime.script("broken", broken);
    cluster.run_ok("run web --image=broken").await;
    let reason = "--for=jsonpath={.status.containerStatuses[0].state.waiting.reason}=ImagePullBackOff";
    cluster.run_ok(&format!("wait {reason} pod/web --timeout=50s")).await;
    let refused = async |line: &str| cluster.run_err(line).await;
    let waits = "container \"web\" in pod \"web\" is waiting to start: trying and failing to pull image";
    assert_eq!(refused("logs web").await, format!("Error from server (BadRequest): {waits}\n"));
    let previous = "previous terminated container \"web\" in pod \"web\" not found";
    assert_eq!(refused("logs web -p").await, format!("Error from server (BadRequest): {previous}\n"));
    let unknown = "container other is not valid for pod web";
    assert_eq!(refused("logs web -c other").await, format!("error: {unknown}\n"));
    // An unscheduled pod has an empty log, which is not an error.
    let containers = json!([{"name": "c", "image": "web"}]);
    let waits = json!({"metadata": {"name": "waits"}, "spec": {"containers": containers}});
    let client = kube::Client::new(cluster.api.as_user(User::admin()), "default");
    let pods = Api::<Pod>::default_namespaced(client);
    pods.create(&PostParams::default(), &serde_json::from_value(waits).unwrap()).await.unwrap();
    cluster.run_ok("logs waits").await;
}

/// Whether kubectl attaches before or after the command exits, it prints the output once and exits with the
/// command's exit code.
#[tokio::test(flavor = "multi_thread")]
async fn kubectl_run_prints_output_once_and_propagates_exit_code() {
    let Some(cluster) = SingleNodeCluster::start().await else { return };
    for (name, takes) in [("over", 0), ("ends", 150), ("lasts", 3000)] {
        let logs = vec!["said at the start".to_owned()];
        let run_for = Some(Duration::from_millis(takes));
        cluster.runtime.script(name, Script { run_for, exit_code: 3, logs, ..Script::default() });
        let output = cluster.run(&format!("run {name} --image={name} --restart=Never --rm -i")).await;
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(3), "{name}: {errors}");
        assert!(!errors.contains("warning"), "{name}: {errors}");
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert_eq!(stdout.matches("said at the start").count(), 1, "{name}: {stdout}");
    }
}
