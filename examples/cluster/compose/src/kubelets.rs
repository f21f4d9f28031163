//! Connects the API server to kubelets, and serves the metrics API.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::io::Result;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::Client;
use kube_api::node::{Connection, NodeConnector, Target};
use kube_api::serve::{ClientCertificate, ServeConfig, serve};
use kube_api::{ApiServer, Body, User};
use kube_ctrl_metrics::MetricsServer;
use kube_node::KubeletServer;
use kube_node::server::Peer;
use tokio::net::TcpListener;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;
use tower::{Service, ServiceExt};

use crate::rbac;

/// The buffer size, in bytes, of the in-memory connection between the API server and a kubelet.
const BUFFER_SIZE: usize = 64 << 10;

/// A `NodeConnector` that connects to in-process kubelets directly, and delegates all other connections to a
/// fallback connector.
#[derive(Debug)]
pub struct KubeletConnector<C> {
    fallback: C,
    in_process: RwLock<HashMap<String, KubeletServer>>,
    /// The nodes that a test has killed or partitioned.
    pub(crate) unreachable: parking_lot::Mutex<HashSet<String>>,
}

impl<C: NodeConnector> KubeletConnector<C> {
    /// Creates a connector with no in-process kubelets, and `fallback` for all other connections.
    pub fn new(fallback: C) -> Self {
        Self { fallback, in_process: RwLock::default(), unreachable: Default::default() }
    }

    /// Registers `server` as the in-process kubelet of the named node.
    pub async fn add(&self, node: &str, server: KubeletServer) {
        self.unreachable.lock().remove(node);
        self.in_process.write().await.insert(node.to_owned(), server);
    }

    /// Drops the in-process kubelets. Their clients would keep the API server alive, which holds this connector.
    pub(crate) async fn clear(&self) {
        self.in_process.write().await.clear();
    }
}

/// Adapts `metrics` to a service that an API server can use for the `metrics.k8s.io` group.
pub fn measurements(
    metrics: &MetricsServer,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Sync + use<>
{
    ServiceExt::<Request<Body>>::map_response(
        metrics.clone(),
        |response: Response<kube_ctrl_metrics::Body>| {
            response.map(|body| Body::from(body.into_inner().unwrap_or_default()))
        },
    )
}

/// Registers `metrics.k8s.io` with `api`, and returns a future that scrapes the kubelets until `shutdown`.
/// Requires the RBAC roles of [`rbac::grant_metrics`].
pub async fn serve_metrics(
    api: &ApiServer,
    shutdown: CancellationToken,
) -> impl Future<Output = ()> + Send + use<> {
    let serves_v1 = api.level() >= kube_api::Level::V1_37;
    let mut config = kube_ctrl_metrics::Config::default();
    config.serves_v1 = serves_v1;
    let metrics = MetricsServer::new(config);
    if serves_v1 {
        api.add_fallback("metrics.k8s.io", "v1", measurements(&metrics)).await;
    }
    api.add_fallback("metrics.k8s.io", "v1beta1", measurements(&metrics)).await;
    let scraper = api.as_component(User::new(rbac::METRICS_ACCOUNT, ["system:authenticated"]));
    metrics.run(Client::new(scraper, "default"), shutdown)
}

/// Serves a kubelet's API over TLS until `shutdown`, to clients whose certificates `tls` accepts.
pub fn serve_tls(
    server: KubeletServer,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    shutdown: CancellationToken,
) -> impl Future<Output = ()> + Send {
    serve_tls_with(server, listener, tls, ServeConfig::default(), shutdown)
}

pub(crate) fn serve_tls_with(
    server: KubeletServer,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    config: ServeConfig,
    shutdown: CancellationToken,
) -> impl Future<Output = ()> + Send {
    let service = server.map_request(|mut request: Request<_>| {
        if let Some(certificate) = request.extensions_mut().remove::<ClientCertificate>() {
            let peer = Peer { user: certificate.common_name, groups: certificate.organizations };
            request.extensions_mut().insert(peer);
        }
        request
    });
    serve(listener, tls, service, config, shutdown)
}

/// Returns the API server's identity towards an in-process kubelet, where there is no client certificate.
fn api_server_identity() -> Peer {
    Peer { user: "kube-apiserver-kubelet-client".into(), groups: vec!["system:masters".into()] }
}

#[async_trait]
impl<C: NodeConnector> NodeConnector for KubeletConnector<C> {
    async fn connect(&self, target: Target) -> Result<Box<dyn Connection>> {
        let Target::Kubelet { node, .. } = &target else { return self.fallback.connect(target).await };
        if self.unreachable.lock().contains(&node.name) {
            return Err(std::io::ErrorKind::HostUnreachable.into());
        }
        let Some(server) = self.in_process.read().await.get(&node.name).cloned() else {
            return self.fallback.connect(target).await;
        };

        // An HTTP connection over an in-memory pipe, since exec and port-forward need a protocol upgrade.
        let (client_io, server_io) = tokio::io::duplex(BUFFER_SIZE);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(api_server_identity());
            server.clone().oneshot(request)
        });
        let connection =
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(server_io), service);
        tokio::spawn(connection.with_upgrades());
        Ok(Box::new(client_io))
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>> {
        self.fallback.resolve(host).await
    }
}

/// The optional connector for kubelets in other processes. Without one, connections fail.
#[derive(Debug)]
pub(crate) struct RemoteKubeletConnector(pub(crate) Option<Arc<dyn NodeConnector>>);

impl RemoteKubeletConnector {
    fn connector(&self) -> Result<&dyn NodeConnector> {
        self.0
            .as_deref()
            .ok_or_else(|| std::io::Error::other("this cluster has no network: it has no node connector"))
    }
}

#[async_trait]
impl NodeConnector for RemoteKubeletConnector {
    async fn connect(&self, target: Target) -> Result<Box<dyn Connection>> {
        self.connector()?.connect(target).await
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>> {
        self.connector()?.resolve(host).await
    }
}
