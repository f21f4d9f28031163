//! HTTP proxy settings from the environment, and API clients that use them.

use std::io;
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use futures::FutureExt;
use http::Uri;
use hyper_timeout::TimeoutConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use ipnet::IpNet;
use kube::client::ConfigExt;
use kube::client::retry::RetryPolicy;
use kube::{Client, Config};
use kube_api::ApiServer;
use kube_shared_transport::{Proxies, Proxy, Stream};
use tokio::sync::watch;
use tokio::time::timeout;
use tower::retry::RetryLayer;
use tower::{BoxError, ServiceBuilder, service_fn};

/// The timeout for a direct connection to the API server, before falling back to the proxy.
const DIRECT_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The timeout for connecting through the proxy.
const PROXY_CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

static PROXIES: LazyLock<Proxies> =
    LazyLock::new(|| Proxies::from_variables(|name| std::env::var(name).ok()));

/// Returns the proxy settings from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
pub(crate) fn proxies() -> &'static Proxies {
    &PROXIES
}

/// Makes the API servers in this process call webhooks and OIDC issuers through the proxy.
pub(crate) fn install() {
    ApiServer::set_egress_proxy(|host, port| {
        let proxy = proxies().for_https(host, port).transpose()?;
        let host = host.to_owned();
        Some(async move { proxy?.tunnel(&host, port).await }.boxed())
    });
}

/// Bypasses the proxy for the cluster's CIDRs and for the current addresses of its other nodes.
pub fn bypass(ranges: Vec<IpNet>, mut machines: watch::Receiver<Vec<IpAddr>>) {
    set_bypassed_networks(&ranges, &machines.borrow_and_update());
    tokio::spawn(async move {
        while machines.changed().await.is_ok() {
            set_bypassed_networks(&ranges, &machines.borrow_and_update());
        }
    });
}

fn set_bypassed_networks(ranges: &[IpNet], machines: &[IpAddr]) {
    let machines = machines.iter().copied().map(IpNet::from);
    proxies().set_cluster_networks(machines.chain(ranges.iter().copied()));
}

/// Bypasses the proxy for the names of Services and pods in the cluster's domain.
pub fn bypass_domain(domain: &str) {
    proxies().set_cluster_domain(domain);
}

/// Returns the proxy environment variables for a component in a container, with `ranges` added to `NO_PROXY`.
/// Empty if no proxy is set.
pub fn variables<const N: usize>(ranges: [&str; N]) -> Vec<(&'static str, String)> {
    let Some(proxy) = read_variable("HTTPS_PROXY") else { return Vec::new() };

    let mut no_proxy = Vec::new();
    if let Some(inherited) = read_variable("NO_PROXY") {
        no_proxy.push(inherited);
    }
    no_proxy.extend(ranges.map(str::to_owned));

    vec![("HTTPS_PROXY", proxy), ("NO_PROXY", no_proxy.join(","))]
}

/// Reads an environment variable, or else its lower-case form. An empty one counts as unset.
fn read_variable(name: &str) -> Option<String> {
    let non_empty = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    non_empty(name).or_else(|| non_empty(&name.to_lowercase()))
}

/// The route to an API server.
#[derive(Clone)]
pub(super) enum ProxyRoute {
    /// Connects directly. `kube`'s own connector sends no keepalive probes, waits for a dead address until the
    /// connect timeout, and cannot reach the host's network from a rootless node.
    Direct,
    /// Always uses the kubeconfig's `proxy-url`.
    Always(Proxy),
    /// Tries a direct connection before the proxy, because the API server usually runs on a node, and the
    /// node addresses that bypass the proxy are unknown until it responds.
    Fallback(Proxies),
}

