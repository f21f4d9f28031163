//! A client that costs little: JSON over HTTP/1.1 and TLS, answers unread but for their status.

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

/// Contents that are asked for in the answer, too.
pub(super) const PROTOBUF: &str = "vnd.kubernetes.protobuf";
pub(super) const DISCOVERY: &str = "json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// An administrator of a server.
#[derive(Clone)]
pub(super) struct Client {
    address: SocketAddr,
    tls: TlsConnector,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Client").field(&self.address).finish()
    }
}

impl Client {
    pub(super) fn new(address: SocketAddr, identity: &Identity, ca: &str) -> Result<Self, Failure> {
        let config = crate::tls::client(ca, &identity.cert_pem, &identity.key_pem)?;
        Ok(Self { address, tls: Arc::new(config).into() })
    }

    pub(super) async fn connect(&self) -> Result<Connection, Failure> {
        self.connect_as(1).await
    }

    /// Connects from one of the machine's own addresses, as our server gives each only its share of places.
    pub(super) async fn connect_as(&self, machine: u8) -> Result<Connection, Failure> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::new(127, 0, 0, machine), 0).into())?;
        let stream = socket.connect(self.address).await?;
        stream.set_nodelay(true)?;
        let stream = self.tls.connect(ServerName::IpAddress(self.address.ip().into()), stream).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Connection(sender))
    }

    pub(super) async fn several(&self, count: usize) -> Result<Vec<Connection>, Failure> {
        let mut all = Vec::with_capacity(count);
        for _ in 0..count {
            all.push(self.connect().await?);
        }
        Ok(all)
    }
}

/// One connection, for one request at a time.
#[derive(Debug)]
pub(super) struct Connection(SendRequest<Full<Bytes>>);

impl Connection {
    /// Asks for something and answers the body; anything but success is an error.
    pub(super) async fn call(
        &mut self,
        method: Method,
        path: &str,
        content: &str,
        body: impl Into<Bytes>,
    ) -> Result<Bytes, Failure> {
        let answer = self.send(method, path, content, body.into()).await?;
        Ok(answer.into_body().collect().await?.to_bytes())
    }

    /// The same for an answer without an end.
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
        let answer = self.0.send_request(request.body(Full::new(body))?).await?;
        let status = answer.status();
        if status.is_success() {
            return Ok(answer);
        }
        let body = answer.into_body().collect().await?.to_bytes();
        Err(format!("{path}: {status}: {}", String::from_utf8_lossy(&body)).into())
    }
}
