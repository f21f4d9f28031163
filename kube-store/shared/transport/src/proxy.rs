//! Connects through an HTTP, HTTPS or SOCKS5 proxy.

mod socks;

use std::{fmt, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{Stream, Verifier};

/// The maximum size of the response head to a `CONNECT` request, in bytes.
const MAX_RESPONSE_HEAD_BYTES: usize = 64 << 10;

/// An HTTP, HTTPS or SOCKS5 proxy. Its credentials are never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    scheme: &'static str,
    host: String,
    port: u16,
    credentials: Option<(Vec<u8>, Vec<u8>)>,
}

impl Proxy {
    /// Parses `[SCHEME://][USER:PASSWORD@]HOST[:PORT]`; the scheme is `http` (the default), `https`, `socks5`
    /// or `socks5h`.
    ///
    /// # Errors
    /// Fails if the URL is malformed or has an unsupported scheme.
    pub fn parse(url: &str) -> io::Result<Self> {
        let invalid = |cause: String| io::Error::new(io::ErrorKind::InvalidInput, cause);
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
        let (scheme, default_port) = match &*scheme.to_lowercase() {
            "http" => ("http", 80),
            "https" => ("https", 443),
            "socks5" | "socks5h" => ("socks5", 1080),
            other => return Err(invalid(format!("unsupported proxy scheme {other:?}"))),
        };
        let (user, address) =
            rest.rsplit_once('@').map_or((None, rest), |(user, address)| (Some(user), address));
        let bad = || invalid(format!("invalid proxy address {address:?}"));
        let uri: Uri = format!("http://{address}").parse().map_err(|_| bad())?;
        let host = uri.host().filter(|host| !host.is_empty()).ok_or_else(bad)?;
        let is_portless = uri.authority().is_some_and(|authority| authority == host);
        let port = uri.port_u16().or(is_portless.then_some(default_port)).ok_or_else(bad)?;
        let decode = |text| percent_decode_str(text).collect();
        let credentials = user.map(|user| user.split_once(':').unwrap_or((user, "")));
        let credentials = credentials.map(|(user, password)| (decode(user), decode(password)));
        Ok(Self { scheme, host: host.to_owned(), port, credentials })
    }

    /// Opens a tunnel to `host:port` through the proxy (`CONNECT` or SOCKS5), which resolves the name. It has no
    /// timeout.
    ///
    /// # Errors
    /// Fails if the proxy is unreachable or refuses the tunnel; the error names the proxy.
    pub async fn tunnel(&self, host: &str, port: u16) -> io::Result<Stream> {
        let host = host.trim_matches(['[', ']']);
        let tunnel = async {
            let mut stream = self.connect().await?;
            match self.scheme {
                "socks5" => socks::connect(&mut stream, host, port, self.credentials.as_ref()).await?,
                _ => self.send_connect(&mut stream, host, port).await?,
            }
            Ok(stream)
        };
        tunnel.await.map_err(|error| self.wrap_error(&error))
    }

    /// Opens a connection for plain HTTP requests to `host:port`. HTTP proxies forward such requests
    /// themselves, and most refuse to tunnel them. The requests must be in absolute form, which hyper's
    /// client uses on this connection, and need the [`authorization`](Self::authorization) header.
    ///
    /// # Errors
    /// Fails if the proxy cannot be reached.
    pub async fn forward(&self, host: &str, port: u16) -> io::Result<Stream> {
        match self.scheme {
            "socks5" => self.tunnel(host, port).await,
            _ => self.connect().await.map(Stream::forwarding).map_err(|error| self.wrap_error(&error)),
        }
    }

    /// Returns the `Proxy-Authorization` header value, if this is an HTTP or HTTPS proxy with credentials.
    pub fn authorization(&self) -> Option<HeaderValue> {
        let (user, password) = self.credentials.as_ref().filter(|_| self.scheme != "socks5")?;
        let encoded = STANDARD.encode([user, &b":"[..], password].concat());
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    async fn connect(&self) -> io::Result<Stream> {
        let stream = Stream::connect(&self.host, self.port).await?;
        if self.scheme != "https" {
            return Ok(stream);
        }
        let verifier = tokio::task::spawn_blocking(|| Verifier::with_system_roots([])).await?;
        let tls = verifier.client_config().map_err(io::Error::other)?.with_no_client_auth();
        stream.secure(&self.host, tls.into()).await
    }

    async fn send_connect(&self, stream: &mut Stream, host: &str, port: u16) -> io::Result<()> {
        let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        http_connect(stream, &target, self.authorization()).await
    }

    fn wrap_error(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("proxyconnect {self}: {error}"))
    }
}

/// Turns a connection to an HTTP proxy into a tunnel to `target`, which is `HOST:PORT`.
pub async fn http_connect(
    stream: &mut Stream,
    target: &str,
    authorization: Option<HeaderValue>,
) -> io::Result<()> {
    let target: http::uri::Authority = target.parse().map_err(io::Error::other)?;
    let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
    if let Some(value) = authorization {
        request.extend([b"Proxy-Authorization: ", value.as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    stream.write_all(&request).await?;
    stream.flush().await?;
    let status = read_response_status(stream).await?;
    match status.is_success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("CONNECT {target}: {status}"))),
    }
}

/// Reads the response head and returns its status code. Reads byte by byte, because the bytes after the head
/// belong to the tunnel.
async fn read_response_status(stream: &mut Stream) -> io::Result<http::StatusCode> {
    let mut head = Vec::new();
    while !(head.ends_with(b"\n\r\n") || head.ends_with(b"\n\n")) && head.len() < MAX_RESPONSE_HEAD_BYTES {
        head.push(stream.read_u8().await?);
    }
    let code =
        head.get(9..12).filter(|_| head.starts_with(b"HTTP/1.") && head.len() < MAX_RESPONSE_HEAD_BYTES);
    let status = code.and_then(|code| http::StatusCode::from_bytes(code).ok());
    status.ok_or_else(|| io::Error::other("the response to CONNECT is not HTTP"))
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}:{}", self.scheme, self.host, self.port)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
