//! Tests of requests that the proxy, an authentication server and a backend might read differently.

use super::*;
use crate::endpoints::RawTcpConnection;

const AUTH: (&str, &str) = ("auth-url", "http://web.shop.svc/auth");

#[tokio::test]
async fn security_auth_url_judges_the_path_that_is_served() {
    let cases: [(_, &[_]); 6] = [
        ("GET /public/../admin\nx-status: 200", &[" 400 "]),
        ("GET /public/%2e%2E%2fadmin\nx-status: 200", &[" 400 "]),
        ("GET /public/..;/admin\nx-status: 200", &[" 400 "]),
        ("GET /public\\..\\admin\nx-status: 200", &[" 400 "]),
        ("GET /.git/a..b?up=/../\nx-status: 200", &[" 200 "]),
        ("GET http://a.test?admin\nx-status: 200", &[r#""x-user": "http://a.test/?admin""#]),
    ];
    assert_responses("/", &[AUTH, ("auth-response-headers", "X-User")], &cases).await;
}

#[tokio::test]
async fn security_auth_server_gets_no_forged_description_of_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = start_proxy("/", &[AUTH], &[listener.local_addr().unwrap()]).await;
    let request = "GET /\nX_Original_URL: forged\nx-original_method: forged\nx-forwarded-uri: forged";
    tokio::spawn(exchange(proxy, request));

    let mut server = RawTcpConnection::accept(&listener).await;
    server.read_until("GET /auth").await.send("HTTP/1.0 403 Forbidden\r\n\r\n").await;
    let subrequest = server.read_to_close().await;
    assert!(subrequest.contains("x-original-url") && !subrequest.contains("forged"), "{subrequest}");
}

#[tokio::test]
async fn security_reserved_headers_are_removed_in_every_spelling() {
    let names = ["x_original_forwarded_for", "X_Forwarded_Prefix", "x.real.ip", "transfer_encoding"];
    let forged = names.map(|name| format!("\n{name}: forged")).concat();
    let request = format!("GET /\nconnection: x-forwarded-prefix\napi_key: kept{forged}");
    let expected = ["!forged", "kept", r#""x-forwarded-prefix": "/app""#];
    assert_responses("/", &[("x-forwarded-prefix", "/app")], &[(&request, &expected)]).await;
}

#[tokio::test]
async fn security_auth_url_refuses_request_without_host() {
    let running = start(&[start_backend().await], vec![]).await;
    let spec = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    let mut ingress = gateways::object("Ingress", "any-host", spec);
    ingress["metadata"]["annotations"] = json!({"nginx.ingress.kubernetes.io/auth-url": AUTH.1});
    running.cluster.send("/ingresses", json!({"type": "ADDED", "object": ingress}));
    endpoints::with_timeout(async { while http_get(running.http, "b.test", "/").await.0 != 200 {} }).await;

    let mut client = RawTcpConnection::connect(&running).await;
    client.send("GET /admin/public HTTP/1.0\r\n\r\n").await.read_until("HTTP/1.0 400").await;
}
