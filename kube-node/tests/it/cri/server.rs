//! Tests of our CRI client against our CRI server, over a Unix socket.

use std::path::Path;
use std::sync::Arc;

use cri_client::{Client, Error, v1};
use futures::StreamExt;
use kube_node::Clock;
use kube_node::adapter::cri::{CriRuntime, CriServer};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::seam::{Runtime, SandboxFilter};
use kube_node::testing::{RuntimeHarness, runtime_checks};
use tokio::net::{TcpListener, UnixListener};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Serves `runtime` on a socket in `dir` until the guard is dropped.
pub(crate) async fn serve(runtime: Arc<dyn Runtime>, dir: &Path) -> (Client, DropGuard) {
    let path = dir.join("cri.sock");
    let shutdown = CancellationToken::new();
    let socket = UnixListener::bind(&path).unwrap();
    let streams = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = CriServer::new(runtime, Clock::system()).with_pod_cidr_file(dir.join("pod-cidrs"));
    tokio::spawn(server.serve(socket, streams, shutdown.clone()));
    (Client::connect(path, cri_client::Config::default()).await.unwrap(), shutdown.drop_guard())
}

#[tokio::test]
async fn cri_server_passes_runtime_conformance_suite() {
    let dir = tempfile::tempdir().unwrap();
    let direct = crate::fake::harness(dir.path()).await;
    let (client, _server) = serve(direct.runtime.clone(), dir.path()).await;
    let runtime = Arc::new(CriRuntime::from_client(client).await.unwrap());
    runtime_checks().run(&RuntimeHarness { runtime, ..direct }).await;
}

#[tokio::test]
async fn cri_server_provides_events_and_status_for_upstream_kubelet() {
    let dir = tempfile::tempdir().unwrap();
    let (client, _server) = serve(crate::fake::harness(dir.path()).await.runtime, dir.path()).await;
    let mut events = client.container_events().await.unwrap();
    let config = host_network_pod();
    let run = v1::RunPodSandboxRequest { config: Some(config), ..Default::default() };
    let pod_sandbox_id = client.run_pod_sandbox(run.clone()).await.unwrap().pod_sandbox_id;
    let retried = client.run_pod_sandbox(run).await;
    assert!(
        matches!(&retried, Err(Error::Invalid { message, .. }) if message.contains("exists")),
        "{retried:?}"
    );

    let event = events.next().await.unwrap().unwrap();
    assert_eq!(event.container_event_type(), v1::ContainerEventType::ContainerStartedEvent);
    let request = v1::PodSandboxStatusRequest { pod_sandbox_id, verbose: false };
    let status = client.pod_sandbox_status(request).await.unwrap().status;
    assert_eq!(event.pod_sandbox_status, status);
    let namespaces = status.unwrap().linux.unwrap().namespaces.unwrap().options.unwrap();
    assert_eq!(namespaces.network(), v1::NamespaceMode::Node);

    let checkpoint = client.checkpoint_container(Default::default()).await;
    assert!(matches!(checkpoint, Err(Error::Unsupported { .. })), "{checkpoint:?}");
}

#[tokio::test]
async fn cri_server_persists_pod_cidrs_across_restart() {
    let dir = tempfile::tempdir().unwrap();
    let fresh = || Arc::new(FakeRuntime::new(Clock::system(), Vec::new()));
    let (client, server) = serve(fresh(), dir.path()).await;
    let cidr: ipnet::IpNet = "10.7.0.0/24".parse().unwrap();
    CriRuntime::from_client(client).await.unwrap().set_pod_cidrs(&[cidr]).await.unwrap();
    drop(server);
    std::fs::remove_file(dir.path().join("cri.sock")).unwrap();
    let restarted = fresh();
    let (client, _server) = serve(restarted.clone(), dir.path()).await;
    let config = Some(v1::PodSandboxConfig { linux: None, ..host_network_pod() });
    client.run_pod_sandbox(v1::RunPodSandboxRequest { config, ..Default::default() }).await.unwrap();
    let ips = restarted.sandboxes(&SandboxFilter::default()).await.unwrap().remove(0).ips;
    assert!(cidr.contains(&ips[0]), "{ips:?}");
}

fn host_network_pod() -> v1::PodSandboxConfig {
    let namespace_options =
        Some(v1::NamespaceOption { network: v1::NamespaceMode::Node.into(), ..Default::default() });
    let security_context = Some(v1::LinuxSandboxSecurityContext { namespace_options, ..Default::default() });
    v1::PodSandboxConfig {
        metadata: Some(v1::PodSandboxMetadata { name: "web".into(), uid: "1".into(), ..Default::default() }),
        linux: Some(v1::LinuxPodSandboxConfig { security_context, ..Default::default() }),
        ..Default::default()
    }
}
