//! Connects through an HTTP, HTTPS or SOCKS5 proxy.

use std::{fmt, io};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_socks::tcp::Socks5Stream;

use crate::{Stream, Verifier};

/// The maximum size of the response head to a `CONNECT` request, in bytes.
const MAX_RESPONSE_HEAD_BYTES: usize = 64 << 10;
/// The position of the code in a status line such as `HTTP/1.1 200 OK`.
const STATUS_CODE_RANGE: std::ops::Range<usize> = 9..12;

/// An HTTP, HTTPS or SOCKS5 proxy. Its credentials are never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Proxy {
    scheme: Scheme,
    host: String,
    port: u16,
    credentials: Option<Credentials>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scheme {
    Http,
    Https,
    Socks5,
}

/// The user information of a proxy URL, percent-decoded.
#[derive(Clone, PartialEq, Eq)]
struct Credentials {
    user: Vec<u8>,
    password: Vec<u8>,
}

impl Proxy {
    /// Parses `[SCHEME://][USER:PASSWORD@]HOST[:PORT]`; the scheme is `http` (the default), `https`, `socks5`
    /// or `socks5h`.
    ///
    /// # Errors
    /// Fails if the URL is malformed or has an unsupported scheme.
    pub fn parse(url: &str) -> io::Result<Self> {
        let url = url.trim();
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let scheme = Scheme::parse(scheme)?;

        // A password may contain an unescaped `@`. The credentials are split off first, so that no error has them.
        let (credentials, address) = match rest.rsplit_once('@') {
            Some((user_info, address)) => (Some(Credentials::parse(user_info)), address),
            None => (None, rest),
        };
        let Some((host, port)) = parse_address(address, scheme.default_port()) else {
            return Err(invalid_input(format!("invalid proxy address {address:?}")));
        };
        Ok(Self { scheme, host, port, credentials })
    }

    /// Opens a tunnel to `host:port` through the proxy (`CONNECT` or SOCKS5), which resolves the name. It has no
    /// timeout.
    ///
    /// # Errors
    /// Fails if the proxy is unreachable or refuses the tunnel; the error names the proxy.
    pub async fn tunnel(&self, host: &str, port: u16) -> io::Result<Stream> {
        let host = host.trim_matches(['[', ']']);
        self.open_tunnel(host, port).await.map_err(|error| self.wrap_error(&error))
    }

    /// Opens a connection for plain HTTP requests to `host:port`. HTTP proxies forward such requests
    /// themselves, and most refuse to tunnel them. The requests must be in absolute form, which hyper's
    /// client uses on this connection, and need the [`authorization`](Self::authorization) header.
    ///
    /// # Errors
    /// Fails if the proxy cannot be reached.
    pub async fn forward(&self, host: &str, port: u16) -> io::Result<Stream> {
        if self.scheme == Scheme::Socks5 {
            return self.tunnel(host, port).await;
        }
        self.connect().await.map(Stream::forwarding).map_err(|error| self.wrap_error(&error))
    }