impl ProxyRoute {
    pub(super) fn for_config(config: &Config, proxies: &Proxies) -> io::Result<Self> {
        match &config.proxy_url {
            Some(url) => Proxy::parse(&url.to_string()).map(Self::Always),
            None if matches!(proxy_for(proxies, &config.cluster_url), Ok(None)) => Ok(Self::Direct),
            None => Ok(Self::Fallback(proxies.clone())),
        }
    }

    /// Builds a `kube` client with a custom connector, because `kube`'s own proxy support verifies an HTTPS
    /// proxy against the cluster CA.
    pub(super) fn client(
        self,
        config: &Config,
        explain: impl Fn(BoxError) -> BoxError + Clone + Send + 'static,
    ) -> kube::Result<Client> {
        // The routes through a proxy have connect timeouts of their own.
        let connect_timeout = match self {
            Self::Direct => config.connect_timeout,
            Self::Always(_) | Self::Fallback(_) => None,
        };
        let connector = service_fn(move |server| {
            self.clone().connect(server).map(|stream| stream.map(TokioIo::new)).boxed()
        });
        let mut connector = TimeoutConnector::new(config.rustls_https_connector_with_connector(connector)?);
        connector.set_connect_timeout(connect_timeout);
        connector.set_read_timeout(config.read_timeout);
        connector.set_write_timeout(config.write_timeout);
        let service = ServiceBuilder::new()
            .map_err(explain)
            .layer(config.base_uri_layer())
            .option_layer(config.default_retry.then(|| RetryLayer::new(RetryPolicy::server_retry())))
            .option_layer(config.auth_layer()?)
            .layer(config.extra_headers_layer()?)
            .map_err(BoxError::from)
            .service(
                hyper_util::client::legacy::Client::builder(TokioExecutor::new())
                    .build::<_, kube::client::Body>(connector),
            );
        let service = super::MeasuredService::new(service, &super::host_label(config));
        Ok(Client::new(service, config.default_namespace.clone()))
    }

    async fn connect(self, server: Uri) -> io::Result<Stream> {
        let (host, port) = host_and_port(&server);
        match &self {
            Self::Direct => Stream::connect(host, port).await,
            Self::Always(proxy) => {
                connect_with_timeout(PROXY_CONNECT_TIMEOUT, proxy.tunnel(host, port)).await
            }
            Self::Fallback(proxies) => connect_with_fallback(proxies, &server).await,
        }
    }
}

/// Connects directly, or else through the proxy. If both fail, the error has both causes.
async fn connect_with_fallback(proxies: &Proxies, server: &Uri) -> io::Result<Stream> {
    let (host, port) = host_and_port(server);
    let direct_error = match connect_with_timeout(DIRECT_CONNECT_TIMEOUT, Stream::connect(host, port)).await {
        Ok(stream) => return Ok(stream),
        Err(error) => error,
    };

    // The proxy is looked up for each connection, because the bypassed networks change with the cluster's nodes.
    let tunneled = match proxy_for(proxies, server) {
        Ok(Some(proxy)) => connect_with_timeout(PROXY_CONNECT_TIMEOUT, proxy.tunnel(host, port)).await,
        Ok(None) => return Err(direct_error),
        Err(error) => Err(error),
    };
    tunneled.map_err(|error| io::Error::new(direct_error.kind(), format!("{direct_error}; {error}")))
}

async fn connect_with_timeout(
    limit: Duration,
    connect: impl Future<Output = io::Result<Stream>>,
) -> io::Result<Stream> {
    timeout(limit, connect).await?
}

fn proxy_for<'a>(proxies: &'a Proxies, server: &Uri) -> io::Result<Option<&'a Proxy>> {
    let (host, port) = host_and_port(server);
    if server.scheme_str() == Some("http") {
        proxies.for_http(host, port)
    } else {
        proxies.for_https(host, port)
    }
}

fn host_and_port(server: &Uri) -> (&str, u16) {
    let default = if server.scheme_str() == Some("http") { 80 } else { 443 };
    (server.host().unwrap_or_default(), server.port_u16().unwrap_or(default))
}
