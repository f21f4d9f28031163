//! A client whose calls share one HTTP/2 connection.
//!
//! `kube`'s own speaks HTTP/1.1: a connection for each call under way, and system calls for each. Watches stay with that one, since a server
//! allows only so many streams on a connection, and so does everything while there is no such connection.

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
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tower::{BoxError, Layer, ServiceExt, service_fn};

use crate::reach;

/// How long a connection may take, how long after that there is no other attempt, and how long one may be silent before it is asked.
const PATIENCE: Duration = Duration::from_secs(10);

struct Line {
    config: Config,
    layers: (BaseUriLayer, ExtraHeadersLayer),
    plain: Client,
    /// The connection, and from when on another one may be tried.
    shared: Mutex<(Option<SendRequest<Body>>, Instant)>,
}

/// A client of the server that `config` names. Proxies, and credentials other than certificates, are left to `kube`.
pub(crate) fn client(config: Config) -> Result<Client, Failure> {
    let plain = reach::client(config.clone())?;
    let is_direct = config.proxy_url.is_none() && config.cluster_url.scheme_str() == Some("https");
    if !is_direct || config.auth_info.exec.is_some() || config.auth_layer()?.is_some() {
        return Ok(plain);
    }
    let (namespace, layers) =
        (config.default_namespace.clone(), (config.base_uri_layer(), config.extra_headers_layer()?));
    let line = Arc::new(Line { config, layers, plain, shared: Mutex::new((None, Instant::now())) });
    Ok(Client::new(service_fn(move |request| Arc::clone(&line).send(request)), namespace))
}

impl Line {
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
            let answer = service.oneshot(Request::from_parts(head.clone(), copy)).await?;
            // The other client waits for as long as a busy server asks it to.
            if answer.status() != http::StatusCode::TOO_MANY_REQUESTS {
                return Ok(answer.map(Either::Left));
            }
        }
        Ok(Box::pin(self.plain.send(Request::from_parts(head, body))).await?.map(Either::Right))
    }

    async fn sender(&self) -> Option<SendRequest<Body>> {
        let (sender, next_attempt) = &mut *self.shared.lock().await;
        sender.take_if(|sender| sender.is_closed());
        if sender.is_none() && Instant::now() >= *next_attempt {
            // What is wrong with the server the other client is going to say.
            *sender = timeout(PATIENCE, Box::pin(connect(&self.config))).await.ok().and_then(Result::ok);
            *next_attempt = Instant::now() + PATIENCE;
        }
        sender.clone()
    }
}

async fn connect(config: &Config) -> Result<SendRequest<Body>, BoxError> {
    let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, config.cluster_url.port_u16().unwrap_or(443))).await?;
    stream.set_nodelay(true)?;
    let mut tls = config.rustls_client_config()?;
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let name = config.tls_server_name.as_deref().unwrap_or(host).to_owned().try_into()?;
    // Buffers on both sides of TLS: many frames make one record, and many records come with one call.
    let stream = TlsConnector::from(Arc::new(tls))
        .connect(name, tokio::io::BufReader::with_capacity(1 << 16, stream))
        .await?;
    stream.get_ref().1.alpn_protocol().ok_or("the API server does not support HTTP/2")?;
    let mut builder = Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_interval(PATIENCE);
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
    async fn all_but_watches_goes_over_http_2() {
        let version = service_fn(|request: Request<Incoming>| async move {
            Ok::<_, Infallible>(Response::new(format!("{:?}", request.version())))
        });
        let (dir, listener) =
            (tempfile::tempdir().unwrap(), tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap());
        let path = crate::served::on(listener, "user", version, dir.path(), Default::default()).unwrap();
        let mut config = crate::client::config(Kubeconfig::read_from(path).unwrap()).await.unwrap();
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
