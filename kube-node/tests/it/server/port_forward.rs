use cri_client::internal::spdy::{Headers, Reader, Session, Stream};
use futures::{SinkExt, StreamExt};
use kube_node::runtime::fake::Script;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_tungstenite::tungstenite::Message;

use super::node::{KubeletFixture, api_server_peer, with_timeout};

/// Opens an upgraded SPDY port-forward session, as kubectl does.
async fn port_forward_session(node: &KubeletFixture) -> Session {
    upgrade_to_spdy(node, "/portForward/default/web", "portforward.k8s.io").await
}

pub(super) async fn upgrade_to_spdy(node: &KubeletFixture, path: &str, protocol: &str) -> Session {
    let mut connection = node.connect(api_server_peer());
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: n\r\nconnection: Upgrade\r\nupgrade: SPDY/3.1\r\n\
        x-stream-protocol-version: {protocol}\r\ncontent-length: 0\r\n\r\n"
    );
    connection.write_all(head.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"\r\n\r\n") {
        response.push(with_timeout(connection.read_u8()).await.unwrap());
    }
    let response = String::from_utf8(response).unwrap().to_lowercase();
    assert!(
        response.starts_with("http/1.1 101 ") && response.contains("upgrade: spdy/3.1\r\n"),
        "{response}"
    );
    assert!(response.contains(&format!("x-stream-protocol-version: {protocol}\r\n")), "{response}");
    Session::client(connection)
}

/// Opens the error stream and the data stream of one forwarded connection.
async fn open_streams(session: &Session, number: usize, port: u16) -> (Reader, Stream) {
    let number = number.to_string();
    let port = port.to_string();
    let headers =
        |kind| Headers::from([("streamType", kind), ("port", port.as_str()), ("requestID", &number)]);
    let (errors, error_writer) = session.open(headers("error")).await.unwrap().split();
    error_writer.finish().await.unwrap();
    (errors, session.open(headers("data")).await.unwrap())
}

pub(super) async fn read_to_string(mut reader: Reader) -> String {
    let mut all = Vec::new();
    while let Some(piece) = with_timeout(reader.next()).await.unwrap() {
        all.extend_from_slice(&piece);
    }
    String::from_utf8(all).unwrap()
}

#[tokio::test]
async fn port_forward_multiplexes_connections_and_supports_half_close() {
    let node = KubeletFixture::start(Script::default()).await;
    let session = port_forward_session(&node).await;
    let mut open = Vec::new();
    for number in 0..100 {
        open.push((number, open_streams(&session, number, 8000 + number as u16).await));
    }
    // Use the forwarded connections in reverse order, to show that none blocks another.
    for (number, (errors, data)) in open.into_iter().rev() {
        let (reader, writer) = data.split();
        let payload = format!("{number}").repeat(1000);
        writer.write(payload.clone()).await.unwrap();
        writer.finish().await.unwrap();
        assert_eq!(read_to_string(reader).await, payload);
        assert_eq!(read_to_string(errors).await, "");
    }
}

const REFUSED_MESSAGE: &str =
    "error forwarding port 1 to pod web, uid uid: unable to do port forwarding: connection refused";

#[tokio::test]
async fn port_forward_session_survives_connection_refused() {
    let node = KubeletFixture::start(Script::default()).await;
    let session = port_forward_session(&node).await;
    let (errors, data) = open_streams(&session, 0, 1).await;
    assert_eq!(read_to_string(data.split().0).await, "");
    assert_eq!(read_to_string(errors).await, REFUSED_MESSAGE);
    let (_errors, data) = open_streams(&session, 1, 80).await;
    let (mut reader, writer) = data.split();
    writer.write("still here").await.unwrap();
    assert_eq!(with_timeout(reader.next()).await.unwrap().as_deref(), Some(&b"still here"[..]));
}

#[tokio::test]
async fn port_forward_over_websocket_maps_ports_to_channels() {
    let node = KubeletFixture::start(Script::default()).await;
    let mut session =
        node.open_websocket("/portForward/default/web?port=80,1", "v4.channel.k8s.io").await.unwrap();
    let mut seen: Vec<Vec<u8>> = vec![Vec::new(); 4];
    while seen[0].len() < 2 || seen[3].len() < 2 + REFUSED_MESSAGE.len() {
        let (channel, text) = session.next().await;
        seen[usize::from(channel)].extend(text.bytes());
    }
    assert_eq!(seen[0], [80, 0], "each channel begins with its port");
    assert_eq!(seen[3], [&[1, 0], REFUSED_MESSAGE.as_bytes()].concat());
    session.send(0, b"hello").await;
    loop {
        match session.next().await {
            // Skip the two-byte port prefix of the other channels.
            (_, text) if text.len() == 2 => {}
            answer => return assert_eq!(answer, (0, "hello".to_owned())),
        }
    }
}

#[tokio::test]
async fn port_forward_over_websocket_accepts_default_and_base64_protocols() {
    let node = KubeletFixture::start(Script::default()).await;
    // The port on the data and the error channel, then the data that the pod echoes.
    let binary = [&b"\0\x50\0"[..], b"\x01\x50\0", b"\0hello"].map(Message::binary);
    let base64 = ["0UAA=", "1UAA=", "0aGVsbG8="].map(Message::text);
    for (protocol, messages) in [("", binary), ("v4.base64.channel.k8s.io", base64)] {
        let mut session = node.open_websocket("/portForward/default/web?port=80", protocol).await.unwrap();
        assert_eq!(session.protocol, protocol);
        session.socket.send(Message::Pong("\0keepalive".into())).await.unwrap();
        session.socket.send(messages[2].clone()).await.unwrap();
        for expected in messages {
            assert_eq!(with_timeout(session.socket.next()).await.unwrap().unwrap(), expected);
        }
    }
}

#[tokio::test]
async fn port_forward_accepts_spdy_tunneled_through_websocket() {
    let node = KubeletFixture::start(Script::default()).await;
    let client =
        node.open_websocket("/portForward/default/web", "SPDY/3.1+portforward.k8s.io").await.unwrap();
    assert_eq!(client.protocol, "SPDY/3.1+portforward.k8s.io");
    let (mut sink, mut messages) = client.socket.split();
    let (near, far) = tokio::io::duplex(4096);
    let (reader, mut writer) = tokio::io::split(far);
    tokio::spawn(async move {
        let mut chunks = tokio_util::io::ReaderStream::new(reader);
        while let Some(Ok(chunk)) = chunks.next().await {
            sink.send(Message::Binary(chunk)).await.unwrap();
        }
    });
    tokio::spawn(async move {
        while let Some(Ok(Message::Binary(data))) = messages.next().await {
            writer.write_all(&data).await.unwrap();
        }
    });
    let session = Session::client(near);
    let (errors, data) = with_timeout(open_streams(&session, 0, 8080)).await;
    let (reader, writer) = data.split();
    writer.write("hello").await.unwrap();
    writer.finish().await.unwrap();
    assert_eq!(read_to_string(reader).await, "hello");
    assert_eq!(read_to_string(errors).await, "");
}
