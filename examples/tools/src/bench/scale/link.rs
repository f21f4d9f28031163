//! One client: an identity, an address and an HTTP/2 connection that is made again when it is lost.

use std::cell::RefCell;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::net::TcpSocket;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsConnector;

use super::ledger::Ledger;
use super::plane::PORT;
use crate::Failure;

pub(super) const JSON: &str = "application/json";

pub(super) struct Link {
    from: Ipv4Addr,
    tls: TlsConnector,
    sender: tokio::sync::Mutex<Option<SendRequest<Full<Bytes>>>>,
    jitter: RefCell<fastrand::Rng>,
    pub(super) ledger: Rc<Ledger>,
}

impl Link {
    /// The client of this number, which gives it a loopback address of its own.
    pub(super) fn new(number: usize, mut tls: rustls::ClientConfig, ledger: Rc<Ledger>) -> Rc<Self> {
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let [.., high, low] = number.to_be_bytes();
        let (from, jitter) =
            (Ipv4Addr::new(127, 1, high, low), fastrand::Rng::with_seed(number as u64).into());
        Rc::new(Self { from, tls: Arc::new(tls).into(), sender: None.into(), jitter, ledger })
    }

    async fn sender(&self) -> Result<SendRequest<Full<Bytes>>, Failure> {
        let mut known = self.sender.lock().await;
        if let Some(sender) = known.as_ref().filter(|sender| !sender.is_closed()) {
            return Ok(sender.clone());
        }
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.from, 0).into())?;
        let stream = socket.connect(SocketAddr::from((Ipv4Addr::LOCALHOST, PORT))).await?;
        stream.set_nodelay(true)?;
        let stream = self.tls.connect(Ipv4Addr::LOCALHOST.into(), stream).await?;
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(known.insert(sender).clone())
    }

    /// One attempt. A patch is a strategic merge patch.
    pub(super) async fn send(
        &self,
        method: &Method,
        path: &str,
        accept: &str,
        body: Bytes,
    ) -> Result<Response<Incoming>, Failure> {
        let content = if method == Method::PATCH { "application/strategic-merge-patch+json" } else { JSON };
        let request = Request::builder().method(method).uri(format!("https://localhost{path}"));
        let request = request.header(header::CONTENT_TYPE, content).header(header::ACCEPT, accept);
        let answer = self.sender().await?.send_request(request.body(Full::new(body))?).await?;
        if answer.status() == StatusCode::TOO_MANY_REQUESTS || answer.status().is_server_error() {
            self.ledger.refused.update(|count| count + 1);
            // As client-go; the last second is the caller's.
            let retry_after = answer.headers().get(header::RETRY_AFTER);
            let seconds = retry_after.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
            sleep(Duration::from_secs(seconds.unwrap_or(1).saturating_sub(1))).await;
            return Err(format!("{path}: {}", answer.status()).into());
        }
        Ok(answer)
    }

    /// Asks until there is an answer, and says how long that attempt took.
    pub(super) async fn insist(
        &self,
        method: &Method,
        path: &str,
        body: Bytes,
    ) -> (StatusCode, Bytes, Duration) {
        loop {
            let started = Instant::now();
            if let Ok(answer) = self.send(method, path, JSON, body.clone()).await
                && let (head, body) = answer.into_parts()
                && let Ok(body) = body.collect().await
            {
                return (head.status, body.to_bytes(), started.elapsed());
            }
            self.back_off().await;
        }
    }

    /// A write of one object; `None` if that is gone, exists already, or is not the client's any more.
    pub(super) async fn write(&self, method: Method, path: &str, body: &Value) -> Option<Bytes> {
        let (status, answer, took) = self.insist(&method, path, body.to_string().into()).await;
        self.ledger.calls.borrow_mut().push(took);
        if !status.is_success() && ![403, 404, 409].contains(&status.as_u16()) {
            let trouble = format!("{method} {path}: {}", String::from_utf8_lossy(&answer));
            self.ledger.trouble.borrow_mut().get_or_insert(trouble);
        }
        status.is_success().then_some(answer)
    }

    /// Reads a collection to its end without keeping it, and answers its size.
    pub(super) async fn drain(&self, path: &str, accept: &str) -> Result<usize, Failure> {
        let answer = self.send(&Method::GET, path, accept, Bytes::new()).await?;
        let (status, mut body, mut size) = (answer.status(), answer.into_body(), 0);
        while let Some(frame) = body.frame().await {
            size += frame?.data_ref().map_or(0, Bytes::len);
        }
        if status.is_success() { Ok(size) } else { Err(format!("{path}: {status}").into()) }
    }

    /// About as long as client-go waits at first.
    pub(super) async fn back_off(&self) {
        let pause = self.jitter.borrow_mut().u64(800..1600);
        sleep(Duration::from_millis(pause)).await;
    }
}
