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

const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time between two attempts to connect. Requests use HTTP/1.1 in the meantime.
const RECONNECT_DELAY: Duration = Duration::from_secs(10);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

const BUFFER_BYTES: usize = 64 * 1024;
const HTTPS_PORT: u16 = 443;

struct MultiplexedClient {
    config: Config,
    /// The layers that the `kube` client would apply to a request.
    layers: (BaseUriLayer, ExtraHeadersLayer),
    http1: Client,
    http2: Mutex<Http2Connection>,
}

/// The shared HTTP/2 connection, which is established on demand.
struct Http2Connection {
    sender: Option<SendRequest<Body>>,
    /// The earliest time for the next connection attempt.
    next_attempt: Instant,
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
    let http2 = Mutex::new(Http2Connection { sender: None, next_attempt: Instant::now() });
    let multiplexed = Arc::new(MultiplexedClient { config, layers, http1, http2 });
    Ok(Client::new(service_fn(move |request| Arc::clone(&multiplexed).send(request)), namespace))
}

impl MultiplexedClient {
    async fn send(
        self: Arc<Self>,
        request: Request<Body>,
    ) -> Result<Response<Either<Incoming, Body>>, BoxError> {
        let is_watch = request.uri().query().is_some_and(|query| query.contains("watch=true"));
        let (head, body) = request.into_parts();

        // A copy is sent, because the request may have to be repeated over HTTP/1.1.
        if !is_watch
            && let Some(copy) = body.try_clone()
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

        let response = Box::pin(self.http1.send(Request::from_parts(head, body))).await?;
        Ok(response.map(Either::Right))
    }

    /// Returns a handle of the HTTP/2 connection, and connects first if an attempt is due.
    async fn sender(&self) -> Option<SendRequest<Body>> {
        // The lock is held while connecting, so that concurrent requests share one attempt.
        let mut http2 = self.http2.lock().await;
        if http2.sender.as_ref().is_some_and(|sender| sender.is_closed()) {
            http2.sender = None;
        }

        if http2.sender.is_none() && Instant::now() >= http2.next_attempt {
            // A failure is no error here, because the HTTP/1.1 client reports an unreachable server.
            match timeout(CONNECTION_TIMEOUT, Box::pin(connect(&self.config))).await {
                Ok(Ok(sender)) => http2.sender = Some(sender),
                Ok(Err(error)) => {
                    tracing::debug!(%error, "failed to connect with HTTP/2, so HTTP/1.1 is used")
                }
                Err(_) => tracing::debug!("connecting with HTTP/2 timed out, so HTTP/1.1 is used"),
            }
            http2.next_attempt = Instant::now() + RECONNECT_DELAY;
        }
        http2.sender.clone()
    }
}

async fn connect(config: &Config) -> Result<SendRequest<Body>, BoxError> {
    let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = config.cluster_url.port_u16().unwrap_or(HTTPS_PORT);
    let stream = kube_shared_transport::connect((host, port)).await?;

    let mut tls = config.rustls_client_config()?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let name = config.tls_server_name.as_deref().unwrap_or(host).to_owned().try_into()?;

    // Buffers on both sides of TLS, so that one record holds many frames and one system call reads many records.
    let stream = tokio::io::BufReader::with_capacity(BUFFER_BYTES, stream);
    let stream = TlsConnector::from(Arc::new(tls)).connect(name, stream).await?;
    let (_, session) = stream.get_ref();
    if session.alpn_protocol().is_none() {
        return Err("the API server does not support HTTP/2".into());
    }
    let stream = tokio::io::BufWriter::with_capacity(BUFFER_BYTES, stream);

    let mut builder = Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_interval(KEEPALIVE_INTERVAL);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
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
