//! A server behind a Service of the cluster.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::header::{FORWARDED, HOST, HeaderMap, HeaderName, HeaderValue};
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use kube_api_pki::pki::Identity;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use serde_json::Value;
use tokio::time::Instant;

use super::tls;
use crate::catalog::Reader;
use crate::net::node::{NodeAddress, NodeBody, NodeConnector, NodeError, carry, reachable};
use crate::net::outbound::locate;
use crate::net::serve::IdentityFiles;

/// Connections that are kept for later, and for how long.
const MAX_IDLE: usize = 32;
const IDLE_TIME: Duration = Duration::from_secs(30);
/// How long it may take to get a connection.
const PATIENCE: Duration = Duration::from_secs(10);

/// A request's body, whatever its type was.
type Outgoing = UnsyncBoxBody<Bytes, String>;
type Connection = SendRequest<Outgoing>;

/// What it takes to reach one.
#[derive(Debug)]
pub(crate) struct Way {
    pub(crate) reader: Weak<Reader>,
    pub(crate) connector: Arc<dyn NodeConnector>,
    /// What this server shows, so that it is believed who asks.
    pub(crate) identity: Option<Identity>,
    /// The same where it may be renewed; it counts more.
    pub(crate) files: Option<Arc<IdentityFiles>>,
}

/// The Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) port: u16,
}

impl Reference {
    /// That of an `APIService`.
    pub(crate) fn new(spec: &Value) -> Self {
        let part = |key: &str| text(spec, &format!("/service/{key}")).to_owned();
        let port = spec.at("/service/port").and_then(Value::as_u64).and_then(|port| port.try_into().ok());
        Self { namespace: part("namespace"), name: part("name"), port: port.unwrap_or(443) }
    }

    /// The host that its certificate is for, and the port.
    pub(crate) fn place(&self) -> NodeAddress {
        let host = format!("{}.{}.svc", self.name, self.namespace);
        NodeAddress { name: self.name.clone(), host, port: self.port }
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Remote {
    pub(crate) reference: Reference,
    tls: Result<Arc<ClientConfig>, String>,
    way: Arc<Way>,
    idle: Arc<Mutex<Vec<(Instant, Connection)>>>,
}

impl Remote {
    /// The one that an `APIService` names.
    pub(crate) fn new(spec: &Value, way: Arc<Way>) -> Self {
        let tls = tls::config(spec, way.identity.as_ref());
        let tls = match &way.files {
            Some(files) => tls.map(|tls| files.presented_by(Arc::unwrap_or_clone(tls))),
            None => tls,
        };
        Self { reference: Reference::new(spec), tls, way, idle: Arc::default() }
    }

    /// Passes a request on as it is, and returns the answer. `identity` says for whom, and `peer` where it comes from.
    pub(crate) async fn pass(
        &self,
        identity: HeaderMap,
        peer: Option<SocketAddr>,
        request: Request<Outgoing>,
    ) -> Result<Response<NodeBody>, NodeError> {
        let place = self.reference.place();
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let host = HeaderValue::from_str(&place.to_string());
        let prepare = move |headers: &mut HeaderMap| {
            headers.remove(FORWARDED);
            headers.extend(identity);
            host.ok().map(|host| headers.insert(HOST, host));
            let peer =
                peer.and_then(|peer| HeaderValue::from_str(&peer.ip().to_canonical().to_string()).ok());
            peer.map(|peer| headers.insert(HeaderName::from_static("x-forwarded-for"), peer));
        };
        carry(&place, &path, request, prepare, |request| self.send(&place, request)).await
    }

    async fn send(
        &self,
        place: &NodeAddress,
        mut request: Request<Outgoing>,
    ) -> Result<Response<Incoming>, NodeError> {
        let broken = |source| NodeError::Broken { node: place.clone(), source };
        // A connection that was kept may have ended meanwhile; the request has not gone anywhere then.
        while let Some(mut connection) = self.kept() {
            match connection.try_send_request(request).await {
                Ok(response) => return Ok(self.keeping(connection, response)),
                Err(mut error) => match error.take_message() {
                    Some(unsent) => request = unsent,
                    None => return Err(broken(error.into_error())),
                },
            }
        }
        let unreachable = |why| NodeError::Unreachable { node: place.clone(), source: io::Error::other(why) };
        let dialled = tokio::time::timeout(PATIENCE, self.dial(place)).await;
        let dialled = dialled.unwrap_or_else(|_| Err("i/o timeout".to_owned()));
        let mut connection = dialled.map_err(unreachable)?;
        let response = connection.send_request(request).await.map_err(broken)?;
        Ok(self.keeping(connection, response))
    }

    fn kept(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, connection)| since.elapsed() < IDLE_TIME && connection.is_ready());
        idle.pop().map(|(_, connection)| connection)
    }

    /// Keeps a connection for later once the answer has been read. One that is broken off, or becomes something else, is never ready.
    fn keeping(&self, mut connection: Connection, response: Response<Incoming>) -> Response<Incoming> {
        let idle = Arc::clone(&self.idle);
        tokio::spawn(async move {
            if connection.ready().await.is_ok() {
                let mut idle = idle.lock();
                if idle.len() < MAX_IDLE {
                    idle.push((Instant::now(), connection));
                }
            }
        });
        response
    }

    async fn dial(&self, place: &NodeAddress) -> Result<Connection, String> {
        let Reference { namespace, name, port } = &self.reference;
        let reader = self.way.reader.upgrade().ok_or("the server is going")?;
        let (host, port) = locate(&*reader, namespace, name, *port).await?;
        drop(reader);
        let connector = &*self.way.connector;
        let address = SocketAddr::new(reachable(connector, &host).await?, port);
        let stream = connector.dial(address, false).await;
        let stream = stream.map_err(|error| format!("dial tcp {address}: connect: {error}"))?;
        let name = ServerName::try_from(place.host.clone()).map_err(|error| error.to_string())?;
        let tls = tokio_rustls::TlsConnector::from(self.tls.clone()?);
        let stream = tls.connect(name, stream).await.map_err(|error| format!("tls: {error}"))?;
        let (sender, driver) = handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        // It ends when the sender is dropped.
        tokio::spawn(driver.with_upgrades());
        Ok(sender)
    }
}
