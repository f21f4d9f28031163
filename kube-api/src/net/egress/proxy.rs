//! Opens tunnels through one egress proxy.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use kube_shared_telemetry::trace::Span;
use kube_shared_transport::{Dialer, Stream};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use rustls::ClientConfig;
use tokio::time::{Instant, timeout};

use super::konnectivity;

const DIAL_TIMEOUT: Duration = Duration::from_secs(30);

type Labels = [(&'static str, &'static str); 2];

static DIALS: LazyLock<Family<Labels, Counter>> = LazyLock::new(Family::default);
/// The durations of successful dials.
static DURATIONS: LazyLock<Family<Labels, Histogram>> =
    LazyLock::new(|| Family::new_with_constructor(|| Histogram::new([0.005, 0.025, 0.1, 0.5, 2.5, 12.5])));

#[derive(Debug)]
pub(super) enum EgressProxy {
    /// Konnectivity's gRPC protocol on a Unix socket.
    Grpc(String),
    /// HTTP `CONNECT` on a Unix socket.
    UnixConnect(String),
    /// HTTP `CONNECT` over TCP.
    TcpConnect { host: String, port: u16, tls: Option<ProxyTls> },
}

#[derive(Debug)]
pub(super) struct ProxyTls {
    pub(super) server_name: String,
    pub(super) config: Arc<ClientConfig>,
}

impl EgressProxy {
    pub(super) fn into_dialer(self) -> Dialer {
        let proxy = Arc::new(self);
        Dialer::new(move |host, port| Arc::clone(&proxy).dial(host, port))
    }

    async fn dial(self: Arc<Self>, host: String, port: u16) -> io::Result<Stream> {
        let (protocol, transport) = match *self {
            Self::Grpc(_) => ("grpc", "uds"),
            Self::UnixConnect(_) => ("http_connect", "uds"),
            Self::TcpConnect { .. } => ("http_connect", "tcp"),
        };
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let span = Span::child(format_args!("Proxy via {protocol} protocol over {transport}"))
            .with("address", &address);
        let labels = [("protocol", protocol), ("transport", transport)];

        let started = Instant::now();
        DIALS.get_or_create(&labels).inc();
        let opened = timeout(DIAL_TIMEOUT, self.open_tunnel(&address)).await;
        match opened.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            Ok(stream) => {
                DURATIONS.get_or_create(&labels).observe(started.elapsed().as_secs_f64());
                Ok(stream)
            }
            Err(error) => {
                span.record_error(&error);
                Err(io::Error::new(error.kind(), format!("dial {address} through the egress proxy: {error}")))
            }
        }
    }

    async fn open_tunnel(&self, address: &str) -> io::Result<Stream> {
        let mut stream = match self {
            Self::Grpc(socket) => return konnectivity::dial(socket, address).await,
            Self::UnixConnect(socket) => Stream::connect_unix(socket).await?,
            Self::TcpConnect { host, port, tls: None } => Stream::connect(host, *port).await?,
            Self::TcpConnect { host, port, tls: Some(tls) } => {
                Stream::connect(host, *port).await?.secure(&tls.server_name, Arc::clone(&tls.config)).await?
            }
        };
        kube_shared_transport::http_connect(&mut stream, address, None).await?;
        Ok(stream)
    }
}

pub(crate) fn register_metrics(registry: &mut Registry) {
    if !super::selector::is_installed() {
        return;
    }
    let registry = registry.sub_registry_with_prefix("apiserver_egress_dialer");
    registry.register("dial_start", "Dials through an egress proxy", DIALS.clone());
    registry.register(
        "dial_duration_seconds",
        "Duration of successful dials through an egress proxy",
        DURATIONS.clone(),
    );
}
