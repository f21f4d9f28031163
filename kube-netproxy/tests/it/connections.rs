//! Tests of connections during rule changes.

use std::io::{Read, Write, copy};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kube_netproxy::internal::Compiler;
use kube_netproxy::{Dataplane, Nftables};
use serde_json::json;

use crate::network::{NetNs, TestNetwork, probe_tcp};
use crate::objects::{config, named_service, service, slice};

const VIP: &str = "10.96.0.10:80";
const PODS: [&str; 3] = ["10.0.1.2", "10.0.2.2", "10.0.3.2"];

fn dataplane(node: &NetNs) -> Nftables {
    node.run(|| Nftables::new(config()).expect("netlink"))
}

/// Starts a TCP echo server.
fn start_echo_server(port: u16) {
    let listener = TcpListener::bind(("::", port)).expect("a port");
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let stream = stream.expect("a connection");
            std::thread::spawn(move || copy(&mut &stream, &mut &stream));
        }
    });
}

/// Whether the connection still reaches the echo server.
fn is_alive(mut stream: &TcpStream) -> bool {
    let mut answer = [0; 4];
    stream.write_all(b"ping").and_then(|()| stream.read_exact(&mut answer)).is_ok() && &answer == b"ping"
}

#[tokio::test]
async fn as_root_connections_survive_proxy_restart_and_rule_changes() {
    let Some(network) = TestNetwork::new(2) else { return };
    network.pods.iter().for_each(|pod| pod.run(|| start_echo_server(8080)));
    let mut compiler = Compiler::new(config());
    compiler.set_service(service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]})));
    compiler.set_slice(slice("TCP", 8080, &PODS[..1]));
    let first = dataplane(&network.node);
    first.apply(compiler.refresh()).await.expect("applied");
    let target: SocketAddr = VIP.parse().expect("an address");
    let stream = network.client.run(move || TcpStream::connect(target).expect("a connection"));
    stream.set_read_timeout(Some(Duration::from_secs(5))).expect("a timeout");
    assert!(is_alive(&stream));

    compiler.set_service(named_service("other", json!({"clusterIP": "10.96.0.11", "ports": [{"port": 80}]})));
    first.apply(compiler.refresh()).await.expect("applied");
    assert!(is_alive(&stream), "another service came");
    compiler.set_slice(slice("TCP", 8080, &PODS[..2]));
    first.apply(compiler.refresh()).await.expect("applied");
    assert!(is_alive(&stream), "another endpoint came");
    drop(first);
    assert!(is_alive(&stream), "the agent is gone");
    let second = dataplane(&network.node);
    assert!(second.apply(compiler.refresh()).await.expect("applied").rebuilt);
    assert!(is_alive(&stream), "the agent is back, with new tables");
    compiler.set_slice(slice("TCP", 8080, &PODS[1..2]));
    second.apply(compiler.refresh()).await.expect("applied");
    assert!(is_alive(&stream), "its endpoint takes no new ones, and ends those that it has");
}

#[tokio::test]
async fn as_root_new_connections_succeed_during_endpoint_removal() {
    let Some(network) = TestNetwork::new(3) else { return };
    network.serve(8080);
    let mut compiler = Compiler::new(config());
    compiler.set_service(service(json!({"clusterIP": "10.96.0.10", "ports": [{"port": 80}]})));
    compiler.set_slice(slice("TCP", 8080, &PODS));
    let dataplane = dataplane(&network.node);
    dataplane.apply(compiler.refresh()).await.expect("applied");
    // A background client connects continuously.
    let network = Arc::new(network);
    let ended = Arc::new(AtomicBool::new(false));
    let busy = network.clone();
    let stop = ended.clone();
    let others = std::thread::spawn(move || {
        while !stop.load(Ordering::Relaxed) {
            probe_tcp(&busy.pods[2], VIP).expect("an answer, whatever changes");
        }
    });
    for round in 0..20 {
        let removed = round % 2;
        compiler.set_slice(slice("TCP", 8080, &[PODS[1 - removed], PODS[2]]));
        dataplane.apply(compiler.refresh()).await.expect("applied");
        for _ in 0..20 {
            assert_ne!(probe_tcp(&network.client, VIP).expect("an answer").0, removed + 1, "round {round}");
        }
    }
    ended.store(true, Ordering::Relaxed);
    others.join().expect("no connection failed");
}
