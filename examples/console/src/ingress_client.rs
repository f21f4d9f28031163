//! Sends one request to an ingress controller, without a proxy, credentials or redirects.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use http::{Request, header};
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use kube_shared_transport::Verifier;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

use crate::diagnosis::certificate::Certificate;
use crate::diagnosis::probe::Scheme;
use crate::diagnosis::request::{Reply, RequestError, RequestQuery, is_routable};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the head of the response, or why there is none.
pub(crate) async fn send(query: RequestQuery) -> Result<Reply, RequestError> {
    match tokio::time::timeout(TIMEOUT, connect_and_get(&query)).await {
        Ok(result) => result,
        Err(_elapsed) => Err(RequestError::TimedOut(TIMEOUT)),
    }
}

async fn connect_and_get(query: &RequestQuery) -> Result<Reply, RequestError> {
    // The addresses are checked after the lookup, since a name may resolve to any of them.
    let resolved = lookup_host((query.address.as_str(), query.port)).await?;
    let addresses: Vec<SocketAddr> = resolved.filter(|address| is_routable(address.ip())).collect();
    if addresses.is_empty() {
        return Err(RequestError::Unroutable);
    }

    let stream = TcpStream::connect(&addresses[..]).await?;
    if query.scheme == Scheme::Http {
        return get(stream, query).await;
    }

    // The diagnosis judges the certificate, and the request holds nothing secret.
    let config = Verifier::insecure().client_config()?.with_no_client_auth();
    let name = ServerName::try_from(query.host.trim_matches(['[', ']']).to_owned())?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;

    let (_, session) = stream.get_ref();
    let certificate = match session.peer_certificates() {
        Some([leaf, ..]) => Certificate::parse(leaf),
        _ => None,
    };

    let reply = get(stream, query).await?;
    Ok(Reply { certificate, ..reply })
}

async fn get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    query: &RequestQuery,
) -> Result<Reply, RequestError> {
    let host = match query.host.parse::<Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]"),
        Err(_) => query.host.clone(),
    };
    let request = Request::get(&query.path)
        .header(header::HOST, host)
        .header(header::USER_AGENT, "cluster-why")
        .header(header::ACCEPT, "*/*")
        .body(Empty::<Bytes>::new())?;

    // The connection must be polled for the request to make progress. If it ends first, the request has its result.
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let response = match select(Box::pin(sender.send_request(request)), connection).await {
        Either::Left((response, _)) => response?,
        Either::Right((_, response)) => response.await?,
    };

    let location = response.headers().get(header::LOCATION).and_then(|value| value.to_str().ok());
    Ok(Reply { status: response.status().as_u16(), location: location.map(str::to_owned), certificate: None })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn request_goes_to_controller_and_follows_no_redirect() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let location = format!("http://127.0.0.1:{port}/next");
        let response = format!("HTTP/1.1 302 Found\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n");

        // The listener closes after one request, so a second one would fail.
        let server = async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            String::from_utf8(head).unwrap()
        };
        let query = RequestQuery {
            address: "127.0.0.1".into(),
            port,
            scheme: Scheme::Http,
            host: "shop.invalid".into(),
            path: "/cart".into(),
        };

        let (head, reply) = tokio::join!(server, send(query));
        let reply = reply.unwrap();
        assert!(head.starts_with("GET /cart HTTP/1.1\r\nhost: shop.invalid\r\n"), "{head}");
        assert_eq!((reply.status, reply.location), (302, Some(location)));
    }
}
