use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::*;

const BUFFER_SIZE: usize = 64 << 10;
const DEADLINE: Duration = Duration::from_secs(300);

/// Registers a tunnel, and returns the node's end.
fn register(tunnels: &NodeTunnels, node: &'static str) -> DuplexStream {
    let (near, far) = duplex(BUFFER_SIZE);
    let tunnels = tunnels.clone();
    tokio::spawn(async move { tunnels.run(node, near).await });
    far
}

/// Serves a kubelet that sends `answer` on each connection, and closes it.
fn spawn_node(tunnel: DuplexStream, answer: &'static [u8]) -> JoinHandle<io::Result<()>> {
    tokio::spawn(serve(tunnel, move || async move {
        let (client, mut kubelet) = duplex(BUFFER_SIZE);
        tokio::spawn(async move { kubelet.write_all(answer).await });
        Ok(client)
    }))
}

async fn fetch(tunnels: &NodeTunnels, node: &str) -> io::Result<Vec<u8>> {
    let mut answer = Vec::new();
    timeout(DEADLINE, tunnels.open(node).await?.read_to_end(&mut answer)).await??;
    Ok(answer)
}

#[tokio::test(start_paused = true)]
async fn tunnel_is_chosen_by_node_name() {
    let tunnels = NodeTunnels::default();
    spawn_node(register(&tunnels, "a"), b"from a");
    spawn_node(register(&tunnels, "b"), b"from b");

    assert_eq!(fetch(&tunnels, "a").await.unwrap(), b"from a");
    assert_eq!(fetch(&tunnels, "b").await.unwrap(), b"from b");
    assert_eq!(fetch(&tunnels, "c").await.unwrap_err().kind(), io::ErrorKind::NotConnected);
}

#[tokio::test(start_paused = true)]
async fn new_tunnel_closes_the_previous_one() {
    let tunnels = NodeTunnels::default();
    let old = spawn_node(register(&tunnels, "a"), b"old");
    let _open_stream = tunnels.open("a").await.unwrap();

    spawn_node(register(&tunnels, "a"), b"new");
    let _ended = timeout(DEADLINE, old).await.unwrap();
    assert_eq!(fetch(&tunnels, "a").await.unwrap(), b"new");
}

#[tokio::test(start_paused = true)]
async fn unread_tunnel_streams_stall_no_others_and_lose_nothing() {
    static LOG: [u8; 2 << 20] = [0; 2 << 20];
    let tunnels = NodeTunnels::default();
    spawn_node(register(&tunnels, "a"), &LOG);

    let mut unread = Vec::new();
    for _ in 0..30 {
        unread.push(tunnels.open("a").await.unwrap());
    }
    sleep(DEADLINE).await;

    assert_eq!(fetch(&tunnels, "a").await.unwrap().len(), LOG.len());
    assert_eq!(unread[0].read_to_end(&mut Vec::new()).await.unwrap(), LOG.len());
}

#[tokio::test(start_paused = true)]
async fn silent_tunnel_is_closed_at_both_ends() {
    let tunnels = NodeTunnels::default();
    let _silent_node = register(&tunnels, "a");
    let (_silent_server, tunnel) = duplex(BUFFER_SIZE);
    let node = spawn_node(tunnel, b"");
    sleep(DEADLINE).await;

    assert_eq!(fetch(&tunnels, "a").await.unwrap_err().kind(), io::ErrorKind::NotConnected);
    assert!(node.is_finished());
}

#[tokio::test(start_paused = true)]
async fn node_cannot_send_requests_through_its_tunnel() {
    use hyper_util::rt::{TokioExecutor, TokioIo};

    let tunnel = TokioIo::new(register(&NodeTunnels::default(), "a"));
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), tunnel).await.unwrap();
    tokio::spawn(connection);

    let request = http::Request::connect("kubelet").body(String::new()).unwrap();
    timeout(DEADLINE, sender.send_request(request)).await.unwrap().unwrap_err();
}
