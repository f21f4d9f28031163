//! The ingress controller's entry point: keeps routes and certificates in sync with the cluster, and serves
//! traffic.

mod rebuild;
mod reconciler;
mod replica_events;
mod secret_store;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use kube::Client;
use kube_ctrl_informer::events::Recorder;
use kube_ctrl_informer::{Clock, Key};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::cluster_state::IngressInformers;
use crate::backends::policy_check::PolicyCheck;
use crate::config::{Config, ForwardedPort, Peers};
use crate::error::Error;
use crate::metrics::Metrics;
use crate::protocol::listener_key::{ListenerKey, SharedListenerPorts, SocketProtocol};
use crate::resources::events::WarningEventReporter;
use crate::routing::certificates::{CertificateResolver, parse_certified_key};
use crate::server::listen::ProxyServer;

/// An ingress controller and reverse proxy for a cluster's Ingresses and, optionally, its Gateways.
///
/// # Example
/// A replica that is not the leader, in a cluster without Ingresses:
///
/// ```
/// use kube_netproxy_ingress::{Config, IngressProxy, Peers};
/// use tokio::io::{AsyncReadExt, AsyncWriteExt};
/// use tokio::net::{TcpListener, TcpStream};
/// use tokio_util::sync::CancellationToken;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let list = r#"{"metadata": {"resourceVersion": "1"}, "items": []}"#;
/// # let server = tower::service_fn(move |request: http::Request<kube::client::Body>| async move {
/// #     if request.uri().to_string().contains("watch=") { std::future::pending::<()>().await; }
/// #     http::Response::builder().body(kube::client::Body::from(list.as_bytes().to_vec()))
/// # });
/// # let client = kube::Client::new(server, "default");
/// let peers = tokio::sync::watch::Sender::new(Peers::default());
/// let proxy = IngressProxy::new(client, Config::default())?.with_peers(peers.subscribe());
/// let listener = TcpListener::bind("127.0.0.1:0").await?;
/// let address = listener.local_addr()?;
/// # let mut ready = proxy.ready();
/// tokio::spawn(proxy.run(Some(listener), None, CancellationToken::new()));
/// # tokio::time::timeout(std::time::Duration::from_secs(60), ready.wait_for(|ready| *ready)).await??;
///
/// let mut stream = TcpStream::connect(address).await?;
/// stream.write_all(b"GET / HTTP/1.1\r\nHost: shop.example\r\nConnection: close\r\n\r\n").await?;
/// let mut response = String::new();
/// stream.read_to_string(&mut response).await?;
/// assert!(response.starts_with("HTTP/1.1 404"));
/// # Ok(())
/// # }
/// ```
#[doc(alias = "IngressController")]
pub struct IngressProxy {
    client: Client,
    config: Config,
    certificates: Arc<CertificateResolver>,
    ready: watch::Sender<bool>,
    metrics: Metrics,
    runtimes: Vec<Handle>,
    peers: Option<watch::Receiver<Peers>>,
    forwarded_ports: Option<watch::Receiver<BTreeSet<ForwardedPort>>>,
    policy_check: Option<Arc<dyn PolicyCheck>>,
    confirmed_listeners: watch::Sender<BTreeSet<String>>,
    secrets: watch::Sender<BTreeSet<Key>>,
    config_maps: watch::Sender<BTreeSet<Key>>,
}

impl fmt::Debug for IngressProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IngressProxy").field("config", &self.config).finish_non_exhaustive()
    }
}

impl IngressProxy {
    /// Creates a proxy, which does nothing until it is run. The client needs permission to read Ingresses,
    /// IngressClasses, Services, EndpointSlices and Secrets (those of type `kubernetes.io/tls` and those named in
    /// annotations), and to write Events and Ingress status. For [`Config::network_policies`] it also reads
    /// NetworkPolicies, namespaces, pods and Nodes.
    ///
    /// # Errors
    /// Returns [`Error::Certificate`] if [`Config::fallback`] is invalid.
    pub fn new(client: Client, config: Config) -> Result<Self, Error> {
        let fallback = config
            .fallback
            .as_ref()
            .map(|identity| parse_certified_key(identity.cert_pem.as_bytes(), identity.key_pem.as_bytes()))
            .transpose()?;
        let certificates = Arc::new(CertificateResolver::new(fallback));

        Ok(Self {
            client,
            config,
            certificates,
            ready: watch::Sender::default(),
            metrics: Metrics::default(),
            runtimes: Vec::new(),
            peers: None,
            forwarded_ports: None,
            policy_check: None,
            confirmed_listeners: watch::Sender::default(),
            secrets: watch::Sender::default(),
            config_maps: watch::Sender::default(),
        })
    }

    /// Distributes connections round-robin over these runtimes. Each connection stays on one runtime, which has its own
    /// upstream connection pool. One single-threaded runtime per CPU works best: a request then never waits for another
    /// thread. The runtimes must outlive the proxy. Default: all connections use the runtime that runs the proxy.
    #[must_use]
    pub fn with_runtimes(mut self, runtimes: Vec<Handle>) -> Self {
        self.runtimes = runtimes;
        self
    }

