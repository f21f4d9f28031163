use http::{Method, StatusCode};
use kube_node::runtime::fake::Script;
use kube_node::server::Peer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::node::{KubeletFixture, api_server_peer, status_and_body, with_timeout};

#[tokio::test]
async fn kubelet_api_rejects_unauthenticated_and_unauthorized_clients() {
    let node = KubeletFixture::start(Script::default()).await;
    let peer = |user: &str, group: &str| Some(Peer { user: user.into(), groups: vec![group.into()] });
    let cases = [
        ("/healthz", None, StatusCode::OK, "ok"),
        ("/containerLogs/default/web/app", None, StatusCode::UNAUTHORIZED, "Unauthorized"),
        ("/exec/default/web/app?command=x", None, StatusCode::UNAUTHORIZED, "Unauthorized"),
        (
            "/containerLogs/default/web/app",
            peer("eve", "users"),
            StatusCode::FORBIDDEN,
            "Forbidden (user=eve)",
        ),
        (
            "/containerLogs/default/web/none",
            peer("root", "system:masters"),
            StatusCode::NOT_FOUND,
            NOT_FOUND_MESSAGE,
        ),
    ];
    for (path, peer, status, expected) in cases {
        let response = status_and_body(node.send_request(Method::GET, path, peer.clone()).await).await;
        assert_eq!(response, (status, expected.to_owned()), "{path} for {peer:?}");
    }
}

const NOT_FOUND_MESSAGE: &str = "container \"default/web/none\" not found";

#[tokio::test]
async fn kubelet_api_rejects_invalid_requests_with_error_message() {
    let node = KubeletFixture::start(Script::default()).await;
    let no_upgrade = "unable to upgrade: the connection is not to be upgraded";
    let cases = [
        (Method::GET, "/", StatusCode::NOT_FOUND, "Not Found"),
        (Method::GET, "/pods", StatusCode::NOT_FOUND, "Not Found"),
        (Method::GET, "/containerLogs/default/web", StatusCode::NOT_FOUND, "Not Found"),
        (Method::GET, "/containerLogs/default/web/none", StatusCode::NOT_FOUND, NOT_FOUND_MESSAGE),
        (Method::GET, "/exec/default/web/none?command=x", StatusCode::NOT_FOUND, NOT_FOUND_MESSAGE),
        (Method::POST, "/attach/default/web/none", StatusCode::NOT_FOUND, NOT_FOUND_MESSAGE),
        (Method::GET, "/exec/default/web/app", StatusCode::BAD_REQUEST, "Bad Request"),
        (Method::GET, "/exec/default/web/app?command=x", StatusCode::BAD_REQUEST, no_upgrade),
        (Method::POST, "/attach/default/web/app", StatusCode::BAD_REQUEST, no_upgrade),
        (Method::POST, "/portForward/default/web", StatusCode::BAD_REQUEST, no_upgrade),
        (Method::POST, "/portForward/default/none", StatusCode::NOT_FOUND, "pod \"default/none\" not found"),
        (Method::DELETE, "/exec/default/web/app", StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed"),
        (
            Method::POST,
            "/containerLogs/default/web/app",
            StatusCode::METHOD_NOT_ALLOWED,
            "Method Not Allowed",
        ),
    ];
    for (method, path, status, expected) in cases {
        let response =
            status_and_body(node.send_request(method.clone(), path, api_server_peer()).await).await;
        assert_eq!(response, (status, expected.to_owned()), "{method} {path}");
    }
}

#[tokio::test]
async fn invalid_exec_and_attach_are_rejected_before_upgrade() {
    let node = KubeletFixture::start(Script::default()).await;
    let refused =
        async |path: &str, protocols| node.open_websocket(path, protocols).await.err().expect("a refusal");
    let v5 = "v5.channel.k8s.io";
    let exec = "/exec/default/web/app?command=x";
    assert_eq!(
        refused("/exec/default/web/none?command=x", v5).await,
        (StatusCode::NOT_FOUND, NOT_FOUND_MESSAGE.into())
    );
    let (status, text) = refused(exec, "v9.channel.k8s.io").await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    let known = "v5.channel.k8s.io, v4.channel.k8s.io, v4.base64.channel.k8s.io, channel.k8s.io, base64.channel.k8s.io";
    assert_eq!(text, format!("unable to upgrade: expected one of the subprotocols {known}"));
    node.runtime.exit(&node.app, 0);
    let not_running = (StatusCode::CONFLICT, "container \"app\" is not running".to_owned());
    assert_eq!(refused(exec, v5).await, not_running);
    assert_eq!(refused("/attach/default/web/app", v5).await, not_running);
}

/// A proxy may already treat the connection as upgraded, so the kubelet must not serve a second request on it
/// (request smuggling).
#[tokio::test]
async fn security_rejected_upgrade_closes_connection() {
    let node = KubeletFixture::start(Script::default()).await;
    let refused = [
        ("/exec/default/web/none?command=x", "websocket", "404"),
        ("/exec/default/web/app?command=x", "h2c", "400"),
        ("/containerLogs/default/web/none", "websocket", "404"),
        ("/portForward/default/web", "SPDY/3.1", "400"),
        ("/nothing", "websocket", "404"),
    ];
    for (path, protocol, status) in refused {
        let first =
            format!("GET {path} HTTP/1.1\r\nhost: n\r\nconnection: Upgrade\r\nupgrade: {protocol}\r\n\r\n");
        let second = "GET /healthz HTTP/1.1\r\nhost: n\r\n\r\n";
        let mut connection = node.connect(api_server_peer());
        connection.write_all(format!("{first}{second}").as_bytes()).await.unwrap();
        let mut responses = String::new();
        with_timeout(connection.read_to_string(&mut responses)).await.unwrap();
        assert!(responses.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {responses}");
        assert_eq!(responses.matches("HTTP/1.1").count(), 1, "{path}: {responses}");
    }
}
