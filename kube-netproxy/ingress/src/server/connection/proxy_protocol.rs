//! HAProxy's PROXY protocol, versions 1 and 2, by which a TCP load balancer passes on the client's address.
//!
//! The fuzz targets include this file, so it uses nothing else of this crate.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::net::TcpStream;

const V1_SIGNATURE: &[u8] = b"PROXY ";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const V1_MAX_LENGTH: usize = 107;
/// The version and command in one byte of a version 2 header. `LOCAL` is the balancer's own connection.
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
/// The address family and transport in the next byte.
const V2_TCP_OVER_IPV4: u8 = 0x11;
const V2_TCP_OVER_IPV6: u8 = 0x21;
/// The pause before looking again at the beginning of a signature, since peeking does not wait for more.
const PEEK_INTERVAL: Duration = Duration::from_millis(10);

/// The client's address, and the port to which it connected.
#[derive(Debug, PartialEq)]
pub(super) struct ProxiedConnection {
    pub(super) client: SocketAddr,
    pub(super) port: u16,
}

/// A stream whose next bytes can be read without consuming them.
pub(super) trait Peek: AsyncRead + Unpin {
    fn peek(&mut self, buffer: &mut [u8]) -> impl Future<Output = io::Result<usize>> + Send;
}

impl Peek for TcpStream {
    async fn peek(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        TcpStream::peek(self, buffer).await
    }
}

/// Consumes the PROXY header, if the stream starts with one. A health check's header names no client.
pub(super) async fn read(stream: &mut impl Peek) -> io::Result<Option<ProxiedConnection>> {
    let mut buffer = [0; V2_SIGNATURE.len()];
    loop {
        let length = stream.peek(&mut buffer).await?;
        match &buffer[..length] {
            start if start.starts_with(V1_SIGNATURE) => return read_v1(stream).await,
            V2_SIGNATURE => return read_v2(stream).await,
            start @ [_, ..] if V1_SIGNATURE.starts_with(start) || V2_SIGNATURE.starts_with(start) => {}
            _ => return Ok(None),
        }
        tokio::time::sleep(PEEK_INTERVAL).await;
    }
}

async fn read_v1(stream: &mut impl Peek) -> io::Result<Option<ProxiedConnection>> {
    // The bytes after the line belong to the client, so each read takes only what a peek has shown to be the line's.
    let mut line = Vec::new();
    let mut buffer = [0; V1_MAX_LENGTH];
    while !line.ends_with(b"\n") {
        let available = stream.peek(&mut buffer[line.len()..]).await?;
        let start = &mut buffer[line.len()..][..available];
        let length = start.split_inclusive(|byte| *byte == b'\n').next().ok_or_else(invalid)?.len();
        stream.read_exact(&mut start[..length]).await?;
        line.extend_from_slice(&start[..length]);
        if line.len() == V1_MAX_LENGTH {
            break;
        }
    }
    parse_v1(&String::from_utf8_lossy(&line))
}

fn parse_v1(line: &str) -> io::Result<Option<ProxiedConnection>> {
    let fields: Vec<_> = line.strip_suffix("\r\n").ok_or_else(invalid)?.split(' ').collect();
    match fields[..] {
        [_, "UNKNOWN", ..] => Ok(None),
        [_, "TCP4" | "TCP6", source, _destination, source_port, port] => {
            let client = SocketAddr::new(parse_field(source)?, parse_field(source_port)?);
            Ok(Some(ProxiedConnection { client, port: parse_field(port)? }))
        }
        _ => Err(invalid()),
    }
}

fn parse_field<T: std::str::FromStr>(text: &str) -> io::Result<T> {
    text.parse().map_err(|_| invalid())
}

async fn read_v2(stream: &mut impl Peek) -> io::Result<Option<ProxiedConnection>> {
    let mut head = [0; 16];
    stream.read_exact(&mut head).await?;
    let [.., command, family, high, low] = head;
    let mut body = vec![0; u16::from_be_bytes([high, low]).into()];
    stream.read_exact(&mut body).await?;
    match (command, family) {
        (V2_PROXY, V2_TCP_OVER_IPV4) => parse_addresses::<4>(&body).map(Some).ok_or_else(invalid),
        (V2_PROXY, V2_TCP_OVER_IPV6) => parse_addresses::<16>(&body).map(Some).ok_or_else(invalid),
        (V2_LOCAL | V2_PROXY, _) => Ok(None),
        _ => Err(invalid()),
    }
}

/// Parses the source and destination addresses, of `N` bytes each, and their ports.
fn parse_addresses<const N: usize>(body: &[u8]) -> Option<ProxiedConnection>
where
    IpAddr: From<[u8; N]>,
{
    let (source, rest) = body.split_first_chunk::<N>()?;
    let (source_port, rest) = rest.get(N..)?.split_first_chunk()?;
    let client = SocketAddr::new((*source).into(), u16::from_be_bytes(*source_port));
    Some(ProxiedConnection { client, port: u16::from_be_bytes(*rest.first_chunk()?) })
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "invalid PROXY protocol header")
}
