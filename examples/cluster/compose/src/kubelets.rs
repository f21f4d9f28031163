//! How the API server reaches kubelets, and the metrics API.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io::Result;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kube::Client;
use kube_api::node::{Connection, NodeAddress, NodeConnector};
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

/// Bytes that wait between the API server and an agent.
const BUFFER: usize = 64 << 10;

/// Hands requests to the agents of this process, and those for others to another connector.
#[derive(Debug)]
pub struct Agents<C> {
    others: C,
    own: RwLock<HashMap<String, KubeletServer>>,
}

impl<C: NodeConnector> Agents<C> {
    /// Knows no agent of this process yet.
    pub fn new(others: C) -> Self {
        Self { others, own: RwLock::default() }
    }

    /// From now on `server` answers for the node of this name.
    pub async fn add(&self, node: &str, server: KubeletServer) {
        self.own.write().await.insert(node.to_owned(), server);
    }
}

/// The measurements of `metrics` as an API server takes them whose group they are.
pub fn measurements(
    metrics: &MetricsServer,
) -> impl Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Sync + use<>
{
    ServiceExt::<Request<Body>>::map_response(metrics.clone(), |answer: Response<kube_ctrl_metrics::Body>| {
        answer.map(|body| Body::from(body.into_inner().unwrap_or_default()))
    })
}

/// Makes `api` answer `metrics.k8s.io`, and returns the loop that scrapes the kubelets for it until `shutdown`. That needs the roles of
/// [`rbac::grant_metrics`].
pub async fn serve_metrics(
    api: &ApiServer,
    shutdown: CancellationToken,
) -> impl Future<Output = ()> + Send + use<> {
    let metrics = MetricsServer::new(kube_ctrl_metrics::Config::default());
    api.add_fallback("metrics.k8s.io", "v1beta1", measurements(&metrics)).await;
    let scraper = api.as_user(User::new(rbac::METRICS_ACCOUNT, ["system:authenticated"]));
    metrics.run(Client::new(scraper, "default"), shutdown)
}

/// Serves a kubelet's API until `shutdown`, to the clients whose certificates `tls` accepts.
pub fn serve_tls(
    server: KubeletServer,
    listener: TcpListener,
    tls: Arc<rustls::ServerConfig>,
    shutdown: CancellationToken,
) -> impl Future<Output = ()> + Send {
    let service = server.map_request(|mut request: Request<_>| {
        if let Some(certificate) = request.extensions_mut().remove::<ClientCertificate>() {
            let peer = Peer { user: certificate.common_name, groups: certificate.organizations };
            request.extensions_mut().insert(peer);
        }
        request
    });
    serve(listener, tls, service, ServeConfig::default(), shutdown)
}

/// Who the API server is to an agent that asks for no certificate.
fn api_server() -> Peer {
    Peer { user: "kube-apiserver-kubelet-client".into(), groups: vec!["system:masters".into()] }
}

#[async_trait]
impl<C: NodeConnector> NodeConnector for Agents<C> {
    async fn connect(&self, node: &NodeAddress) -> Result<Box<dyn Connection>> {
        let Some(server) = self.own.read().await.get(&node.name).cloned() else {
            return self.others.connect(node).await;
        };
        let (near, far) = tokio::io::duplex(BUFFER);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(api_server());
            server.clone().oneshot(request)
        });
        let connection =
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(far), service);
        tokio::spawn(connection.with_upgrades());
        Ok(Box::new(near))
    }

    async fn dial(&self, address: SocketAddr, tls: bool) -> Result<Box<dyn Connection>> {
        self.others.dial(address, tls).await
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>> {
        self.others.resolve(host).await
    }
}

/// The way to kubelets outside of this process, if there is one.
#[derive(Debug)]
pub(crate) struct Elsewhere(pub(crate) Option<Arc<dyn NodeConnector>>);

impl Elsewhere {
    fn connector(&self) -> Result<&dyn NodeConnector> {
        self.0
            .as_deref()
            .ok_or_else(|| std::io::Error::other("this cluster has no network: it has no node connector"))
    }
}

#[async_trait]
impl NodeConnector for Elsewhere {
    async fn connect(&self, node: &NodeAddress) -> Result<Box<dyn Connection>> {
        self.connector()?.connect(node).await
    }

    async fn dial(&self, address: SocketAddr, tls: bool) -> Result<Box<dyn Connection>> {
        self.connector()?.dial(address, tls).await
    }

    async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>> {
        self.connector()?.resolve(host).await
    }
}
