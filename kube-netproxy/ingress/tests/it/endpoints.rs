//! Tests of upstream connections, with the test acting as both client and endpoint over raw TCP.

use super::*;

pub(crate) const GET: &str = "GET / HTTP/1.1\r\nhost: a.test\r\n\r\n";
pub(crate) const OK_RESPONSE: &str = "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nfine";
pub(crate) const POST: &str = "POST / HTTP/1.1\r\nhost: a.test\r\ncontent-length: 4\r\n\r\n";

pub(crate) struct RawTcpConnection(pub(crate) TcpStream);

pub(crate) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future).await.expect("it happens")
}

impl RawTcpConnection {
    pub(crate) async fn connect(running: &ProxyFixture) -> Self {
        Self(TcpStream::connect(running.http).await.unwrap())
    }

    pub(crate) async fn accept(listener: &TcpListener) -> Self {
        Self(with_timeout(listener.accept()).await.unwrap().0)
    }

    pub(crate) async fn send(&mut self, text: &str) -> &mut Self {
        self.0.write_all(text.as_bytes()).await.unwrap();
        self
    }

    /// Reads until `text` has been received.
    pub(crate) async fn read_until(&mut self, text: &str) -> &mut Self {
        let mut received = String::new();
        while !received.ends_with(text) {
            received.push(with_timeout(self.0.read_u8()).await.expect(&received).into());
        }
        self
    }

    /// Reads everything until the peer closes the connection.
    pub(crate) async fn read_to_close(mut self) -> String {
        let mut rest = String::new();
        with_timeout(self.0.read_to_string(&mut rest)).await.unwrap();
        rest
    }
}

/// Starts a proxy, and returns it with a connected client and the listener of its only endpoint.
pub(crate) async fn start_with_raw_endpoint(config: Config) -> (ProxyFixture, RawTcpConnection, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let running = start_with(
        ProxyFixtureOptions { config, ..ProxyFixtureOptions::default() },
        &[listener.local_addr().unwrap()],
        vec![],
    )
    .await;
    let client = RawTcpConnection::connect(&running).await;
    (running, client, listener)
}

#[tokio::test]
async fn upstream_connection_is_reused_only_after_complete_response() {
    let (_running, mut client, listener) = start_with_raw_endpoint(Config::default()).await;
    client.send(GET).await;
    let mut endpoint = RawTcpConnection::accept(&listener).await;
    let partial_response = "HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nabc";
    endpoint.read_until("\r\n\r\n").await.send(OK_RESPONSE).await;
    client.read_until("fine").await.send(GET).await;
    endpoint.read_until("\r\n\r\n").await.send(partial_response).await;
    client.read_until("abc").await;
    endpoint.send("def").await;
    client.read_until("def").await.send(GET).await;
    endpoint.read_until("\r\n\r\n").await.send(partial_response).await;
    client.read_until("abc").await;
    drop(client);
    assert_eq!(endpoint.read_to_close().await, "");
}

#[tokio::test]
async fn closed_pooled_connection_retries_only_idempotent_requests() {
    let (_running, mut client, listener) = start_with_raw_endpoint(Config::default()).await;
    client.send(GET).await;
    for next in [GET, "POST / HTTP/1.1\r\nhost: a.test\r\n\r\n"] {
        let mut endpoint = RawTcpConnection::accept(&listener).await;
        endpoint.read_until("\r\n\r\n").await.send(OK_RESPONSE).await;
        client.read_until("fine").await.send(next).await;
        endpoint.read_until("\r\n\r\n").await;
    }
    client.read_until("HTTP/1.1 502").await;
}

#[tokio::test]
async fn request_body_keeps_streaming_after_early_response() {
    let (_running, mut client, listener) = start_with_raw_endpoint(Config::default()).await;
    client.send(POST).await.send("<<").await;
    let mut endpoint = RawTcpConnection::accept(&listener).await;
    endpoint.read_until("<<").await.send(OK_RESPONSE).await;
    client.read_until("fine").await.send(">>").await;
    endpoint.read_until(">>").await;
}

#[tokio::test]
async fn request_body_survives_failover_to_next_endpoint() {
    let dead = tokio::net::TcpSocket::new_v4().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    dead.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let running = start(&[dead.local_addr().unwrap(), listener.local_addr().unwrap()], vec![]).await;
    let mut client = RawTcpConnection::connect(&running).await;
    for _ in 0..2 {
        client.send(POST).await.send("body").await;
        RawTcpConnection::accept(&listener)
            .await
            .read_until("body")
            .await
            .send("HTTP/1.0 200 OK\r\n\r\nfine")
            .await;
        client.read_until("HTTP/1.1 200").await.read_until("\r\n0\r\n\r\n").await;
    }
}
