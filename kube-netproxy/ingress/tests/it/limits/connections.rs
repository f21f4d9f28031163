//! Tests of how client connections begin and end.

use super::*;
use crate::endpoints::with_timeout;

const UPLOAD_BYTES: usize = 32 << 20;

/// Sends a body that exceeds the socket buffers, and only then reads, as simple clients do.
async fn upload(client: &mut RawTcpConnection, host: &str, expected: &str) {
    client.send(&format!("PUT / HTTP/1.1\r\nhost: {host}\r\ncontent-length: {UPLOAD_BYTES}\r\n\r\n")).await;
    with_timeout(client.0.write_all(&vec![0; UPLOAD_BYTES])).await.unwrap();
    client.read_until(expected).await;
}

#[tokio::test]
async fn early_response_reaches_client_that_is_still_uploading() {
    let (running, mut client, listener) = start_with_raw_endpoint(Config::default()).await;
    upload(&mut client, "unknown.test", "HTTP/1.1 404").await;
    let reject = async {
        let mut endpoint = RawTcpConnection::accept(&listener).await;
        endpoint
            .read_until("\r\n\r\n")
            .await
            .send("HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n")
            .await;
    };
    let mut client = RawTcpConnection::connect(&running).await;
    tokio::join!(upload(&mut client, "a.test", "HTTP/1.1 413"), reject);
}

#[tokio::test]
async fn idle_connection_makes_room_at_connection_limit() {
    let config = Config { connections: 1, idle_timeout: Duration::from_secs(3600), ..Config::default() };
    let (running, mut idle, _) = start_with_raw_endpoint(config).await;
    idle.send(UNROUTED).await.read_until("matches the request\n").await;
    RawTcpConnection::connect(&running).await.send(UNROUTED).await.read_until("HTTP/1.1 404").await;
    assert_eq!(idle.read_to_close().await, "");
}

#[tokio::test]
async fn closed_websocket_frees_its_slot_even_if_endpoint_stays() {
    let (running, mut client, listener) =
        start_with_raw_endpoint(Config { connections: 1, ..Config::default() }).await;
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";
    client.send(&format!("GET / HTTP/1.1\r\nhost: a.test\r\n{upgrade}")).await;
    let mut endpoint = RawTcpConnection::accept(&listener).await;
    endpoint
        .read_until("\r\n\r\n")
        .await
        .send(&format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}"))
        .await;
    client.read_until("\r\n\r\n").await;
    drop(client);
    assert_eq!(with_timeout(endpoint.0.read(&mut [0])).await.unwrap(), 0);
    advance_time(31).await;
    RawTcpConnection::connect(&running).await.send(UNROUTED).await.read_until("HTTP/1.1 404").await;
}

#[tokio::test(start_paused = true)]
async fn request_before_routes_are_loaded_gets_503_not_404() {
    let silent =
        tower::service_fn(|_| std::future::pending::<Result<Response<kube::client::Body>, Infallible>>());
    let config = Config { idle_timeout: Duration::from_secs(1 << 24), ..Config::default() };
    let proxy = IngressProxy::new(kube::Client::new(silent, "default"), config).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut client = RawTcpConnection(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
    client.send(GET).await;
    tokio::spawn(proxy.run(Some(listener), None, CancellationToken::new()));
    let mut status = [0; 12];
    tokio::time::timeout(Duration::from_secs(3600), client.0.read_exact(&mut status)).await.unwrap().unwrap();
    assert_eq!(&status, b"HTTP/1.1 503");
}

#[tokio::test]
async fn only_trusted_proxies_state_client_address() {
    let forwarded =
        "GET / HTTP/1.1\r\nhost: a.test\r\nx-forwarded-for: 192.0.2.7\r\nx-forwarded-proto: https\r\n\r\n";
    let v1 = "PROXY TCP4 192.0.2.8 192.0.2.1 4711 80\r\n";
    let v2 = "\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x01\x02\x03\x04hostpo\0P";
    for (trusted, header, expected) in [
        ("127.0.0.0/8", "", "a.test 192.0.2.7 https"),
        ("127.0.0.0/8", "PROXY UNKNOWN\r\n", "a.test 192.0.2.7 https"),
        ("127.0.0.0/8", v1, "a.test 192.0.2.8 http "),
        ("127.0.0.0/8", v2, "a.test 1.2.3.4 http "),
        ("10.0.0.0/8", "", "a.test 127.0.0.1 http "),
        ("10.0.0.0/8", v1, "HTTP/1.1 400"),
    ] {
        let config = Config { trusted_proxies: vec![trusted.parse().unwrap()], ..Config::default() };
        let options = ProxyFixtureOptions { config, ..ProxyFixtureOptions::default() };
        let running = start_with(options, &[start_backend().await], vec![]).await;
        RawTcpConnection::connect(&running)
            .await
            .send(header)
            .await
            .send(forwarded)
            .await
            .read_until(expected)
            .await;
    }
}

#[tokio::test]
async fn endpoint_beyond_its_share_of_sockets_gets_503() {
    let (running, mut last, listener) =
        start_with_raw_endpoint(Config { connections: 256, ..Config::default() }).await;
    let mut pending = Vec::new();
    for _ in 0..128 {
        let mut client = RawTcpConnection::connect(&running).await;
        client.send(GET).await;
        pending.push((client, RawTcpConnection::accept(&listener).await));
    }
    last.send(GET).await.read_until("HTTP/1.1 503").await;
}
