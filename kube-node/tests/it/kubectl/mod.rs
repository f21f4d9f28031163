//! The stock kubectl, and kube-rs for ports, against an API server on loopback, which reaches a kubelet with simulated containers in this process.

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

use cluster::Cluster;

async fn within<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(60), work).await.expect("an answer in time")
}

/// What `said` gets back from a port that sends back what it is sent, until both directions have ended.
async fn echo(port: u16, said: &str) -> String {
    let mut connection = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    connection.write_all(said.as_bytes()).await.unwrap();
    connection.shutdown().await.unwrap();
    let mut answer = String::new();
    within(connection.read_to_string(&mut answer)).await.unwrap();
    answer
}

/// What kubectl can be told to carry ports over: SPDY in the messages of a WebSocket, or SPDY alone as before 1.31.
const OVER_WEBSOCKETS: [&str; 2] = ["true", "false"];

/// Starts forwarding, and the ports here and there of each line that kubectl prints.
async fn forward(cluster: &Cluster, over: &str, what: &str, count: usize) -> (Child, Vec<(u16, u16)>) {
    let mut kubectl = cluster.command(&format!("port-forward --address=127.0.0.1 {what}"));
    kubectl.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", over).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut kubectl = kubectl.spawn().unwrap();
    let mut lines = BufReader::new(kubectl.stdout.take().unwrap()).lines();
    let mut ports = Vec::new();
    while ports.len() < count {
        let line = within(lines.next_line()).await.unwrap().unwrap();
        let (here, there) =
            line.strip_prefix("Forwarding from 127.0.0.1:").unwrap().split_once(" -> ").unwrap();
        ports.push((here.parse().unwrap(), there.parse().unwrap()));
    }
    // It goes on printing.
    tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
    (kubectl, ports)
}

#[tokio::test(flavor = "multi_thread")]
async fn ports_of_a_pod_are_forwarded() {
    let Some(cluster) = Cluster::start().await else { return };
    cluster.ok("run web --image=web --port=80").await;
    cluster.ok("expose pod web --port=8000 --target-port=81").await;
    cluster.ok("wait --for=condition=Ready pod/web --timeout=50s").await;
    for over in OVER_WEBSOCKETS {
        let (_kubectl, ports) = forward(&cluster, over, "pod/web :80 :81", 2).await;
        let many = (0..40).map(|n| {
            let (said, port) = (format!("{n} ").repeat(20_000), ports[n % 2].0);
            async move { assert!(echo(port, &said).await == said, "connection {n}") }
        });
        futures::future::join_all(many).await;
        let (_kubectl, ports) = forward(&cluster, over, "service/web :8000", 1).await;
        assert_eq!((ports[0].1, echo(ports[0].0, "hello").await.as_str()), (81, "hello"));
        let (mut kubectl, ports) = forward(&cluster, over, "pod/web :1", 1).await;
        assert_eq!(echo(ports[0].0, "anybody?").await, "");
        // This kubectl gives up after the first error.
        let mut errors = String::new();
        within(kubectl.stderr.take().unwrap().read_to_string(&mut errors)).await.unwrap();
        assert!(errors.contains("unable to do port forwarding: connection refused"), "{errors}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_that_waits_says_why_it_has_no_log() {
    let Some(cluster) = Cluster::start().await else { return };
    let broken = Script { pull_error: Some("no such image".into()), ..Script::default() };
    cluster.runtime.script("broken", broken);
    cluster.ok("run web --image=broken").await;
    let reason = "--for=jsonpath={.status.containerStatuses[0].state.waiting.reason}=ImagePullBackOff";
    cluster.ok(&format!("wait {reason} pod/web --timeout=50s")).await;
    let refused = async |line: &str| cluster.refused(line).await;
    let waits = "container \"web\" in pod \"web\" is waiting to start: trying and failing to pull image";
    assert_eq!(refused("logs web").await, format!("Error from server (BadRequest): {waits}\n"));
    let previous = "previous terminated container \"web\" in pod \"web\" not found";
    assert_eq!(refused("logs web -p").await, format!("Error from server (BadRequest): {previous}\n"));
    let unknown = "container other is not valid for pod web";
    assert_eq!(refused("logs web -c other").await, format!("error: {unknown}\n"));
    // Where no node has been chosen yet, nothing has been said.
    let containers = json!([{"name": "c", "image": "web"}]);
    let waits = json!({"metadata": {"name": "waits"}, "spec": {"containers": containers}});
    let client = kube::Client::new(cluster.api.as_user(User::admin()), "default");
    let pods = Api::<Pod>::default_namespaced(client);
    pods.create(&PostParams::default(), &serde_json::from_value(waits).unwrap()).await.unwrap();
    cluster.ok("logs waits").await;
}

/// Whether kubectl comes before the end of the command or after it, its output is seen once, and its exit code is kubectl's.
#[tokio::test(flavor = "multi_thread")]
async fn a_command_that_fails_is_seen_once() {
    let Some(cluster) = Cluster::start().await else { return };
    for (name, takes) in [("over", 0), ("ends", 150), ("lasts", 3000)] {
        let logs = vec!["said at the start".to_owned()];
        let run_for = Some(Duration::from_millis(takes));
        cluster.runtime.script(name, Script { run_for, exit_code: 3, logs, ..Script::default() });
        let output = cluster.run(&format!("run {name} --image={name} --restart=Never --rm -i")).await;
        let errors = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(3), "{name}: {errors}");
        assert!(!errors.contains("warning"), "{name}: {errors}");
        let said = String::from_utf8(output.stdout).unwrap();
        assert_eq!(said.matches("said at the start").count(), 1, "{name}: {said}");
    }
}
