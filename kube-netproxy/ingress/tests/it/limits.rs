//! Tests of the proxy's timeouts and size limits.

mod connections;

use super::*;
use crate::endpoints::{GET, OK_RESPONSE, POST, RawTcpConnection, start_with_raw_endpoint};

const UNROUTED: &str = "GET / HTTP/1.1\r\nhost: unknown.test\r\n\r\n";

/// Advances tokio's clock without waiting in real time.
pub(crate) async fn advance_time(seconds: u64) {
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn response_timeout_fires_for_silent_endpoint_not_slow_upload() {
    let (_running, mut client, listener) = start_with_raw_endpoint(Config::default()).await;
    client.send(POST).await;
    let mut endpoint = RawTcpConnection::accept(&listener).await;
    for _ in 0..4 {
        client.send("#").await;
        endpoint.read_until("#").await;
        advance_time(40).await;
    }
    endpoint.send(OK_RESPONSE).await;
    client.read_until("fine").await.send(GET).await;
    endpoint.read_until("\r\n\r\n").await;
    advance_time(61).await;
    client.read_until("HTTP/1.1 504").await;
    assert_eq!(endpoint.read_to_close().await, "");
}

#[tokio::test]
async fn idle_client_connections_are_closed() {
    let (running, ..) =
        start_with_raw_endpoint(Config { idle_timeout: Duration::from_millis(20), ..Config::default() })
            .await;
    assert_eq!(RawTcpConnection::connect(&running).await.read_to_close().await, "");
    let (_running, mut client, _) = start_with_raw_endpoint(Config::default()).await;
    client.send(UNROUTED).await.read_until("matches the request\n").await;
    advance_time(61).await;
    assert_eq!(client.read_to_close().await, "");
}

#[tokio::test]
async fn websocket_counts_toward_connection_limit() {
    let (running, mut client, listener) =
        start_with_raw_endpoint(Config { connections: 1, ..Config::default() }).await;
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";
    client.send("GET / HTTP/1.1\r\nhost: a.test\r\n").await.send(upgrade).await;
    let mut endpoint = RawTcpConnection::accept(&listener).await;
    endpoint
        .read_until("\r\n\r\n")
        .await
        .send("HTTP/1.1 101 Switching Protocols\r\n")
        .await
        .send(upgrade)
        .await;
    let mut next = RawTcpConnection::connect(&running).await;
    next.send(UNROUTED).await;
    for _ in 0..10 {
        endpoint.send("#").await;
        client.read_until("#").await;
    }
    assert!(next.0.try_read(&mut [0]).is_err(), "it waits");
    drop((client, endpoint));
    next.read_until("HTTP/1.1 404").await;
}

#[tokio::test]
async fn oversized_request_head_is_rejected_with_431() {
    let (_running, mut client, _) =
        start_with_raw_endpoint(Config { head_bytes: 8192, ..Config::default() }).await;
    client.send(&format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(9000))).await.read_until("HTTP/1.1 431").await;
}

#[tokio::test]
async fn response_timeout_sends_idempotent_request_to_next_endpoint() {
    let first = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let second = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut listeners = [first, second];
    listeners.sort_by_key(|listener| listener.local_addr().unwrap());
    let running = start(&listeners.each_ref().map(|listener| listener.local_addr().unwrap()), vec![]).await;
    let mut client = RawTcpConnection::connect(&running).await;

    client.send(GET).await;
    let mut silent = RawTcpConnection::accept(&listeners[0]).await;
    silent.read_until("\r\n\r\n").await;
    advance_time(61).await;

    RawTcpConnection::accept(&listeners[1]).await.read_until("\r\n\r\n").await.send(OK_RESPONSE).await;
    client.read_until("fine").await;
}

#[tokio::test]
async fn stalled_upload_times_out_only_after_response() {
    let (_running, mut client, listener) = start_with_raw_endpoint(Config::default()).await;
    client.send(POST).await;
    let mut endpoint = RawTcpConnection::accept(&listener).await;
    endpoint.read_until("\r\n\r\n").await.send(OK_RESPONSE.trim_end_matches("ne")).await;
    client.read_until("\r\nfi").await;
    advance_time(600).await;
    endpoint.send("ne").await;
    client.read_until("ne").await;

    for _ in 0..3 {
        advance_time(40).await;
        client.send("#").await;
        endpoint.read_until("#").await;
    }
    advance_time(61).await;
    assert_eq!(endpoint.read_to_close().await, "");
}
