//! A SOCKS5 client (RFC 1928), with username and password authentication (RFC 1929).

use std::io;
use std::net::IpAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::Stream;

const VERSION: u8 = 5;
const METHOD_NO_AUTH: u8 = 0;
const METHOD_PASSWORD: u8 = 2;
const CONNECT: u8 = 1;
const IPV4: u8 = 1;
const DOMAIN_NAME: u8 = 3;
const IPV6: u8 = 4;

/// Performs the SOCKS5 handshake on `stream` and requests a connection to `host:port`.
pub(super) async fn connect(
    stream: &mut Stream,
    host: &str,
    port: u16,
    credentials: Option<&(Vec<u8>, Vec<u8>)>,
) -> io::Result<()> {
    authenticate(stream, credentials).await?;
    let address = match host.parse() {
        Ok(IpAddr::V4(address)) => [&[IPV4][..], &address.octets()].concat(),
        Ok(IpAddr::V6(address)) => [&[IPV6][..], &address.octets()].concat(),
        Err(_) => [vec![DOMAIN_NAME], length_prefixed(host.as_bytes())?].concat(),
    };
    let request = [&[VERSION, CONNECT, 0][..], &address, &port.to_be_bytes()].concat();
    let bound_address_len = match exchange(stream, &request).await? {
        [VERSION, 0, _, IPV4] => 4,
        [VERSION, 0, _, IPV6] => 16,
        [VERSION, 0, _, DOMAIN_NAME] => usize::from(stream.read_u8().await?),
        [_, reply, ..] => return Err(io::Error::other(format!("SOCKS5 reply {reply} for {host}:{port}"))),
    };
    stream.read_exact(&mut vec![0; bound_address_len + size_of::<u16>()]).await.map(drop)
}

async fn authenticate(stream: &mut Stream, credentials: Option<&(Vec<u8>, Vec<u8>)>) -> io::Result<()> {
    let methods =
        if credentials.is_some() { &[METHOD_NO_AUTH, METHOD_PASSWORD][..] } else { &[METHOD_NO_AUTH] };
    let is_authenticated =
        match (exchange(stream, &[vec![VERSION], length_prefixed(methods)?].concat()).await?, credentials) {
            ([VERSION, METHOD_NO_AUTH], _) => true,
            ([VERSION, METHOD_PASSWORD], Some((user, password))) => {
                let request = [vec![1], length_prefixed(user)?, length_prefixed(password)?].concat();
                matches!(exchange(stream, &request).await?, [_, 0])
            }
            _ => false,
        };
    if is_authenticated { Ok(()) } else { Err(io::Error::other("SOCKS5 authentication failed")) }
}

async fn exchange<const N: usize>(stream: &mut Stream, request: &[u8]) -> io::Result<[u8; N]> {
    let mut response = [0; N];
    stream.write_all(request).await?;
    stream.read_exact(&mut response).await?;
    Ok(response)
}

/// Prefixes `bytes` with a one-byte length.
fn length_prefixed(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let length = u8::try_from(bytes.len())
        .map_err(|_| io::Error::other("host name or credential too long for SOCKS5"))?;
    Ok([&[length], bytes].concat())
}
