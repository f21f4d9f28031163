//! An HTTP client with connection reuse for the audit webhook.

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

use super::endpoint::WebhookEndpoint;
use crate::net::outbound::blocked_address_reason;
use crate::net::outbound::egress;
use crate::net::outbound::egress::EgressStream;

type WebhookConnection = SendRequest<Full<Bytes>>;

/// The maximum bytes of a response body to drain so that the connection can be reused. The body is discarded.
const MAX_RESPONSE_BYTES: usize = 64 * 1024;
const MAX_IDLE_CONNECTIONS: usize = 8;

#[derive(Debug)]
pub(super) struct AuditWebhookClient {
    endpoint: WebhookEndpoint,
    idle: Mutex<Vec<WebhookConnection>>,
}

impl AuditWebhookClient {
    pub(super) fn new(endpoint: WebhookEndpoint) -> Self {
        Self { endpoint, idle: Mutex::default() }
    }

    /// POSTs a JSON body. An error message never includes the response body.
    pub(super) async fn post(&self, body: Bytes) -> Result<(), String> {
        // A pooled connection may have closed while idle. The request is then unsent and safe to retry.
        while let Some(mut connection) = self.take_idle_connection() {
            match connection.try_send_request(self.build_request(body.clone())?).await {
                Ok(response) => return self.read_response(response, connection).await,
                Err(mut error) => {
                    if error.take_message().is_none() {
                        return Err(error.into_error().to_string());
                    }
                }
            }
        }
        let mut connection = self.dial().await?;
        let sent = connection.send_request(self.build_request(body)?).await;
        self.read_response(sent.map_err(|error| error.to_string())?, connection).await
    }

    async fn read_response(
        &self,
        response: Response<Incoming>,
        connection: WebhookConnection,
    ) -> Result<(), String> {
        let status = response.status();
        if Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await.is_ok() {
            let mut idle = self.idle.lock();
            if idle.len() < MAX_IDLE_CONNECTIONS {
                idle.push(connection);
            }
        }
        if status.is_success() { Ok(()) } else { Err(format!("the server answered {status}")) }
    }

    fn take_idle_connection(&self) -> Option<WebhookConnection> {
        let mut idle = self.idle.lock();
        idle.retain(SendRequest::is_ready);
        idle.pop()
    }

    fn build_request(&self, body: Bytes) -> Result<Request<Full<Bytes>>, String> {
        let WebhookEndpoint { host, port, path, .. } = &self.endpoint;
        let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
        let mut request = Request::post(path)
            .header(HOST, format!("{host}:{port}"))
            .header(CONTENT_TYPE, "application/json")
            .header(USER_AGENT, "kube-apiserver");
        if let Some(authorization) = &self.endpoint.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request.body(Full::new(body)).map_err(|error| error.to_string())
    }

    async fn dial(&self) -> Result<WebhookConnection, String> {
        let stream = self.open_stream().await?;
        let Some(tls) = &self.endpoint.tls else { return http1_handshake(TokioIo::new(stream)).await };
        let name = ServerName::try_from(self.endpoint.host.clone()).map_err(|error| error.to_string())?;
        let connector = tokio_rustls::TlsConnector::from(Arc::clone(tls));
        let stream = connector.connect(name, stream).await.map_err(|error| format!("tls: {error}"))?;
        http1_handshake(TokioIo::new(stream)).await
    }

    async fn open_stream(&self) -> Result<Box<dyn EgressStream>, String> {
        let WebhookEndpoint { host, port, tls, .. } = &self.endpoint;
        let text = |error: std::io::Error| error.to_string();
        if let Some(tunnel) = tls.as_ref().and_then(|_| egress::tunnel(host, *port)) {
            return tunnel.await.map_err(text);
        }
        let stream = connect(tokio::net::lookup_host((host.as_str(), *port)).await.map_err(text)?).await?;
        stream.set_nodelay(true).map_err(text)?;
        Ok(Box::new(stream))
    }
}

/// Connects to the first allowed address that accepts the connection.
async fn connect(addresses: impl Iterator<Item = SocketAddr>) -> Result<TcpStream, String> {
    let mut last_error = "no such host".to_owned();
    for address in addresses {
        last_error = match blocked_address_reason(address.ip(), true) {
            Some(reason) => format!("dial tcp {address}: {reason}"),
            None => match TcpStream::connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => format!("dial tcp {address}: connect: {error}"),
            },
        };
    }
    Err(last_error)
}

async fn http1_handshake(
    io: impl Read + Write + Unpin + Send + 'static,
) -> Result<WebhookConnection, String> {
    let (sender, connection) = handshake(io).await.map_err(|error| error.to_string())?;
    // The connection task ends when the sender is dropped.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}
