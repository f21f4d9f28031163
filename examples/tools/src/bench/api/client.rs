//! A low-overhead API client: JSON over HTTP/1.1 and TLS, checking only the response status.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE, HOST};
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use kube_api::pki::Identity;
use rustls::pki_types::ServerName;
use tokio::net::TcpSocket;
use tokio_rustls::TlsConnector;

use crate::Failure;

/// The protobuf media subtype. Like `DISCOVERY`, it is also sent in the `Accept` header.
pub(super) const PROTOBUF: &str = "vnd.kubernetes.protobuf";
pub(super) const DISCOVERY: &str = "json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// An API client with one user's certificate.
#[derive(Clone)]
pub(super) struct ApiClient {
    address: SocketAddr,
    tls: TlsConnector,
}

impl std::fmt::Debug for ApiClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ApiClient").field(&self.address).finish()
    }
}

impl ApiClient {
    pub(super) fn new(address: SocketAddr, identity: &Identity, ca: &str) -> Result<Self, Failure> {
        let config = crate::tls::client(ca, &identity.cert_pem, &identity.key_pem)?;
        Ok(Self { address, tls: Arc::new(config).into() })
    }

    pub(super) async fn connect(&self) -> Result<Http1Connection, Failure> {
        self.connect_from(1).await
    }

    /// Connects from `127.0.0.<last_octet>`, because our server limits the connections per source address.
    pub(super) async fn connect_from(&self, last_octet: u8) -> Result<Http1Connection, Failure> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::new(127, 0, 0, last_octet), 0).into())?;
        let stream = socket.connect(self.address).await?;
        stream.set_nodelay(true)?;
        let stream = self.tls.connect(ServerName::IpAddress(self.address.ip().into()), stream).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Http1Connection(sender))
    }

    pub(super) async fn connect_many(&self, count: usize) -> Result<Vec<Http1Connection>, Failure> {
        let mut all = Vec::with_capacity(count);
        for _ in 0..count {
            all.push(self.connect().await?);
        }
        Ok(all)
    }
}

/// An HTTP/1.1 connection, which carries one request at a time.
#[derive(Debug)]
pub(super) struct Http1Connection(SendRequest<Full<Bytes>>);

impl Http1Connection {
    /// Sends a request and returns the response body. Fails on a non-2xx status.
    pub(super) async fn call(
        &mut self,
        method: Method,
        path: &str,
        content: &str,
        body: impl Into<Bytes>,
    ) -> Result<Bytes, Failure> {
        let response = self.send(method, path, content, body.into()).await?;
        Ok(response.into_body().collect().await?.to_bytes())
    }

    /// Like `call`, but returns the response with its body unread, for watches.
    pub(super) async fn send(
        &mut self,
        method: Method,
        path: &str,
        content: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, Failure> {
        let request = Request::builder().method(method).uri(path).header(HOST, "localhost");
        let request = request.header(CONTENT_TYPE, format!("application/{content}"));
        let request = match content {
            PROTOBUF => request.header(ACCEPT, format!("application/{PROTOBUF}")),
            DISCOVERY => request.header(ACCEPT, format!("application/{DISCOVERY}")),
            _ => request,
        };
        self.0.ready().await?;
        let response = self.0.send_request(request.body(Full::new(body))?).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body = response.into_body().collect().await?.to_bytes();
        Err(format!("{path}: {status}: {}", String::from_utf8_lossy(&body)).into())
    }
}
