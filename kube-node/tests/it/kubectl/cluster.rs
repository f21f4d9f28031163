use std::net::Ipv4Addr;
use std::process::{Output, Stdio};
use std::sync::Arc;

use async_trait::async_trait;
use http::Request;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use kube_api::node::{Connection, NodeConnector, Target};
use kube_api::pki::{Pki, Subject, kubeconfig};
use kube_api::serve::{ServeConfig, serve, tls_config};
use kube_api::{ApiServer, User};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::server::{AllowedClients, Peer};
use kube_node::{Clock, Config, Kubelet, KubeletServer, PodFilesMode};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::Service;

/// A single-node test cluster that shuts down on drop.
pub(super) struct SingleNodeCluster {
    pub(super) runtime: FakeRuntime,
    pub(super) api: ApiServer,
    dir: tempfile::TempDir,
    _stop: DropGuard,
}

/// Connects the API server to the in-process kubelet. Refuses connections until the kubelet is set.
#[derive(Clone, Default)]
struct KubeletConnector(Arc<OnceCell<KubeletServer>>);

impl std::fmt::Debug for KubeletConnector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KubeletConnector")
    }
}

#[async_trait]
impl NodeConnector for KubeletConnector {
    async fn connect(&self, _: Target) -> std::io::Result<Box<dyn Connection>> {
        let (client_io, server_io) = tokio::io::duplex(64 << 10);
        let mut server = self.0.get().cloned().ok_or(std::io::ErrorKind::ConnectionRefused)?;
        let service = tower::service_fn(move |mut request: Request<Incoming>| {
            let user = "kube-apiserver-kubelet-client".to_owned();
            request.extensions_mut().insert(Peer { user, groups: Vec::new() });
            server.call(request)
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(server_io), TowerToHyperService::new(service))
            .with_upgrades();
        tokio::spawn(connection);
        Ok(Box::new(client_io))
    }
}

impl SingleNodeCluster {
    /// Starts the cluster. Returns `None` if kubectl is missing, and prints the reason for skipping the test
    /// to stderr.
    pub(super) async fn start() -> Option<Self> {
        if !test_support::require_programs(&["kubectl"]) {
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let stop = CancellationToken::new();
        let connector = KubeletConnector::default();
        let store = Arc::new(kube_store::MemoryStore::new());
        let api =
            ApiServer::builder(store).node_connector(Arc::new(connector.clone())).build().await.unwrap();
        let client = kube::Client::new(api.as_user(User::admin()), "default");
        let clock = Clock::system();
        let runtime = FakeRuntime::new(clock, vec!["10.1.0.0/24".parse().unwrap()]);
        let log_dir = dir.path().join("logs");
        let config =
            Config { node_name: "n1".into(), files: PodFilesMode::Skip, log_dir, ..Config::default() };
        let kubelet =
            Kubelet::new(client.clone(), Arc::new(runtime.clone()), Vec::new(), clock, config).unwrap();
        assert!(connector.0.set(kubelet.server(AllowedClients::default())).is_ok());
        let mut ready = kubelet.ready();
        tokio::spawn(kubelet.run(stop.clone()));
        ready.wait_for(|ready| *ready).await.unwrap();
        serve_on_loopback(api.clone(), dir.path(), stop.clone()).await;
        let cluster = Self { runtime, api, dir, _stop: stop.drop_guard() };
        // This cluster has no controllers to create the default ServiceAccount.
        cluster.run_ok("create serviceaccount default").await;
        Some(cluster)
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new("kubectl");
        // This cluster has no scheduler, so set `nodeName` directly.
        let node_override = r#"--overrides={"spec":{"nodeName":"n1"}}"#;
        command.args(line.split_whitespace()).args(line.starts_with("run ").then_some(node_override));
        command.env("KUBECONFIG", self.dir.path().join("config")).env("HOME", self.dir.path());
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub(super) async fn run(&self, line: &str) -> Output {
        super::with_timeout(self.command(line).output()).await.unwrap()
    }

    /// Runs a kubectl command and asserts that it succeeds.
    pub(super) async fn run_ok(&self, line: &str) {
        let output = self.run(line).await;
        assert!(output.status.success(), "kubectl {line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Runs a kubectl command, asserts that it fails, and returns its stderr.
    pub(super) async fn run_err(&self, line: &str) -> String {
        let output = self.run(line).await;
        assert!(!output.status.success(), "kubectl {line}: {}", String::from_utf8_lossy(&output.stdout));
        String::from_utf8(output.stderr).unwrap()
    }
}

/// Serves the API over TLS on loopback, and writes the admin kubeconfig.
async fn serve_on_loopback(api: ApiServer, dir: &std::path::Path, stop: CancellationToken) {
    let pki = Pki::open(dir.join("pki"), Clock::system().now()).unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let identity = pki.server("apiserver", "kube-apiserver", &[], &[Ipv4Addr::LOCALHOST.into()]).unwrap();
    let tls = tls_config(&identity, pki.ca_pem()).unwrap();
    tokio::spawn(serve(listener, tls, api, ServeConfig::default(), stop));
    let admin = pki.client("admin", &Subject::new("admin").organization("system:masters")).unwrap();
    std::fs::write(dir.join("config"), kubeconfig(&url, pki.ca_pem(), &admin, "admin")).unwrap();
}
