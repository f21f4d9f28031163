//! One request over HTTPS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION, USER_AGENT};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use kube_api_kinds::lookup::Lookup;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::address::refusal;
use super::calls;
use super::egress::{self, Stream};
use super::target::Target;

/// The largest answer that is read, in bytes.
const MAX_ANSWER: usize = 3 * 1024 * 1024;
/// Connections to one target that are kept for later, and for how long.
const MAX_IDLE: usize = 8;
const IDLE_TIME: Duration = Duration::from_secs(30);
const MAX_REDIRECTS: usize = 10;

type Connection = SendRequest<Full<Bytes>>;

/// Calls one target, and keeps connections to it.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) target: Target,
    idle: Mutex<Vec<(Instant, Connection)>>,
}

/// An answer.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: StatusCode,
    pub(crate) body: Bytes,
    location: Option<String>,
}

impl Client {
    pub(crate) fn new(target: Target) -> Self {
        Self { target, idle: Mutex::default() }
    }

    /// Sends JSON. The error says what went wrong, as Go's client does.
    pub(crate) async fn post(
        &self,
        lookup: &dyn Lookup,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Reply, String> {
        let address = format!("{}?timeout={}s", self.target.url, timeout.as_secs().max(1));
        let failed = |reason: String| format!("Post {address:?}: {reason}");
        let size = body.len();
        let call = self.follow(lookup, Some(body), timeout);
        self.counted(("POST", size), timeout, call).await.map_err(failed)
    }

    /// A POST of the body, or a GET without one, through all redirects. Those that would turn a POST into a GET are the answer.
    pub(super) async fn follow(
        &self,
        lookup: &dyn Lookup,
        body: Option<Bytes>,
        timeout: Duration,
    ) -> Result<Reply, String> {
        let mut next = None;
        for _ in 0..MAX_REDIRECTS {
            let client = next.as_ref().unwrap_or(self);
            let reply = client.exchange(lookup, body.as_ref(), timeout).await?;
            let target = match (reply.status.as_u16(), &reply.location, &body) {
                (307 | 308, Some(location), _) | (301..=303, Some(location), None) => {
                    client.target.redirected(location)?
                }
                _ => return Ok(reply),
            };
            next = Some(Self::new(target));
        }
        Err(format!("stopped after {MAX_REDIRECTS} redirects"))
    }

    /// Waits for the answer to a call of this method that sends so many bytes, no longer than allowed, and counts it.
    pub(super) async fn counted(
        &self,
        (method, size): (&str, usize),
        timeout: Duration,
        call: impl Future<Output = Result<Reply, String>>,
    ) -> Result<Reply, String> {
        let started = Instant::now();
        let answered = tokio::time::timeout(timeout, call).await;
        let answered = answered.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()));
        let answer = answered.as_ref().ok().map(|reply| (reply.status, reply.body.len()));
        calls::count((method, &self.target.authority()), size, started.elapsed(), answer);
        answered
    }

    async fn exchange(
        &self,
        lookup: &dyn Lookup,
        body: Option<&Bytes>,
        timeout: Duration,
    ) -> Result<Reply, String> {
        if let Some((webhook, body)) = lookup.webhook(&self.target.host).zip(body) {
            let review = kube_api_schema::nesting::parse(body).map_err(|error| error.to_string())?;
            let answer = webhook.review(self.target.path_or_root(), review).await?;
            return Ok(Reply { status: StatusCode::OK, body: answer.to_string().into(), location: None });
        }
        // A connection that was kept may have ended meanwhile; the request has not gone anywhere then.
        while let Some(mut connection) = self.kept() {
            match connection.try_send_request(self.request(body, timeout)?).await {
                Ok(response) => return self.read(response, connection).await,
                Err(mut error) => {
                    if error.take_message().is_none() {
                        return Err(error.into_error().to_string());
                    }
                }
            }
        }
        let mut connection = self.dial(lookup).await?;
        let sent = connection.send_request(self.request(body, timeout)?).await;
        self.read(sent.map_err(|error| error.to_string())?, connection).await
    }

    fn kept(&self) -> Option<Connection> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, connection)| since.elapsed() < IDLE_TIME && connection.is_ready());
        idle.pop().map(|(_, connection)| connection)
    }

    fn request(&self, body: Option<&Bytes>, timeout: Duration) -> Result<Request<Full<Bytes>>, String> {
        let path = self.target.path_or_root();
        let and = if path.contains('?') { '&' } else { '?' };
        let request = match body {
            Some(_) => Request::post(format!("{path}{and}timeout={}s", timeout.as_secs().max(1)))
                .header(CONTENT_TYPE, "application/json")
                .header(ACCEPT, "application/json")
                .header(USER_AGENT, "kube-apiserver-admission"),
            None => Request::get(path)
                .header(ACCEPT, "application/json, */*")
                .header(USER_AGENT, "kube-apiserver"),
        };
        let mut request = request.header(HOST, self.target.authority());
        if let Some(authorization) = &self.target.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        request.body(Full::new(body.cloned().unwrap_or_default())).map_err(|error| error.to_string())
    }

    async fn dial(&self, lookup: &dyn Lookup) -> Result<Connection, String> {
        let stream = self.open(lookup).await?;
        let name = ServerName::try_from(self.target.host.clone()).map_err(|error| error.to_string())?;
        let tls = tokio_rustls::TlsConnector::from(Arc::clone(&self.target.tls));
        let stream = tls.connect(name, stream).await;
        let stream = stream.inspect_err(calls::refused).map_err(|error| format!("tls: {error}"))?;
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        // It ends when the sender is dropped.
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }

    async fn open(&self, lookup: &dyn Lookup) -> Result<Box<dyn Stream>, String> {
        let (host, port) = self.target.place(lookup).await?;
        let text = |error: std::io::Error| error.to_string();
        if !self.target.is_service()
            && let Some(tunnel) = egress::tunnel(&host, port)
        {
            return tunnel.await.map_err(text);
        }
        let addresses = tokio::net::lookup_host((host.as_str(), port)).await.map_err(text)?;
        let stream = self.connect(addresses).await?;
        stream.set_nodelay(true).map_err(text)?;
        Ok(Box::new(stream))
    }

    /// Dials the first address that may be called and answers.
    async fn connect(&self, addresses: impl Iterator<Item = SocketAddr>) -> Result<TcpStream, String> {
        let mut last = "no such host".to_owned();
        for address in addresses {
            if let Some(reason) = refusal(address.ip(), self.target.is_named()) {
                last = format!("dial tcp {address}: {reason}");
                continue;
            }
            match TcpStream::connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => last = format!("dial tcp {address}: connect: {error}"),
            }
        }
        Err(last)
    }

    async fn read(
        &self,
        response: http::Response<hyper::body::Incoming>,
        connection: Connection,
    ) -> Result<Reply, String> {
        let status = response.status();
        let location = response.headers().get(LOCATION).and_then(|to| to.to_str().ok()).map(str::to_owned);
        let body = Limited::new(response.into_body(), MAX_ANSWER).collect().await;
        let body = body.map_err(|error| error.to_string())?.to_bytes();
        let mut idle = self.idle.lock();
        if idle.len() < MAX_IDLE {
            idle.push((Instant::now(), connection));
        }
        Ok(Reply { status, body, location })
    }
}
