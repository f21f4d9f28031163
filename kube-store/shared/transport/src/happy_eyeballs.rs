//! Connects to a host with several addresses, some of which may not answer (Happy Eyeballs, RFC 8305).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::timeout;

/// How long a connection attempt runs alone before the next one starts, as in Go.
const ATTEMPT_DELAY: Duration = Duration::from_millis(300);
/// The maximum number of addresses that are tried.
const MAX_ATTEMPTS: usize = 32;
/// The default of Go's dialer.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The amount of unsent data at which a socket stops accepting writes (`TCP_NOTSENT_LOWAT`).
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 32 << 10;

/// Opens a direct TCP connection with `TCP_NODELAY`. It has no timeout, and is cancel safe.
///
/// The addresses of `target` are tried with alternating families. The next attempt starts when one fails or
/// after 300 ms, and the first connection wins.
///
/// # Errors
/// Fails if the host name does not resolve, or with the first error if no address accepts the connection.
pub async fn connect(target: impl ToSocketAddrs) -> io::Result<TcpStream> {
    let addresses = lookup_host(target).await?.collect();
    configure(connect_with(addresses, TcpStream::connect).await?)
}

/// Sets the socket options of an outbound connection.
pub(crate) fn configure(stream: TcpStream) -> io::Result<TcpStream> {
    // Without keepalive probes, a watch would never learn that its server has rebooted.
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(&stream).set_tcp_keepalive(&keepalive)?;
    stream.set_nodelay(true)?;

    // HTTP/2 can interleave its streams only before their bytes reach the socket, and a full send buffer takes a
    // slow link many seconds. The connection also works where the option is unsupported.
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
    Ok(stream)
}

/// Tries `addresses` as [`connect`] does, opening each connection with `dial`.
///
/// # Errors
/// Fails if there is no address, or with the first error if every attempt fails.
pub async fn connect_with<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    dial: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut untried = interleave_families(addresses).into_iter().take(MAX_ATTEMPTS);
    let mut attempts = FuturesUnordered::new();
    let mut first_error = None;
    loop {
        if let Some(address) = untried.next() {
            attempts.push(dial(address));
        }

        // The delay only serves to start the next attempt.
        let finished = match untried.len() {
            0 => Ok(attempts.next().await),
            _ => timeout(ATTEMPT_DELAY, attempts.next()).await,
        };
        match finished {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => first_error = first_error.or(Some(error)),
            Ok(None) => return Err(first_error.unwrap_or_else(|| io::Error::other("no such host"))),
            Err(_elapsed) => {}
        }
    }
}

/// Alternates between IPv6 and IPv4, starting with the family that the resolver prefers.
fn interleave_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == prefers_ipv6);

    let mut others = others.into_iter();
    let mut interleaved = Vec::with_capacity(preferred.len() + others.len());
    for address in preferred {
        interleaved.push(address);
        if let Some(other) = others.next() {
            interleaved.push(other);
        }
    }
    interleaved.extend(others);
    interleaved
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    const SILENT: u16 = 1;
    const REFUSING: u16 = 2;
    const OPEN: u16 = 3;
    const SLOW: u16 = 4;

    async fn fake_dial(address: SocketAddr) -> io::Result<u16> {
        match address.port() {
            SILENT => std::future::pending().await,
            REFUSING => return Err(io::Error::other(address.ip().to_string())),
            SLOW => sleep(Duration::from_secs(5)).await,
            _ => {}
        }
        Ok(address.port())
    }

    async fn check(addresses: &[SocketAddr], expected: Result<u16, &str>, millis: u128) {
        let start = Instant::now();
        let found = connect_with(addresses.to_vec(), fake_dial).await.map_err(|error| error.to_string());
        assert_eq!((found, start.elapsed().as_millis()), (expected.map_err(str::to_owned), millis));
    }

    #[tokio::test]
    async fn connection_sends_keepalive_probes() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = crate::host_network::connect(vec![listener.local_addr().unwrap()]).await.unwrap();
        assert!(SockRef::from(&stream).keepalive().unwrap());
    }

    #[tokio::test(start_paused = true)]
    async fn dead_address_only_delays_the_connection() {
        let v4 = |port| SocketAddr::from(([192, 0, 2, 1], port));
        let v6 = |port| SocketAddr::from(([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1], port));
        check(&[v6(OPEN), v4(SILENT)], Ok(OPEN), 0).await;
        check(&[v6(SILENT), v6(SILENT), v4(OPEN)], Ok(OPEN), 300).await;
        check(&[v4(SILENT), v4(SILENT), v4(OPEN)], Ok(OPEN), 600).await;
        check(&[v6(REFUSING), v4(OPEN)], Ok(OPEN), 0).await;
        check(&[v6(SLOW), v4(REFUSING)], Ok(SLOW), 5000).await;
        check(&[v6(REFUSING), v4(REFUSING)], Err("2001:db8::1"), 0).await;
        check(&[], Err("no such host"), 0).await;
    }
}
