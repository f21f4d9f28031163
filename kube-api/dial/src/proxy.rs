//! One proxy.

mod socks;

use std::{fmt, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Uri};
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{Stream, Verifier};

/// The longest answer to `CONNECT`, in bytes.
const MAX_HEAD: usize = 64 << 10;

/// A proxy. Its credentials are never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    scheme: &'static str,
    host: String,
    port: u16,
    credentials: Option<(Vec<u8>, Vec<u8>)>,
}

impl Proxy {
    /// Reads `[SCHEME://][USER:PASSWORD@]HOST[:PORT]`; the scheme is `http` (the default), `https`, `socks5` or `socks5h`.
    ///
    /// # Errors
    /// If it is not of this form.
    pub fn parse(url: &str) -> io::Result<Self> {
        let invalid = |cause: String| io::Error::new(io::ErrorKind::InvalidInput, cause);
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
        let (scheme, default_port) = match &*scheme.to_lowercase() {
            "http" => ("http", 80),
            "https" => ("https", 443),
            "socks5" | "socks5h" => ("socks5", 1080),
            other => return Err(invalid(format!("unsupported proxy scheme {other:?}"))),
        };
        let (user, place) = rest.rsplit_once('@').map_or((None, rest), |(user, place)| (Some(user), place));
        let bad = || invalid(format!("invalid proxy address {place:?}"));
        let uri: Uri = format!("http://{place}").parse().map_err(|_| bad())?;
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
    /// If the proxy is unreachable or refuses; the error names the proxy.
    pub async fn tunnel(&self, host: &str, port: u16) -> io::Result<Stream> {
        let host = host.trim_matches(['[', ']']);
        let tunnel = async {
            let mut stream = self.connect().await?;
            match self.scheme {
                "socks5" => socks::connect(&mut stream, host, port, self.credentials.as_ref()).await?,
                _ => self.ask(&mut stream, host, port).await?,
            }
            Ok(stream)
        };
        tunnel.await.map_err(|error| self.named(&error))
    }

    /// A connection for plain HTTP requests to `host:port`. HTTP proxies forward these themselves, and most refuse to tunnel them: the
    /// requests have to be in absolute form, as hyper's client then sends them, and need [`authorization`](Self::authorization).
    ///
    /// # Errors
    /// If the proxy cannot be reached.
    pub async fn forward(&self, host: &str, port: u16) -> io::Result<Stream> {
        match self.scheme {
            "socks5" => self.tunnel(host, port).await,
            _ => self.connect().await.map(Stream::forwarding).map_err(|error| self.named(&error)),
        }
    }

    /// The value of `Proxy-Authorization`, if this proxy takes one.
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

    async fn ask(&self, stream: &mut Stream, host: &str, port: u16) -> io::Result<()> {
        let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let target: http::uri::Authority = target.parse().map_err(io::Error::other)?;
        let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
        if let Some(value) = self.authorization() {
            request.extend([b"Proxy-Authorization: ", value.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        stream.write_all(&request).await?;
        stream.flush().await?;
        let status = status(stream).await?;
        match status.is_success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("CONNECT {target}: {status}"))),
        }
    }

    fn named(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("proxyconnect {self}: {error}"))
    }
}

/// Reads an answer's head, byte by byte, since what follows it is the tunnel's.
async fn status(stream: &mut Stream) -> io::Result<http::StatusCode> {
    let mut head = Vec::new();
    while !(head.ends_with(b"\n\r\n") || head.ends_with(b"\n\n")) && head.len() < MAX_HEAD {
        head.push(stream.read_u8().await?);
    }
    let code = head.get(9..12).filter(|_| head.starts_with(b"HTTP/1.") && head.len() < MAX_HEAD);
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
