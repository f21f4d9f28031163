//! The proxies that this process's environment names, and API clients that go through them.

use std::io;
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use futures::FutureExt;
use http::Uri;
use hyper_util::rt::{TokioExecutor, TokioIo};
use ipnet::IpNet;
use kube::client::ConfigExt;
use kube::client::retry::RetryPolicy;
use kube::{Client, Config};
use kube_api::ApiServer;
use kube_api_dial::{Proxies, Proxy, Stream};
use tokio::sync::watch;
use tokio::time::timeout;
use tower::retry::RetryLayer;
use tower::{BoxError, ServiceBuilder, service_fn};

/// How long an API server may take to accept a direct connection before the proxy is asked.
const DIRECT: Duration = Duration::from_secs(2);
/// How long the proxy may take then.
const PATIENCE: Duration = Duration::from_secs(30);

static PROXIES: LazyLock<Proxies> =
    LazyLock::new(|| Proxies::from_variables(|name| std::env::var(name).ok()));

/// What `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` say.
pub(crate) fn proxies() -> &'static Proxies {
    &PROXIES
}

/// Lets the API servers of this process call webhooks and OIDC issuers through the proxy.
pub(crate) fn install() {
    ApiServer::set_egress_proxy(|host, port| {
        let (proxy, host) = (proxies().for_https(host, port).transpose()?, host.to_owned());
        Some(async move { proxy?.tunnel(&host, port).await }.boxed())
    });
}

/// Keeps the cluster's ranges, and the addresses of its other machines as they change, away from the proxy.
pub fn bypass(ranges: Vec<IpNet>, mut machines: watch::Receiver<Vec<IpAddr>>) {
    let set = move |machines: &[IpAddr]| {
        proxies().set_cluster_networks(machines.iter().copied().map(IpNet::from).chain(ranges.clone()))
    };
    set(&machines.borrow_and_update());
    tokio::spawn(async move {
        while machines.changed().await.is_ok() {
            set(&machines.borrow_and_update());
        }
    });
}

/// The variables for a role that runs in a container, with these ranges added to `NO_PROXY`; none without a proxy.
pub fn variables(ranges: [&str; 2]) -> Vec<(&'static str, String)> {
    let read = |name: &str| {
        [name.to_owned(), name.to_lowercase()]
            .iter()
            .find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty()))
    };
    let no_proxy = Vec::from_iter(read("NO_PROXY").into_iter().chain(ranges.map(str::to_owned))).join(",");
    read("HTTPS_PROXY").map(|proxy| vec![("HTTPS_PROXY", proxy), ("NO_PROXY", no_proxy)]).unwrap_or_default()
}

/// The way to an API server, where it is not simply the direct one.
#[derive(Clone)]
pub(super) enum Route {
    /// The kubeconfig's `proxy-url`.
    Always(Proxy),
    /// Directly if that works: the server usually is a node, and nobody knows the nodes' addresses before it has answered.
    Fallback(Proxies),
}

impl Route {
    pub(super) fn to(config: &Config, proxies: &Proxies) -> io::Result<Option<Self>> {
        match &config.proxy_url {
            Some(url) => Proxy::parse(&url.to_string()).map(Self::Always).map(Some),
            None if matches!(select(proxies, &config.cluster_url), Ok(None)) => Ok(None),
            None => Ok(Some(Self::Fallback(proxies.clone()))),
        }
    }

    /// The client that `kube` makes, with another connector. Its own support takes the cluster's CA for an HTTPS proxy.
    pub(super) fn client(
        self,
        config: &Config,
        explain: impl Fn(BoxError) -> BoxError + Clone + Send + 'static,
    ) -> kube::Result<Client> {
        let connector = service_fn(move |server| {
            self.clone().connect(server).map(|stream| stream.map(TokioIo::new)).boxed()
        });
        let connector = config.rustls_https_connector_with_connector(connector)?;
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
        Ok(Client::new(service, config.default_namespace.clone()))
    }

    async fn connect(self, server: Uri) -> io::Result<Stream> {
        let (host, port) = place(&server);
        let proxies = match &self {
            Self::Always(proxy) => return within(PATIENCE, proxy.tunnel(host, port)).await,
            Self::Fallback(proxies) => proxies,
        };
        let direct = match within(DIRECT, Stream::connect(host, port)).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        let both = |error: io::Error| io::Error::new(direct.kind(), format!("{direct}; {error}"));
        match select(proxies, &server).map_err(both)? {
            Some(proxy) => within(PATIENCE, proxy.tunnel(host, port)).await.map_err(both),
            None => Err(direct),
        }
    }
}

async fn within(limit: Duration, connect: impl Future<Output = io::Result<Stream>>) -> io::Result<Stream> {
    timeout(limit, connect).await?
}

fn select<'a>(proxies: &'a Proxies, server: &Uri) -> io::Result<Option<&'a Proxy>> {
    let (host, port) = place(server);
    if server.scheme_str() == Some("http") {
        proxies.for_http(host, port)
    } else {
        proxies.for_https(host, port)
    }
}

fn place(server: &Uri) -> (&str, u16) {
    let default = if server.scheme_str() == Some("http") { 80 } else { 443 };
    (server.host().unwrap_or_default(), server.port_u16().unwrap_or(default))
}
