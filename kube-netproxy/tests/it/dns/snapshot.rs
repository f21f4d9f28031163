//! Tests of serving DNS from a snapshot.

use kube_netproxy::internal::dns::{serve_snapshot, with_deferred_start, with_snapshots};

use super::custom::with_custom;
use super::watches::WEB;
use super::*;

#[tokio::test]
async fn dns_snapshot_answers_like_the_stopped_server() {
    let (upstream, _) = start_upstream().await;
    let (sender, mut snapshots) = tokio::sync::watch::channel(Vec::new());
    let config = Config { upstreams: vec![upstream], ..Config::default() };
    let server =
        start_with(config, |dns| with_deferred_start(with_snapshots(with_custom(dns), sender))).await;
    server.send_config_map("ADDED", json!({"a.override": format!("rewrite name login.test {WEB}")}));
    server.wait_for_answer("login.test.", &["10.96.0.10"]).await;
    drop(server);
    let stopped = async { while snapshots.changed().await.is_ok() {} };
    tokio::time::timeout(Duration::from_secs(20), stopped).await.unwrap();

    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = udp.local_addr().unwrap();
    tokio::spawn(serve_snapshot(&snapshots.borrow(), udp, tcp).unwrap());
    for (name, kind, expected) in [
        (WEB, RecordType::A, "10.96.0.10"),
        ("10.0.96.10.in-addr.arpa.", RecordType::PTR, WEB),
        ("login.test.", RecordType::A, "10.96.0.10"),
        ("example.test.", RecordType::A, "192.0.2.1"),
    ] {
        assert_eq!(answer_data(&lookup(address, name, kind).await), [expected]);
    }
}
