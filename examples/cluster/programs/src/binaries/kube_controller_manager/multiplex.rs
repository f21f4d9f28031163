//! A client that multiplexes its requests over one HTTP/2 connection.
//!
//! The `kube` client uses HTTP/1.1, which costs a connection and system calls for each request in flight.
//! Watches still use HTTP/1.1, because servers limit the streams per HTTP/2 connection. All requests fall
//! back to HTTP/1.1 while there is no HTTP/2 connection.

use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::Either;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kube::client::middleware::{BaseUriLayer, ExtraHeadersLayer};
use kube::client::{Body, ConfigExt};
use kube::{Client, Config};
use kube_cluster_compose::Failure;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tower::{BoxError, Layer, ServiceExt, service_fn};

use crate::network::reach;

/// The connect timeout, the delay between connection attempts, and the keepalive ping interval.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

struct MultiplexedClient {
    config: Config,
    layers: (BaseUriLayer, ExtraHeadersLayer),
    http1: Client,
    /// The HTTP/2 connection, and the earliest time for the next connection attempt.
    shared: Mutex<(Option<SendRequest<Body>>, Instant)>,
}

/// Creates a multiplexing client for `config`. Returns a plain `kube` client if a proxy or credentials other
/// than certificates are configured.
pub(crate) fn client(config: Config) -> Result<Client, Failure> {
    let http1 = reach::client(config.clone())?;
    let is_direct = config.proxy_url.is_none() && config.cluster_url.scheme_str() == Some("https");
    if !is_direct || config.auth_info.exec.is_some() || config.auth_layer()?.is_some() {
        return Ok(http1);
    }
    let namespace = config.default_namespace.clone();
    let layers = (config.base_uri_layer(), config.extra_headers_layer()?);
    let multiplexed =
        Arc::new(MultiplexedClient { config, layers, http1, shared: Mutex::new((None, Instant::now())) });
    Ok(Client::new(service_fn(move |request| Arc::clone(&multiplexed).send(request)), namespace))
}

impl MultiplexedClient {
    async fn send(
        self: Arc<Self>,
        request: Request<Body>,
    ) -> Result<Response<Either<Incoming, Body>>, BoxError> {
        let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
        let (head, body) = request.into_parts();
        if let Some(copy) = body.try_clone().filter(|_| !is_watch)
            && let Some(mut sender) = self.sender().await
        {
            let service =
                self.layers.layer(service_fn(move |request: Request<Body>| sender.send_request(request)));
            let response = service.oneshot(Request::from_parts(head.clone(), copy)).await?;
            // On 429, retries through the HTTP/1.1 client, which honours `Retry-After`.
            if response.status() != http::StatusCode::TOO_MANY_REQUESTS {
                return Ok(response.map(Either::Left));
            }
        }
        Ok(Box::pin(self.http1.send(Request::from_parts(head, body))).await?.map(Either::Right))
    }

    async fn sender(&self) -> Option<SendRequest<Body>> {
        let (sender, next_attempt) = &mut *self.shared.lock().await;
        sender.take_if(|sender| sender.is_closed());
        if sender.is_none() && Instant::now() >= *next_attempt {
            // Connection errors are dropped here, because the HTTP/1.1 client will report them.
            *sender =
                timeout(CONNECTION_TIMEOUT, Box::pin(connect(&self.config))).await.ok().and_then(Result::ok);
            *next_attempt = Instant::now() + CONNECTION_TIMEOUT;
        }
        sender.clone()
    }
}

async fn connect(config: &Config) -> Result<SendRequest<Body>, BoxError> {
    let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
    let stream = kube_shared_transport::connect((host, config.cluster_url.port_u16().unwrap_or(443))).await?;
    let mut tls = config.rustls_client_config()?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let name = config.tls_server_name.as_deref().unwrap_or(host).to_owned().try_into()?;
    // Buffers on both sides of TLS, so that one record holds many frames and one system call reads many records.
    let stream = TlsConnector::from(Arc::new(tls))
        .connect(name, tokio::io::BufReader::with_capacity(1 << 16, stream))
        .await?;
    stream.get_ref().1.alpn_protocol().ok_or("the API server does not support HTTP/2")?;
    let mut builder = Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_interval(CONNECTION_TIMEOUT);
    let (sender, connection) =
        builder.handshake(TokioIo::new(tokio::io::BufWriter::with_capacity(1 << 16, stream))).await?;
    tokio::spawn(connection);
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use kube::config::Kubeconfig;

    use super::*;

    #[tokio::test]
    async fn multiplexed_client_uses_http2_except_for_watches() {
        let version = service_fn(|request: Request<Incoming>| async move {
            Ok::<_, Infallible>(Response::new(format!("{:?}", request.version())))
        });
        let dir = tempfile::tempdir().unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let path =
            crate::network::served::on(listener, "user", version, dir.path(), Default::default()).unwrap();
        let mut config = crate::network::client::config(Kubeconfig::read_from(path).unwrap()).await.unwrap();
        config.proxy_url = None;
        let client = client(config).unwrap();
        for (path, expected) in [("/api", "HTTP/2.0"), ("/api?watch=true", "HTTP/1.1")] {
            assert_eq!(
                client.request_text(Request::get(path).body(Vec::new()).unwrap()).await.unwrap(),
                expected
            );
        }
    }
}
