//! Runs our Ingress proxy with one Ingress.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::Ingress;
use kube::api::PostParams;
use kube::{Api, Client};
use kube_api::{ApiServer, User};
use kube_cluster_compose::cores::PerCoreRuntimes;
use kube_netproxy_ingress::{Config, IngressProxy};
use kube_store::MemoryStore;
use serde_json::{from_value, json};
use tokio::runtime::{Builder, Runtime};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{ADDRESS, ClientProtocol, HOST, ProxyUnderTest, ServerCertificate, cpu_time_of_threads};
use crate::Failure;
use crate::netproxy::netns::NetNamespace;

/// The threading model of the proxy.
#[derive(Clone, Copy, Debug)]
pub(super) enum ThreadingModel {
    /// A single thread, like nginx in this benchmark.
    Single,
    /// One independent thread per CPU, as in `cluster`.
    PerCore,
    /// One thread per CPU with work stealing.
    WorkStealing,
}

impl ThreadingModel {
    /// Returns the thread name prefix.
    fn name(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::PerCore => "ingress",
            Self::WorkStealing => "shared",
        }
    }
}

/// Our Ingress proxy running in this process. It stops on drop.
pub(super) struct InProcessProxy {
    http: SocketAddr,
    https: SocketAddr,
    threads: ThreadingModel,
    _stop: DropGuard,
    runtime: Option<Runtime>,
    _cores: Option<PerCoreRuntimes>,
}

impl InProcessProxy {
    pub(super) async fn start(
        netns: &NetNamespace,
        client: Client,
        threads: ThreadingModel,
    ) -> Result<Self, Failure> {
        // Threads inherit the network namespace in which they are spawned, and connect to backends there.
        let (runtime, cores) = match threads {
            ThreadingModel::Single | ThreadingModel::PerCore => {
                (None, Some(netns.run(move || PerCoreRuntimes::start(threads.name()))??))
            }
            ThreadingModel::WorkStealing => {
                let mut builder = Builder::new_multi_thread();
                builder.enable_all().thread_name(threads.name());
                (Some(netns.run(move || builder.build())??), None)
            }
        };
        let mut runtimes = cores.as_ref().map(PerCoreRuntimes::runtimes).unwrap_or_default();
        if matches!(threads, ThreadingModel::Single) {
            runtimes.truncate(1);
        }
        let shared_runtime = runtime.as_ref().map(|runtime| runtime.handle().clone());
        let accept_runtime =
            runtimes.first().cloned().or(shared_runtime).ok_or("a machine without processors")?;
        let http_listener = netns.run(listen)??;
        let https_listener = netns.run(listen)??;
        let http = http_listener.local_addr()?;
        let https = https_listener.local_addr()?;
        let shutdown = CancellationToken::new();
        let stop = shutdown.clone();
        let config = Config { classless: true, access_log: false, ..Config::default() };
        let proxy = IngressProxy::new(client, config)?.with_runtimes(runtimes);
        let mut ready = proxy.ready();
        accept_runtime.spawn(async move {
            let [http, https] = [http_listener, https_listener].map(tokio::net::TcpListener::from_std);
            proxy.run(Some(http?), Some(https?), stop).await;
            Ok::<_, std::io::Error>(())
        });
        ready.wait_for(|ready| *ready).await?;
        Ok(Self { http, https, threads, _stop: shutdown.drop_guard(), runtime, _cores: cores })
    }
}

impl Drop for InProcessProxy {
    fn drop(&mut self) {
        // Shuts down in the background, because waiting for the runtime's threads would block the caller.
        self.runtime.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

fn listen() -> std::io::Result<TcpListener> {
    let listener = TcpListener::bind(SocketAddr::from((ADDRESS, 0)))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Starts an API server with one Ingress that routes to `server`.
pub(super) async fn cluster(server: SocketAddr, certificate: &ServerCertificate) -> Result<Client, Failure> {
    let api = ApiServer::builder(Arc::new(MemoryStore::new())).build().await?;
    let client = Client::new(api.as_component(User::admin()), "default");
    let secret: Secret = from_value(json!({"metadata": {"name": "web"}, "type": "kubernetes.io/tls",
        "stringData": {"tls.crt": certificate.cert_pem, "tls.key": certificate.key_pem}}))?;
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &secret).await?;
    create_ingress(&client, server).await?;
    Ok(client)
}

async fn create_ingress(client: &Client, server: SocketAddr) -> Result<(), Failure> {
    let service: Service =
        from_value(json!({"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}}))?;
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &service).await?;
    let slice: EndpointSlice = from_value(json!({
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"name": "", "port": server.port()}], "endpoints": [{"addresses": [server.ip()]}]}))?;
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &slice).await?;
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let path = json!({"path": "/", "pathType": "Prefix", "backend": backend});
    let ingress: Ingress = from_value(json!({"metadata": {"name": "web"},
        "spec": {"tls": [{"hosts": [HOST], "secretName": "web"}],
            "rules": [{"host": HOST, "http": {"paths": [path]}}]}}))?;
    Api::default_namespaced(client.clone()).create(&PostParams::default(), &ingress).await?;
    Ok(())
}

impl ProxyUnderTest for InProcessProxy {
    fn address(&self, protocol: &ClientProtocol) -> SocketAddr {
        if protocol.is_encrypted() { self.https } else { self.http }
    }

    fn cpu_time(&self) -> Result<Duration, Failure> {
        cpu_time_of_threads(self.threads.name())
    }
}
