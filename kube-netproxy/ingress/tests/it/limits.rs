//! Times and sizes.

use super::*;
use crate::endpoints::{FINE, GET, POST, Wire, between};

/// Lets time pass at once.
async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_silent_endpoint_is_given_up_and_a_slow_upload_is_not() {
    let (_running, mut client, listener) = between(Config::default()).await;
    client.say(POST).await;
    let mut endpoint = Wire::at(&listener).await;
    for _ in 0..4 {
        client.say("#").await;
        endpoint.hear("#").await;
        skip(40).await;
    }
    endpoint.say(FINE).await;
    client.hear("fine").await.say(GET).await;
    endpoint.hear("\r\n\r\n").await;
    skip(61).await;
    client.hear("HTTP/1.1 504").await;
    assert_eq!(endpoint.rest().await, "");
}

#[tokio::test]
async fn silent_clients_are_sent_away() {
    let (running, ..) =
        between(Config { idle_timeout: Duration::from_millis(20), ..Config::default() }).await;
    assert_eq!(Wire::to(&running).await.rest().await, "");
    let (_running, mut client, _) = between(Config::default()).await;
    client.say("GET / HTTP/1.1\r\n\r\n").await.hear("matches the request\n").await;
    skip(61).await;
    assert_eq!(client.rest().await, "");
}

#[tokio::test]
async fn a_websocket_keeps_its_place_among_the_connections() {
    let (running, mut client, listener) = between(Config { connections: 1, ..Config::default() }).await;
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";
    client.say("GET / HTTP/1.1\r\nhost: a.test\r\n").await.say(upgrade).await;
    let mut endpoint = Wire::at(&listener).await;
    endpoint.hear("\r\n\r\n").await.say("HTTP/1.1 101 Switching Protocols\r\n").await.say(upgrade).await;
    let mut next = Wire::to(&running).await;
    next.say("GET / HTTP/1.1\r\n\r\n").await;
    for _ in 0..10 {
        endpoint.say("#").await;
        client.hear("#").await;
    }
    assert!(next.0.try_read(&mut [0]).is_err(), "it waits");
    drop((client, endpoint));
    next.hear("HTTP/1.1 404").await;
}

#[tokio::test]
async fn a_head_that_is_too_long_is_refused() {
    let (_running, mut client, _) = between(Config { head_bytes: 8192, ..Config::default() }).await;
    client.say(&format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(9000))).await.hear("HTTP/1.1 431").await;
}
