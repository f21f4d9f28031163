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
use kube_api_pki::pki::Identity;
use kube_api_schema::object::text;
use kube_api_schema::pointer::JsonLookupExt;
use rustls::ClientConfig;
use serde_json::Value;

use super::tls;
use crate::catalog::ApiStateReader;
use crate::net::node::{
    NodeAddress, NodeBody, NodeConnector, NodeError, Target, proxy_request_with, resolve_proxy_targets,
};
use crate::net::outbound::{ConnectionPool, http1_builder, resolve_service};
use crate::net::serve::IdentityFiles;

/// The maximum number of pooled idle connections.
const MAX_IDLE_CONNECTIONS: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// A type-erased request body.
type OutgoingBody = UnsyncBoxBody<Bytes, String>;
type BackendConnection = SendRequest<OutgoingBody>;

/// The Service resolver, connector and client certificate for dialing extension API servers.
#[derive(Debug)]
pub(crate) struct ExtensionServerDialer {
    pub(crate) reader: Weak<ApiStateReader>,
    pub(crate) connector: Arc<dyn NodeConnector>,
    /// The proxy client certificate, which makes an extension API server trust the `X-Remote-*` headers.
    pub(crate) identity: Option<Identity>,
    /// The proxy client certificate as reloadable files. Takes precedence over `identity`.
    pub(crate) identity_files: Option<Arc<IdentityFiles>>,
}

/// The namespace, name and port of the Service behind an `APIService`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceReference {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) port: u16,
}

impl ServiceReference {
    /// Reads `spec.service` of an `APIService`. The port defaults to 443.
    pub(crate) fn new(spec: &Value) -> Self {
        let field = |key: &str| text(spec, &format!("/service/{key}")).to_owned();
        let port = spec.at("/service/port").and_then(Value::as_u64).and_then(|port| port.try_into().ok());
        Self { namespace: field("namespace"), name: field("name"), port: port.unwrap_or(443) }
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
    tls: Result<Arc<ClientConfig>, String>,
    dial_context: Arc<ExtensionServerDialer>,
    pool: Arc<ConnectionPool<OutgoingBody>>,
}

impl RemoteBackend {
    /// Creates a client for the Service in an `APIService` spec.
    pub(crate) fn new(spec: &Value, dial_context: Arc<ExtensionServerDialer>) -> Self {
        let tls = tls::config(spec, dial_context.identity.as_ref());
        let tls = match &dial_context.identity_files {
            Some(files) => tls.map(|tls| files.apply_to_client_config(Arc::unwrap_or_clone(tls))),
            None => tls,
        };
        let pool = Arc::new(ConnectionPool::new(MAX_IDLE_CONNECTIONS));
        Self { reference: ServiceReference::new(spec), fixed_address: None, tls, dial_context, pool }
    }

    /// Returns a client for one server that presents the same Service's certificate.
    pub(crate) fn at_address(&self, address: SocketAddr) -> Self {
        Self {
            reference: self.reference.clone(),
            fixed_address: Some(address),
            tls: self.tls.clone(),
            dial_context: Arc::clone(&self.dial_context),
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
        let host = HeaderValue::from_str(&target.to_string());
        let prepare = move |headers: &mut HeaderMap| {
            headers.remove(FORWARDED);
            headers.extend(identity);
            host.ok().map(|host| headers.insert(HOST, host));
            let peer =
                peer.and_then(|peer| HeaderValue::from_str(&peer.ip().to_canonical().to_string()).ok());
            peer.map(|peer| headers.insert(HeaderName::from_static("x-forwarded-for"), peer));
        };
        proxy_request_with(&target, &path, request, prepare, |request| self.send(&target, request)).await
    }

    async fn send(
        &self,
        target: &NodeAddress,
        request: Request<OutgoingBody>,
    ) -> Result<Response<Incoming>, NodeError> {
        let broken = |source| NodeError::Broken { node: target.clone(), source };
        let dial = || self.dial_with_timeout(target);
        let (response, mut connection) = self.pool.send(&(), request, dial, broken).await?;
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
        let dialled = tokio::time::timeout(CONNECT_TIMEOUT, self.dial(target)).await;
        let dialled = dialled.unwrap_or_else(|_| Err("i/o timeout".to_owned()));
        dialled.map_err(|why| NodeError::Unreachable { node: target.clone(), source: io::Error::other(why) })
    }

    /// Returns the preferred address, and all addresses to try.
    async fn resolve(&self) -> Result<(SocketAddr, Vec<SocketAddr>), String> {
        if let Some(address) = self.fixed_address {
            return Ok((address, vec![address]));
        }
        let ServiceReference { namespace, name, port } = &self.reference;
        let reader = self.dial_context.reader.upgrade().ok_or("the server is going")?;
        let (host, port) =
            resolve_service(&*reader, namespace, name, *port).await.map_err(|error| error.to_string())?;
        drop(reader);
        let (first, all) = resolve_proxy_targets(&*self.dial_context.connector, &host)
            .await
            .map_err(|error| error.to_string())?;
        Ok((SocketAddr::new(first, port), all.into_iter().map(|ip| SocketAddr::new(ip, port)).collect()))
    }

    async fn dial(&self, target: &NodeAddress) -> Result<BackendConnection, String> {
        let (address, addresses) = self.resolve().await?;
        let connect = |address| self.dial_context.connector.connect(Target::Address { address, tls: false });
        let stream = kube_shared_transport::connect_with(addresses, connect).await;
        let stream = stream.map_err(|error| format!("dial tcp {address}: connect: {error}"))?;
        let stream = kube_shared_transport::TlsStream::connect(stream, &target.host, self.tls.clone()?).await;
        let stream = stream.map_err(|error| format!("tls: {error}"))?;
        let (sender, driver) =
            http1_builder().handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        // The connection task ends when the sender is dropped.
        tokio::spawn(driver.with_upgrades());
        Ok(sender)
    }
}
