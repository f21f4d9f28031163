//! The client for an extension API server behind a Service.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::header::{FORWARDED, HOST, HeaderMap, HeaderName, HeaderValue};
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use kube_api_schema::object::text;
use kube_shared_transport::{TlsStream, connect_with};
use rustls::ClientConfig;
use serde_json::Value;

use super::tls::{self, ProxyClientCertificate, TlsConfigError};
use crate::catalog::ApiStateReader;
use crate::net::node::{
    NodeAddress, NodeBody, NodeConnector, NodeError, ProxyTargetError, Target, proxy_request_with,
    resolve_proxy_targets,
};
use crate::net::outbound::{ConnectionPool, ServiceError, http1_builder, resolve_service};

/// The maximum number of pooled idle connections.
const MAX_IDLE_CONNECTIONS: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const DEFAULT_PORT: u16 = 443;
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// A type-erased request body.
type OutgoingBody = UnsyncBoxBody<Bytes, String>;
type BackendConnection = SendRequest<OutgoingBody>;

/// The Service resolver, connector and client certificate for dialing extension API servers.
#[derive(Debug)]
pub(crate) struct ExtensionServerDialer {
    pub(crate) reader: Weak<ApiStateReader>,
    pub(crate) connector: Arc<dyn NodeConnector>,
    pub(crate) certificate: Option<ProxyClientCertificate>,
}

/// The namespace, name and port of the Service behind an `APIService`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceReference {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) port: u16,
}

impl ServiceReference {
    /// Reads `spec.service` of an `APIService`.
    pub(crate) fn new(spec: &Value) -> Self {
        let service = &spec["service"];
        let port = service["port"].as_u64().and_then(|port| u16::try_from(port).ok());
        Self {
            namespace: text(service, "/namespace").to_owned(),
            name: text(service, "/name").to_owned(),
            port: port.unwrap_or(DEFAULT_PORT),
        }
    }

    /// Returns the Service's port and its DNS name, which the serving certificate must match.
    pub(crate) fn address(&self) -> NodeAddress {
        let host = format!("{}.{}.svc", self.name, self.namespace);
        NodeAddress { name: self.name.clone(), host, port: self.port }
    }
}

/// An HTTPS client with a connection pool for one extension API server.
#[derive(Debug)]
pub(crate) struct RemoteBackend {
    pub(crate) reference: ServiceReference,
    /// The address to dial instead of the Service's.
    fixed_address: Option<SocketAddr>,
    /// The TLS configuration, or the error that every request fails with.
    tls: Result<Arc<ClientConfig>, Arc<TlsConfigError>>,
    dialer: Arc<ExtensionServerDialer>,
    pool: Arc<ConnectionPool<OutgoingBody>>,
}

