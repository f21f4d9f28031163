use std::net::Ipv4Addr;
use std::process::{Output, Stdio};
use std::sync::Arc;

use async_trait::async_trait;
use http::Request;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use kube_api::node::{Connection, NodeAddress, NodeConnector};
use kube_api::pki::{Pki, Subject, kubeconfig};
use kube_api::serve::{ServeConfig, serve, tls_config};
use kube_api::{ApiServer, User};
use kube_node::runtime::fake::FakeRuntime;
use kube_node::server::{Allowed, Peer};
use kube_node::{Agent, Clock, Config, Files, KubeletServer};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::Service;

/// A cluster of one node, which ends with the value.
pub(super) struct Cluster {
    pub(super) runtime: FakeRuntime,
    pub(super) api: ApiServer,
    dir: tempfile::TempDir,
    _stop: DropGuard,
}

/// The way to the kubelet, once there is one.
#[derive(Clone, Default)]
struct ToAgent(Arc<OnceCell<KubeletServer>>);

impl std::fmt::Debug for ToAgent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ToAgent")
    }
}

#[async_trait]
impl NodeConnector for ToAgent {
    async fn connect(&self, _: &NodeAddress) -> std::io::Result<Box<dyn Connection>> {
        let (near, far) = tokio::io::duplex(64 << 10);
        let mut server = self.0.get().cloned().ok_or(std::io::ErrorKind::ConnectionRefused)?;
        let service = tower::service_fn(move |mut request: Request<Incoming>| {
            let user = "kube-apiserver-kubelet-client".to_owned();
            request.extensions_mut().insert(Peer { user, groups: Vec::new() });
            server.call(request)
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(far), TowerToHyperService::new(service))
            .with_upgrades();
        tokio::spawn(connection);
        Ok(Box::new(near))
    }
}

impl Cluster {
    /// Starts it, or says on stderr why the calling test is skipped.
    pub(super) async fn start() -> Option<Self> {
        if !test_support::require_programs(&["kubectl"]) {
            return None;
        }
        let (dir, stop, to_agent) =
            (tempfile::tempdir().unwrap(), CancellationToken::new(), ToAgent::default());
        let store = Arc::new(kube_store::MemoryStore::new());
        let api = ApiServer::builder(store).node_connector(Arc::new(to_agent.clone())).build().await.unwrap();
        let client = kube::Client::new(api.as_user(User::admin()), "default");
        let clock = Clock::system();
        let runtime = FakeRuntime::new(clock, vec!["10.1.0.0/24".parse().unwrap()]);
        let log_dir = dir.path().join("logs");
        let config = Config { node_name: "n1".into(), files: Files::Skip, log_dir, ..Config::default() };
        let agent = Agent::new(client.clone(), Arc::new(runtime.clone()), Vec::new(), clock, config).unwrap();
        assert!(to_agent.0.set(agent.server(Allowed::default())).is_ok());
        let mut ready = agent.ready();
        tokio::spawn(agent.run(stop.clone()));
        ready.wait_for(|ready| *ready).await.unwrap();
        expose(api.clone(), dir.path(), stop.clone()).await;
        let cluster = Self { runtime, api, dir, _stop: stop.drop_guard() };
        // With controllers in the cluster they make it.
        cluster.ok("create serviceaccount default").await;
        Some(cluster)
    }

    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = Command::new("kubectl");
        // Nobody schedules here.
        let place = r#"--overrides={"spec":{"nodeName":"n1"}}"#;
        command.args(line.split_whitespace()).args(line.starts_with("run ").then_some(place));
        command.env("KUBECONFIG", self.dir.path().join("config")).env("HOME", self.dir.path());
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    pub(super) async fn run(&self, line: &str) -> Output {
        super::within(self.command(line).output()).await.unwrap()
    }

    /// Runs a command that must succeed.
    pub(super) async fn ok(&self, line: &str) {
        let output = self.run(line).await;
        assert!(output.status.success(), "kubectl {line}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Runs a command that must fail and returns what it complains about.
    pub(super) async fn refused(&self, line: &str) -> String {
        let output = self.run(line).await;
        assert!(!output.status.success(), "kubectl {line}: {}", String::from_utf8_lossy(&output.stdout));
        String::from_utf8(output.stderr).unwrap()
    }
}

/// Serves the API over TLS on loopback, and writes the administrator's kubeconfig.
async fn expose(api: ApiServer, dir: &std::path::Path, stop: CancellationToken) {
    let pki = Pki::open(dir.join("pki"), Clock::system().now()).unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let identity = pki.server("apiserver", "kube-apiserver", &[], &[Ipv4Addr::LOCALHOST.into()]).unwrap();
    let tls = tls_config(&identity, pki.ca_pem()).unwrap();
    tokio::spawn(serve(listener, tls, api, ServeConfig::default(), stop));
    let admin = pki.client("admin", &Subject::new("admin").organization("system:masters")).unwrap();
    std::fs::write(dir.join("config"), kubeconfig(&url, pki.ca_pem(), &admin, "admin")).unwrap();
}
