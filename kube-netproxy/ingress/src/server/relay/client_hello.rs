//! Reads the server name (SNI) of a TLS connection without consuming its ClientHello.

use std::time::Duration;

use rustls::server::Acceptor;
use tokio::net::TcpStream;
use tokio::time::sleep;

/// The most bytes that are searched for a complete ClientHello.
const MAX_LENGTH: usize = 32 * 1024;
/// The first and the longest wait for the rest of an incomplete ClientHello.
const FIRST_DELAY: Duration = Duration::from_millis(1);
const MAX_DELAY: Duration = Duration::from_millis(250);

/// The reason why a connection's ClientHello cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientHelloError {
    /// The client has closed the connection, or sent [`MAX_LENGTH`] bytes without completing a ClientHello.
    #[error("no ClientHello received")]
    Missing,
    #[error(transparent)]
    Malformed(#[from] rustls::Error),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Returns the server name, or an empty string if the client sent none.
pub(crate) async fn peek_server_name(stream: &TcpStream) -> Result<String, ClientHelloError> {
    let mut buffer = vec![0; MAX_LENGTH];
    let mut delay = FIRST_DELAY;
    loop {
        let length = stream.peek(&mut buffer).await?;
        if let Some(name) = parse_server_name(&buffer[..length])? {
            return Ok(name);
        }
        if length == 0 || length == MAX_LENGTH {
            return Err(ClientHelloError::Missing);
        }
        // The socket stays readable while it holds peeked data, so the rest has to be polled for. Reading it
        // instead would need a wrapper that replays it, around every HTTPS connection.
        sleep(delay).await;
        delay = (delay * 2).min(MAX_DELAY);
    }
}

/// Returns `None` if the ClientHello is incomplete.
fn parse_server_name(mut received: &[u8]) -> Result<Option<String>, ClientHelloError> {
    let mut acceptor = Acceptor::default();
    while !received.is_empty() && acceptor.read_tls(&mut received)? > 0 {
        if let Some(accepted) = acceptor.accept().map_err(|(error, _)| error)? {
            return Ok(Some(accepted.client_hello().server_name().unwrap_or_default().to_owned()));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use kube_shared_transport::Verifier;
    use rustls::ClientConnection;

    use super::*;

    #[test]
    fn server_name_is_parsed_only_from_complete_client_hello() {
        for (server, expected) in [("a.test", "a.test"), ("192.0.2.1", "")] {
            let config = Verifier::insecure().client_config().unwrap().with_no_client_auth();
            let mut hello = Vec::new();
            ClientConnection::new(config.into(), server.try_into().unwrap())
                .unwrap()
                .write_tls(&mut hello)
                .unwrap();
            assert_eq!(parse_server_name(&hello).unwrap().as_deref(), Some(expected));
            assert!((0..hello.len()).all(|length| parse_server_name(&hello[..length]).unwrap().is_none()));
        }
        assert!(parse_server_name(b"GET / HTTP/1.1\r\n\r\n").is_err());
    }
}
