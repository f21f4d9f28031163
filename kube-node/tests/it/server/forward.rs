use cri_client::streaming::spdy::{Headers, Reader, Session, Stream};
use kube_node::runtime::fake::Script;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::node::{Node, api_server, within};

/// A session as kubectl has it, after the upgrade.
async fn session(node: &Node) -> Session {
    upgraded(node, "/portForward/default/web", "portforward.k8s.io").await
}

pub(super) async fn upgraded(node: &Node, path: &str, protocol: &str) -> Session {
    let mut connection = node.connect(api_server());
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: n\r\nconnection: Upgrade\r\nupgrade: SPDY/3.1\r\n\
        x-stream-protocol-version: {protocol}\r\ncontent-length: 0\r\n\r\n"
    );
    connection.write_all(head.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(within(connection.read_u8()).await.unwrap());
    }
    let answer = String::from_utf8(answer).unwrap().to_lowercase();
    assert!(answer.starts_with("http/1.1 101 ") && answer.contains("upgrade: spdy/3.1\r\n"), "{answer}");
    assert!(answer.contains(&format!("x-stream-protocol-version: {protocol}\r\n")), "{answer}");
    Session::client(connection)
}

/// One connection's streams: for errors, and for data.
async fn connection(session: &Session, number: usize, port: u16) -> (Reader, Stream) {
    let (number, port) = (number.to_string(), port.to_string());
    let headers =
        |kind| Headers::from([("streamType", kind), ("port", port.as_str()), ("requestID", &number)]);
    let (errors, nothing) = session.open(headers("error")).await.unwrap().split();
    nothing.finish().await.unwrap();
    (errors, session.open(headers("data")).await.unwrap())
}

pub(super) async fn whole(mut reader: Reader) -> String {
    let mut all = Vec::new();
    while let Some(piece) = within(reader.next()).await.unwrap() {
        all.extend_from_slice(&piece);
    }
    String::from_utf8(all).unwrap()
}

#[tokio::test]
async fn many_connections_share_a_session_and_end_by_halves() {
    let node = Node::start(Script::default()).await;
    let session = session(&node).await;
    let mut open = Vec::new();
    for number in 0..100 {
        open.push((number, connection(&session, number, 8000 + number as u16).await));
    }
    // The last one first: none waits for another.
    for (number, (errors, data)) in open.into_iter().rev() {
        let (reader, writer) = data.split();
        let said = format!("{number}").repeat(1000);
        writer.write(said.clone()).await.unwrap();
        writer.finish().await.unwrap();
        assert_eq!(whole(reader).await, said);
        assert_eq!(whole(errors).await, "");
    }
}

const REFUSED: &str =
    "error forwarding port 1 to pod web, uid uid: unable to do port forwarding: connection refused";

#[tokio::test]
async fn a_port_where_nothing_listens_is_an_error_and_the_session_goes_on() {
    let node = Node::start(Script::default()).await;
    let session = session(&node).await;
    let (errors, data) = connection(&session, 0, 1).await;
    assert_eq!(whole(data.split().0).await, "");
    assert_eq!(whole(errors).await, REFUSED);
    let (_errors, data) = connection(&session, 1, 80).await;
    let (mut reader, writer) = data.split();
    writer.write("still here").await.unwrap();
    assert_eq!(within(reader.next()).await.unwrap().as_deref(), Some(&b"still here"[..]));
}

#[tokio::test]
async fn ports_are_channels_of_a_websocket() {
    let node = Node::start(Script::default()).await;
    let mut session = node.open("/portForward/default/web?port=80,1", "v4.channel.k8s.io").await.unwrap();
    let mut seen: Vec<Vec<u8>> = vec![Vec::new(); 4];
    while seen[0].len() < 2 || seen[3].len() < 2 + REFUSED.len() {
        let (channel, text) = session.next().await;
        seen[usize::from(channel)].extend(text.bytes());
    }
    assert_eq!(seen[0], [80, 0], "each channel begins with its port");
    assert_eq!(seen[3], [&[1, 0], REFUSED.as_bytes()].concat());
    session.send(0, b"hello").await;
    loop {
        match session.next().await {
            // What the other channels begin with.
            (_, text) if text.len() == 2 => {}
            answer => return assert_eq!(answer, (0, "hello".to_owned())),
        }
    }
}