    /// Runs this proxy as one of several replicas, one per node. Only the leader writes to the API server,
    /// apart from Events about [`Config::namespace_bytes`]. It publishes the addresses of all replicas instead
    /// of [`Config::addresses`].
    #[must_use]
    pub fn with_peers(mut self, peers: watch::Receiver<Peers>) -> Self {
        self.peers = Some(peers);
        self
    }

    /// Returns a receiver for the IDs of up to 1,024 Gateway listeners that this replica serves, and that are not
    /// `Programmed` yet. Pass them to the leader as [`Peer::confirmed_listeners`](crate::Peer::confirmed_listeners)
    /// if both have a [`Config::gateway_endpoint`]. An ID is 12 hexadecimal digits. The leader's own set is empty.
    #[must_use]
    pub fn confirmed_listeners(&self) -> watch::Receiver<BTreeSet<String>> {
        self.confirmed_listeners.subscribe()
    }

    /// Takes the default certificate from `resolver` instead of [`Config::fallback`], so that it can be renewed
    /// while the proxy runs.
    #[must_use]
    pub fn default_certificate(self, resolver: Arc<dyn rustls::server::ResolvesServerCert>) -> Self {
        *self.certificates.default.write() = Some(resolver);
        self
    }

    /// Returns a receiver for the Secrets currently in use: TLS certificates and basic auth users.
    #[must_use]
    pub fn secrets(&self) -> watch::Receiver<BTreeSet<Key>> {
        self.secrets.subscribe()
    }

    /// Returns a receiver for the ConfigMaps currently in use: the CA certificates of BackendTLSPolicies.
    #[must_use]
    pub fn config_maps(&self) -> watch::Receiver<BTreeSet<Key>> {
        self.config_maps.subscribe()
    }

    /// Returns the proxy's metrics.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    /// Returns a receiver that becomes true once all existing Ingresses can be served.
    #[must_use]
    pub fn ready(&self) -> watch::Receiver<bool> {
        self.ready.subscribe()
    }

    /// Serves HTTP on one listener and HTTPS on the other, each optional, until `shutdown`; then drains in-flight
    /// requests for up to [`Config::drain`].
    pub fn run(
        self,
        http: Option<TcpListener>,
        https: Option<TcpListener>,
        shutdown: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        // Boxing the future compiles it once, in this crate, instead of in every crate that polls it.
        Box::pin(self.serve(http, https, shutdown))
    }

    async fn serve(self, http: Option<TcpListener>, https: Option<TcpListener>, shutdown: CancellationToken) {
        let server = Arc::new(ProxyServer::new(&self.config, self.metrics.clone(), &self.runtimes));

        // The drop guard also closes the listeners if this future is dropped.
        let stop = shutdown.child_token();
        let _stop_guard = stop.clone().drop_guard();

        // The listeners need not wait for the informers, since their connections wait for the first routes.
        let mut ports = SharedListenerPorts::default();
        if let Some(listener) = http {
            ports.http = Some(self.spawn_shared_listener(&server, listener, SocketProtocol::Http, &stop));
        }
        if let Some(listener) = https {
            let port = self.spawn_shared_listener(&server, listener, SocketProtocol::Tls, &stop);
            server.forwarder.https_port.store(port, Ordering::Relaxed);
            ports.https = Some(port);
        }

        let informers = IngressInformers::default();
        let changed = Arc::new(Notify::new());
        let (recorder, events) = Recorder::new(self.client.clone(), Clock::system());
        let reporter = WarningEventReporter::new(recorder);

        let watches = informers.run_informers(&self.client, &self.config, &changed);
        let rebuilds = self.run_rebuilds(&informers, &changed, &server, ports, reporter);
        let work = futures::future::join4(watches, rebuilds, server.sweep_pools(), events.run(stop.clone()));
        shutdown.run_until_cancelled(work).await;

        server.tasks.close();
        if tokio::time::timeout(self.config.drain, server.tasks.wait()).await.is_err() {
            tracing::debug!("gave up waiting for the open connections to drain");
        }
    }

    /// Serves a socket that all Ingresses and Gateways share until `stop`, and returns its port.
    fn spawn_shared_listener(
        &self,
        server: &Arc<ProxyServer>,
        listener: TcpListener,
        protocol: SocketProtocol,
        stop: &CancellationToken,
    ) -> u16 {
        let port = listener.local_addr().map_or(0, |address| address.port());
        let key = ListenerKey { gateway: None, port, protocol };
        server.spawn_listener(listener, key, &self.certificates, stop.clone());
        port
    }
}

/// Makes a Gateway wait to be `Programmed` until `ports` shows that this node forwards its dedicated address.
/// Otherwise it waits only for its sockets, its address and its EndpointSlice.
#[must_use]
pub fn with_forwarded_ports(
    proxy: IngressProxy,
    ports: watch::Receiver<BTreeSet<ForwardedPort>>,
) -> IngressProxy {
    IngressProxy { forwarded_ports: Some(ports), ..proxy }
}

/// Gives an Ingress or route a warning Event while `check` denies one of its endpoints.
#[must_use]
pub fn with_policy_check(proxy: IngressProxy, check: Arc<dyn PolicyCheck>) -> IngressProxy {
    IngressProxy { policy_check: Some(check), ..proxy }
}