/// No connection to an extension API server could be opened.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("i/o timeout")]
    Timeout,
    #[error("the server is shutting down")]
    ShuttingDown,
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(transparent)]
    Target(#[from] ProxyTargetError),
    #[error("dial tcp {address}: connect: {error}")]
    Connect { address: SocketAddr, error: io::Error },
    #[error(transparent)]
    TlsConfig(#[from] Arc<TlsConfigError>),
    #[error("tls: {0}")]
    TlsHandshake(io::Error),
    #[error(transparent)]
    HttpHandshake(#[from] hyper::Error),
}

impl RemoteBackend {
    /// Creates a client for the Service in an `APIService` spec.
    pub(crate) fn new(spec: &Value, dialer: Arc<ExtensionServerDialer>) -> Self {
        Self {
            reference: ServiceReference::new(spec),
            fixed_address: None,
            tls: tls::config(spec, dialer.certificate.as_ref()).map_err(Arc::new),
            dialer,
            pool: Arc::new(ConnectionPool::new(MAX_IDLE_CONNECTIONS)),
        }
    }

    /// Returns a client for one server that presents the same Service's certificate.
    pub(crate) fn at_address(&self, address: SocketAddr) -> Self {
        Self {
            reference: self.reference.clone(),
            fixed_address: Some(address),
            tls: self.tls.clone(),
            dialer: Arc::clone(&self.dialer),
            pool: Arc::new(ConnectionPool::new(MAX_IDLE_CONNECTIONS)),
        }
    }

    /// Proxies a request and returns the response. `identity` holds the user's `X-Remote-*` headers, and
    /// `peer` is the client's address.
    pub(crate) async fn proxy(
        &self,
        identity: HeaderMap,
        peer: Option<SocketAddr>,
        request: Request<OutgoingBody>,
    ) -> Result<Response<NodeBody>, NodeError> {
        let target = self.reference.address();
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str()).to_owned();
        proxy_request_with(
            &target,
            &path,
            request,
            |headers| set_proxy_headers(headers, &target, identity, peer),
            |request| self.send(&target, request),
        )
        .await
    }

    async fn send(
        &self,
        target: &NodeAddress,
        request: Request<OutgoingBody>,
    ) -> Result<Response<Incoming>, NodeError> {
        let (response, mut connection) = self
            .pool
            .send(
                &(),
                request,
                || self.dial_with_timeout(target),
                |source| NodeError::Broken { node: target.clone(), source },
            )
            .await?;

        // The connection becomes ready once the response has been read. An aborted or upgraded connection
        // never does, so it is not pooled.
        let pool = Arc::clone(&self.pool);
        tokio::spawn(async move {
            if connection.ready().await.is_ok() {
                pool.release((), connection);
            }
        });
        Ok(response)
    }

    async fn dial_with_timeout(&self, target: &NodeAddress) -> Result<BackendConnection, NodeError> {
        let error = match tokio::time::timeout(CONNECT_TIMEOUT, self.dial(target)).await {
            Ok(Ok(connection)) => return Ok(connection),
            Ok(Err(error)) => error,
            Err(_elapsed) => DialError::Timeout,
        };
        Err(NodeError::Unreachable { node: target.clone(), source: io::Error::other(error) })
    }

    async fn dial(&self, target: &NodeAddress) -> Result<BackendConnection, DialError> {
        let (preferred, addresses) = self.resolve().await?;

        // TLS is added here, not by the connector, because each `APIService` has its own CA bundle.
        let connector = &self.dialer.connector;
        let stream =
            connect_with(addresses, |address| connector.connect(Target::Address { address, tls: false }))
                .await
                .map_err(|error| DialError::Connect { address: preferred, error })?;
        let tls = self.tls.clone()?;
        let stream = TlsStream::connect(stream, &target.host, tls).await.map_err(DialError::TlsHandshake)?;

        let (sender, driver) = http1_builder().handshake(TokioIo::new(stream)).await?;
        // The connection task ends when the sender is dropped.
        tokio::spawn(driver.with_upgrades());
        Ok(sender)
    }

    /// Returns the preferred address, and all addresses to try.
    async fn resolve(&self) -> Result<(SocketAddr, Vec<SocketAddr>), DialError> {
        if let Some(address) = self.fixed_address {
            return Ok((address, vec![address]));
        }

        let ServiceReference { namespace, name, port } = &self.reference;
        let reader = self.dialer.reader.upgrade().ok_or(DialError::ShuttingDown)?;
        let (host, port) = resolve_service(&*reader, namespace, name, *port).await?;
        // A slow DNS lookup must not keep the server's state alive.
        drop(reader);

        let (preferred, all) = resolve_proxy_targets(&*self.dialer.connector, &host).await?;
        let addresses = all.into_iter().map(|ip| SocketAddr::new(ip, port)).collect();
        Ok((SocketAddr::new(preferred, port), addresses))
    }
}

/// Sets the headers that tell the backend which host is addressed, by which user, and from which address.
fn set_proxy_headers(
    headers: &mut HeaderMap,
    target: &NodeAddress,
    identity: HeaderMap,
    peer: Option<SocketAddr>,
) {
    headers.remove(FORWARDED);
    headers.extend(identity);

    if let Ok(host) = HeaderValue::from_str(&target.to_string()) {
        headers.insert(HOST, host);
    }
    if let Some(peer) = peer
        && let Ok(address) = HeaderValue::from_str(&peer.ip().to_canonical().to_string())
    {
        headers.insert(X_FORWARDED_FOR, address);
    }
}
