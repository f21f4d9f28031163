//! Tests of what the backends and mirrors of a Gateway route receive.

use super::*;
use crate::endpoints::RawTcpConnection;
use crate::gateways::{start_with_backend, to_web};

#[tokio::test]
async fn backend_and_mirror_get_edited_headers_and_chunked_get_body() {
    let set = json!([{"name": "X-Role", "value": "guest"}, {"name": "Content-Length", "value": "1"}]);
    let filters = json!([
        {"type": "RequestHeaderModifier", "requestHeaderModifier": {"set": set, "remove": ["X-User"]}},
        {"type": "RequestMirror", "requestMirror": {"backendRef": to_web()[0]}},
    ]);
    let rules = json!([{"filters": filters, "backendRefs": to_web()}]);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let running = start_with_backend(listener.local_addr().unwrap(), rules, vec![]).await;

    let mut client = RawTcpConnection::connect(&running).await;
    client.send("GET / HTTP/1.1\r\nhost: a.test\r\nx_role: forged\r\nx_user: forged\r\n").await;
    client.send("transfer-encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n").await;
    for _ in ["backend", "mirror"] {
        let mut endpoint = RawTcpConnection::accept(&listener).await;
        endpoint.read_until("GET").await.send("HTTP/1.0 204 No Content\r\n\r\n").await;
        let request = endpoint.read_to_close().await;
        assert!(request.contains("x-role: guest") && !request.contains("forged"), "{request}");
        assert!(request.contains("content-length: 3") && request.ends_with("\r\n\r\nabc"), "{request}");
    }
}

#[tokio::test]
async fn security_gateway_refuses_malformed_host_and_escape_from_new_prefix() {
    let path = json!({"type": "ReplacePrefixMatch", "replacePrefixMatch": "/public"});
    let filters = json!([{"type": "URLRewrite", "urlRewrite": {"path": path}}]);
    let rules =
        json!([{"matches": [{"path": {"value": "/a"}}], "filters": filters, "backendRefs": to_web()}]);
    let running = start_with_backend(start_backend().await, rules, vec![]).await;
    for (host, path, status) in
        [("a.test", "/a/b", 200), ("a.test", "/a/../admin", 400), ("a.test:80/b?", "/a", 400)]
    {
        assert_eq!(http_get(running.http, host, path).await.0, status, "{host} {path}");
    }
}
