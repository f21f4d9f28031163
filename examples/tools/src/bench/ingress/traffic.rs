//! A backend that responds immediately, and closed-loop clients that send the next request on each response.

use std::io::{Error, Read, Result, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join_all;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use tokio_rustls::TlsConnector;

use super::{ADDRESS, HOST};

/// The number of requests in flight. With HTTP/1.1, each has a connection of its own.
const CLIENTS: usize = 16;
const STREAMS_PER_CONNECTION: usize = 4;
const REQUEST: &[u8] = b"GET /path HTTP/1.1\r\nhost: a.test\r\nuser-agent: bench\r\naccept: */*\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-type: text/plain\r\ncontent-length: 5\r\n\r\nhello";

/// Starts a backend that answers every request with a few bytes and never stops.
pub(super) fn serve() -> Result<SocketAddr> {
    let listener = TcpListener::bind(SocketAddr::from((ADDRESS, 0)))?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // The thread exits when the peer disconnects.
            std::thread::spawn(move || serve_connection(stream));
        }
    });
    Ok(address)
}

fn serve_connection(mut stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    while read_until(&mut stream, b"\r\n\r\n")? {
        stream.write_all(RESPONSE)?;
    }
    Ok(())
}

/// Reads one message ending in `end`. Returns false at the end of the stream.
fn read_until(stream: &mut impl Read, end: &[u8]) -> Result<bool> {
    let mut buffer = [0; 4096];
    let mut length = 0;
    loop {
        match stream.read(&mut buffer[length..])? {
            0 => return Ok(false),
            more => length += more,
        }
        if buffer[..length].ends_with(end) {
            return Ok(true);
        }
    }
}

/// The protocol between the clients and the proxy. The backend always speaks plain HTTP/1.1.
#[derive(Clone)]
pub(super) enum ClientProtocol {
    Http1,
    /// HTTP/1.1 over TLS.
    Https(Arc<ClientConfig>),
    /// HTTP/2 over TLS.
    Http2(Arc<ClientConfig>),
}

impl ClientProtocol {
    /// Returns the prefix of the measurements' names.
    pub(super) fn prefix(&self) -> &'static str {
        match self {
            Self::Http1 => "",
            Self::Https(_) => "tls-",
            Self::Http2(_) => "http2-",
        }
    }

    pub(super) fn is_encrypted(&self) -> bool {
        !matches!(self, Self::Http1)
    }

    /// Sends `requests` requests, with one thread per connection, and checks each response.
    pub(super) fn send_requests(&self, address: SocketAddr, requests: usize) -> Result<()> {
        let connections =
            if matches!(self, Self::Http2(_)) { CLIENTS / STREAMS_PER_CONNECTION } else { CLIENTS };
        std::thread::scope(|scope| {
            let spawn = |_| scope.spawn(move || self.run_connection(address, requests / connections));
            let clients: Vec<_> = (0..connections).map(spawn).collect();
            clients
                .into_iter()
                .try_for_each(|client| client.join().map_err(|_| Error::other("a client panicked"))?)
        })
    }

    fn run_connection(&self, address: SocketAddr, requests: usize) -> Result<()> {
        let stream = TcpStream::connect(address)?;
        let name = ServerName::try_from(HOST).map_err(Error::other)?;
        stream.set_nodelay(true)?;
        match self {
            Self::Http1 => run_http1_client(stream, requests),
            Self::Https(config) => {
                let tls = ClientConnection::new(config.clone(), name).map_err(Error::other)?;
                run_http1_client(StreamOwned::new(tls, stream), requests)
            }
            Self::Http2(config) => {
                tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
                    stream.set_nonblocking(true)?;
                    let stream = tokio::net::TcpStream::from_std(stream)?;
                    let stream =
                        TokioIo::new(TlsConnector::from(config.clone()).connect(name, stream).await?);
                    let (sender, connection) =
                        handshake(TokioExecutor::new(), stream).await.map_err(Error::other)?;
                    tokio::spawn(connection);
                    let client = |_| run_http2_client(sender.clone(), requests / STREAMS_PER_CONNECTION);
                    try_join_all((0..STREAMS_PER_CONNECTION).map(client)).await.map(drop)
                })
            }
        }
    }
}

async fn run_http2_client(mut sender: SendRequest<Empty<Bytes>>, requests: usize) -> Result<()> {
    let request = Request::get(format!("https://{HOST}/path")).header("user-agent", "bench");
    let request = request.header("accept", "*/*").body(Empty::new()).map_err(Error::other)?;
    for _ in 0..requests {
        let (head, body) = sender.send_request(request.clone()).await.map_err(Error::other)?.into_parts();
        if head.status != StatusCode::OK || body.collect().await.map_err(Error::other)?.to_bytes() != "hello"
        {
            return Err(Error::other(format!("wrong response with status {}", head.status)));
        }
    }
    Ok(())
}

fn run_http1_client(mut stream: impl Read + Write, requests: usize) -> Result<()> {
    for _ in 0..requests {
        stream.write_all(REQUEST)?;
        if !read_until(&mut stream, b"\r\n\r\nhello")? {
            return Err(Error::other("the proxy closed a connection"));
        }
    }
    Ok(())
}
