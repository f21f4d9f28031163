//! Posting over a connection that is kept.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, USER_AGENT};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::rt::{Read, Write};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;

use super::place::Place;
use crate::net::outbound::egress;
use crate::net::outbound::egress::Stream;
use crate::net::outbound::refusal;

type Connection = SendRequest<Full<Bytes>>;

/// What is read of an answer, in bytes, so that its connection can be used again. Nobody looks at it.
const MAX_ANSWER: usize = 64 * 1024;
/// Connections that are kept.
const MAX_IDLE: usize = 8;

#[derive(Debug)]
pub(super) struct Client {
    place: Place,
    idle: Mutex<Vec<Connection>>,
}

impl Client {
    pub(super) fn new(place: Place) -> Self {
        Self { place, idle: Mutex::default() }
    }

    /// Sends JSON; an error says what went wrong, and nothing of what the server answered.
    pub(super) async fn post(&self, body: Bytes) -> Result<(), String> {
        // A connection that was kept may have ended meanwhile; the request has not gone anywhere then.
        while let Some(mut connection) = self.kept() {
            match connection.try_send_request(self.request(body.clone())?).await {
                Ok(response) => return self.read(response, connection).await,
                Err(mut error) => {
                    if error.take_message().is_none() {
                        return Err(error.into_error().to_string());
                    }
                }
            }
        }
        let mut connection = self.dial().await?;
        let sent = connection.send_request(self.request(body)?).await;
        self.read(sent.map_err(|error| error.to_string())?, connection).await
    }

    async fn read(&self, response: Response<Incoming>, connection: Connection) -> Result<(), String> {
        let status = response.status();
        if Limited::new(response.into_body(), MAX_ANSWER).collect().await.is_ok() {
            let mut idle = self.idle.lock();
            if idle.len() < MAX_IDLE {
                idle.push(connection);
            }
        }
        if status.is_success() { Ok(()) } else { Err(format!("the server answered {status}")) }
    }

    fn kept(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(SendRequest::is_ready);
        idle.pop()
    }

    fn request(&self, body: Bytes) -> Result<Request<Full<Bytes>>, String> {
        let Place { host, port, path, .. } = &self.place;
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        let mut request = Request::post(path)
            .header(HOST, format!("{host}:{port}"))
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "kube-apiserver");
        if let Some(authorization) = &self.place.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request.body(Full::new(body)).map_err(|error| error.to_string())
    }

    async fn dial(&self) -> Result<Connection, String> {
        let stream = self.stream().await?;
        let Some(tls) = &self.place.tls else { return open(TokioIo::new(stream)).await };
        let name = ServerName::try_from(self.place.host.clone()).map_err(|error| error.to_string())?;
        let connector = tokio_rustls::TlsConnector::from(Arc::clone(tls));
        let stream = connector.connect(name, stream).await.map_err(|error| format!("tls: {error}"))?;
        open(TokioIo::new(stream)).await
    }

    async fn stream(&self) -> Result<Box<dyn Stream>, String> {
        let Place { host, port, tls, .. } = &self.place;
        let text = |error: std::io::Error| error.to_string();
        if let Some(tunnel) = tls.as_ref().and_then(|_| egress::tunnel(host, *port)) {
            return tunnel.await.map_err(text);
        }
        let stream = connect(tokio::net::lookup_host((host.as_str(), *port)).await.map_err(text)?).await?;
        stream.set_nodelay(true).map_err(text)?;
        Ok(Box::new(stream))
    }
}

/// Dials the first address that may be called and answers.
async fn connect(addresses: impl Iterator<Item = SocketAddr>) -> Result<TcpStream, String> {
    let mut last = "no such host".to_owned();
    for address in addresses {
        last = match refusal(address.ip(), true) {
            Some(reason) => format!("dial tcp {address}: {reason}"),
            None => match TcpStream::connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => format!("dial tcp {address}: connect: {error}"),
            },
        };
    }
    Err(last)
}

async fn open(io: impl Read + Write + Unpin + Send + 'static) -> Result<Connection, String> {
    let (sender, connection) = handshake(io).await.map_err(|error| error.to_string())?;
    // It ends when the sender is dropped.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}