    /// Returns the `Proxy-Authorization` header value, if this is an HTTP or HTTPS proxy with credentials.
    pub fn authorization(&self) -> Option<HeaderValue> {
        if self.scheme == Scheme::Socks5 {
            return None;
        }

        let Credentials { user, password } = self.credentials.as_ref()?;
        let encoded = STANDARD.encode([user, &b":"[..], password].concat());
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Connects to the proxy itself.
    async fn connect(&self) -> io::Result<Stream> {
        let stream = Stream::connect(&self.host, self.port).await?;
        if self.scheme != Scheme::Https {
            return Ok(stream);
        }

        let verifier = tokio::task::spawn_blocking(|| Verifier::with_system_roots([])).await?;
        let tls = verifier.client_config().map_err(io::Error::other)?.with_no_client_auth();
        stream.secure(&self.host, tls.into()).await
    }

    async fn open_tunnel(&self, host: &str, port: u16) -> io::Result<Stream> {
        let mut stream = self.connect().await?;
        if self.scheme == Scheme::Socks5 {
            return self.socks5_connect(stream, host, port).await;
        }

        let target = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        http_connect(&mut stream, &target, self.authorization()).await?;
        Ok(stream)
    }

    async fn socks5_connect(&self, stream: Stream, host: &str, port: u16) -> io::Result<Stream> {
        let target = (host, port);
        let handshake = match &self.credentials {
            Some(Credentials { user, password }) => {
                let (Ok(user), Ok(password)) = (str::from_utf8(user), str::from_utf8(password)) else {
                    return Err(invalid_input("SOCKS5 credentials must be UTF-8".to_owned()));
                };
                Socks5Stream::connect_with_password_and_socket(stream, target, user, password).await
            }
            None => Socks5Stream::connect_with_socket(stream, target).await,
        };

        match handshake {
            Ok(tunnel) => Ok(tunnel.into_inner()),
            Err(tokio_socks::Error::Io(error)) => Err(error),
            Err(error) => Err(io::Error::other(format!("SOCKS5 request for {host}:{port}: {error}"))),
        }
    }

    fn wrap_error(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("proxyconnect {self}: {error}"))
    }
}

impl Scheme {
    fn parse(name: &str) -> io::Result<Self> {
        match name.to_lowercase().as_str() {
            "http" => Ok(Self::Http),
            "https" => Ok(Self::Https),
            "socks5" | "socks5h" => Ok(Self::Socks5),
            other => Err(invalid_input(format!("unsupported proxy scheme {other:?}"))),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Socks5 => "socks5",
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
            Self::Socks5 => 1080,
        }
    }
}

impl Credentials {
    fn parse(user_info: &str) -> Self {
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        Self { user: percent_decode_str(user).collect(), password: percent_decode_str(password).collect() }
    }
}

/// Parses `HOST[:PORT]`. An IPv6 address keeps its brackets.
fn parse_address(address: &str, default_port: u16) -> Option<(String, u16)> {
    let uri: Uri = format!("http://{address}").parse().ok()?;
    let authority = uri.authority()?;
    let host = authority.host();
    if host.is_empty() {
        return None;
    }

    // `port_u16` does not tell a missing port from an invalid one.
    let port = if authority.as_str() == host { default_port } else { authority.port_u16()? };
    Some((host.to_owned(), port))
}

fn invalid_input(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

/// Turns a connection to an HTTP proxy into a tunnel to `target`, which is `HOST:PORT`.
///
/// # Errors
/// Fails if `target` is malformed, the connection fails, or the proxy refuses the tunnel.
pub async fn http_connect(
    stream: &mut Stream,
    target: &str,
    authorization: Option<HeaderValue>,
) -> io::Result<()> {
    // Parsing keeps line breaks in the target out of the request.
    let target: http::uri::Authority = target.parse().map_err(io::Error::other)?;
    let mut request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n").into_bytes();
    if let Some(value) = authorization {
        request.extend([b"Proxy-Authorization: ", value.as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    stream.write_all(&request).await?;
    stream.flush().await?;

    let status = read_response_status(stream).await?;
    if !status.is_success() {
        return Err(io::Error::other(format!("CONNECT {target}: {status}")));
    }
    Ok(())
}

/// Reads the response head and returns its status code. Reads byte by byte, because the bytes after the head
/// belong to the tunnel.
async fn read_response_status(stream: &mut Stream) -> io::Result<StatusCode> {
    let mut head = Vec::new();
    while !(head.ends_with(b"\n\r\n") || head.ends_with(b"\n\n")) && head.len() < MAX_RESPONSE_HEAD_BYTES {
        head.push(stream.read_u8().await?);
    }

    if head.len() < MAX_RESPONSE_HEAD_BYTES
        && head.starts_with(b"HTTP/1.")
        && let Some(code) = head.get(STATUS_CODE_RANGE)
        && let Ok(status) = StatusCode::from_bytes(code)
    {
        return Ok(status);
    }
    Err(io::Error::other("the response to CONNECT is not HTTP"))
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}:{}", self.scheme.name(), self.host, self.port)
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests;
