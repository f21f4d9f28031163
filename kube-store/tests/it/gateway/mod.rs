//! Tests of the gRPC gateway, which serves the etcd API as JSON over HTTP.

mod differential;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use h2::client::SendRequest;
use kube_store::{EtcdServer, Member, MemoryStore, ServerConfig, StoreExt};
use test_support::require_programs;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::codegen::http;

use crate::http_and_tls::{TlsIdentity, config, get, identity, identity_with_name};
use crate::instrumented_store::{InstrumentedStore, STUCK_KEY};
use crate::real_etcd::scratch;

/// The timeout for responses that should arrive immediately.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

async fn serve(server: EtcdServer) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(server.serve(listener, CancellationToken::new()));
    address
}

async fn serve_empty() -> String {
    let member = Member { name: "default".into(), ..Member::default() };
    let config = ServerConfig { member, bcrypt_cost: 4, ..ServerConfig::default() };
    serve(EtcdServer::with_config(Arc::new(MemoryStore::new()), config)).await
}

/// Reads an HTTP response head, and returns the status and the lowercased headers. Leaves the stream at the body.
async fn read_head(stream: &mut BufReader<TcpStream>) -> (u16, String) {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut head).await.unwrap(), 0, "{head}");
    }
    (head.split(' ').nth(1).unwrap().parse().unwrap(), head.to_lowercase())
}

/// Sends an HTTP/1.0 request, so that the response is not chunked.
async fn send_request(address: &str, request: &str, headers: &str, body: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = body.len();
    let request =
        format!("{request} HTTP/1.0\r\nHost: test\r\nContent-Length: {length}\r\n{headers}\r\n{body}");
    stream.write_all(request.as_bytes()).await.unwrap();
    BufReader::new(stream)
}

/// Sends a POST request, and returns the status and the body.
async fn post(address: &str, path: &str, headers: &str, body: &str) -> (u16, String) {
    let (status, lines) = post_lines(address, path, headers, body, usize::MAX).await;
    (status, lines.concat())
}

/// Sends a POST request, and returns the status and the first `count` lines of a possibly endless response.
/// If fewer lines arrive before the timeout, a marker line is appended.
async fn post_lines(
    address: &str,
    path: &str,
    headers: &str,
    body: &str,
    count: usize,
) -> (u16, Vec<String>) {
    let mut stream = send_request(address, &format!("POST {path}"), headers, body).await;
    let mut received = Vec::new();
    let mut status = 0;
    let read = async {
        status = read_head(&mut stream).await.0;
        let mut line = String::new();
        while received.len() < count && stream.read_line(&mut line).await.unwrap() > 0 {
            received.push(std::mem::take(&mut line));
        }
    };
    if tokio::time::timeout(RESPONSE_TIMEOUT, read).await.is_err() {
        received.push("and it goes on".to_owned());
    }
    (status, received)
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_puts_and_gets_key() {
    let address = serve_empty().await;
    let header = r#"{"header":{"cluster_id":"1","member_id":"1","revision":"2","raft_term":"1"}"#;
    let (status, received) = post(&address, "/v3/kv/put", "", r#"{"key":"Zm9v","value":"YmFy"}"#).await;
    assert_eq!((status, received), (200, format!("{header}}}")));
    let mut stream = send_request(&address, "POST /v3/kv/range", "", r#"{"key":"Zm9v"}"#).await;
    let (status, headers) = read_head(&mut stream).await;
    assert_eq!(status, 200);
    for line in ["content-type: application/json\r\n", "grpc-metadata-content-type: application/grpc\r\n"] {
        assert!(headers.contains(line), "{headers}");
    }
    let mut received = String::new();
    stream.read_to_string(&mut received).await.unwrap();
    let kv = r#"{"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"YmFy"}"#;
    assert_eq!(received, format!(r#"{header},"kvs":[{kv}],"count":"1"}}"#));
    let (_, metrics) = get(&address, "/metrics").await;
    let labels = "grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"";
    let line = format!("grpc_server_handled_total{{grpc_code=\"OK\",{labels}}} 1");
    assert!(metrics.lines().any(|found| found == line), "{line} in {metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_maps_errors_to_http_statuses() {
    let address = serve_empty().await;
    for (path, body, status, expected) in [
        ("/v3/kv/range", "", 400, error_body(3, "etcdserver: key is not provided")),
        ("/v3beta/kv/range", "null", 400, error_body(3, "etcdserver: key is not provided")),
        ("/v3/kv/range", "{\"key\"", 400, error_body(3, "unexpected EOF")),
        ("/v3/watch", "{\"create", 500, error_body(2, "unexpected EOF")),
        ("/v3/lease/revoke", r#"{"ID":7}"#, 404, error_body(5, "etcdserver: requested lease not found")),
        ("/v3/election/resign", "{}", 500, error_body(2, "\\\"leader\\\" field must be provided")),
        (
            "/v3/maintenance/downgrade",
            r#"{"action":2}"#,
            400,
            error_body(9, "etcdserver: no inflight downgrade job"),
        ),
        (
            "/v3/maintenance/downgrade",
            r#"{"version":"3.4.0"}"#,
            400,
            error_body(3, "etcdserver: invalid downgrade target version"),
        ),
        ("/v3/kv/other", "{}", 404, "Not Found\n".to_owned()),
        ("/v3/", "{}", 404, "Not Found\n".to_owned()),
    ] {
        assert_eq!(post(&address, path, "", body).await, (status, expected), "{path} {body}");
    }
    for method in ["GET", "PUT"] {
        let mut stream = send_request(&address, &format!("{method} /v3/kv/range"), "", "").await;
        assert_eq!(read_head(&mut stream).await.0, 405, "{method}");
    }
    let metadata_headers = "Grpc-Metadata-HasLeader: true\r\nGrpc-Timeout: 1H\r\n";
    let (status, received) = post(&address, "/v3/kv/range", metadata_headers, r#"{"key":"Zm9v"}"#).await;
    assert!(status == 200 && received.contains("header"), "{status} {received}");
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_honors_grpc_timeout_header() {
    let address = crate::instrumented_store::serve(Arc::new(InstrumentedStore::default())).await;
    let body = format!("{{\"key\":\"{}\"}}", STANDARD.encode(STUCK_KEY));
    let received = post(&address, "/v3/kv/range", "Grpc-Timeout: 20m\r\n", &body).await;
    assert_eq!(received, (504, error_body(4, "context deadline exceeded")));
}

fn error_body(code: u32, message: &str) -> String {
    format!("{{\"error\":\"{message}\",\"code\":{code},\"message\":\"{message}\"}}")
}

/// Requests have the same size limit as over gRPC. A JSON body that must exceed it is rejected without being
/// read to the end.
#[tokio::test(flavor = "multi_thread")]
async fn gateway_rejects_oversized_requests() {
    let address = serve_empty().await;
    let put = |bytes: usize| format!(r#"{{"key":"Zm9v","value":"{}"}}"#, "AAAA".repeat(bytes.div_ceil(3)));
    assert_eq!(post(&address, "/v3/kv/put", "", &put(1 << 20)).await.0, 200);
    let too_large = error_body(3, "etcdserver: request is too large");
    assert_eq!(post(&address, "/v3/kv/put", "", &put(7 << 18)).await, (400, too_large));
    let expected_error = error_body(8, "grpc: received message larger than max (2097163 vs. 2097152)");
    assert_eq!(post(&address, "/v3/kv/put", "", &put(2 << 20)).await, (429, expected_error));
    let mut client = http2(&address).await;
    let request = http::Request::post("http://etcd/v3/kv/put").body(()).unwrap();
    let (response, mut sender) = client.send_request(request, false).unwrap();
    // The body is left unfinished, in the middle of the key.
    sender.send_data(Bytes::from(format!("{{\"key\":\"{}", "A".repeat(5 << 20))), false).unwrap();
    assert_eq!(response.await.unwrap().status(), 429);
}

/// Opens an HTTP/2 connection.
async fn http2(address: &str) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(address).await.unwrap();
    let (client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    client
}

/// A client may send further requests on a stream while it reads the responses to earlier ones.
#[tokio::test(flavor = "multi_thread")]
async fn gateway_streams_requests_and_responses_concurrently() {
    let address = serve_empty().await;
    let mut stream = BufReader::new(TcpStream::connect(&address).await.unwrap());
    let begin = "POST /v3/watch HTTP/1.1\r\nHost: test\r\nTransfer-Encoding: chunked\r\n\r\n";
    stream.write_all(begin.as_bytes()).await.unwrap();
    for (body, expected) in [
        (r#"{"create_request":{"key":"YQ==","watch_id":5}}"#, r#""watch_id":"5","created":true}}"#),
        (r#" {"createRequest":{"key":"Yg==","watch_id":"6"}}"#, r#""watch_id":"6","created":true}}"#),
        (r#"{"cancel_request":{"watch_id":5}}"#, r#""watch_id":"5","canceled":true}}"#),
    ] {
        // Split each request over two chunks.
        let (first, second) = body.split_at(9);
        for part in [first, second] {
            let chunk = format!("{:x}\r\n{part}\r\n", part.len());
            stream.write_all(chunk.as_bytes()).await.unwrap();
        }
        let mut line = String::new();
        while !line.contains("result") {
            line.clear();
            assert_ne!(stream.read_line(&mut line).await.unwrap(), 0);
        }
        assert!(line.ends_with(&format!("{expected}\n")), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_supports_http2() {
    let address = serve_empty().await;
    let mut client = http2(&address).await;
    for (path, body, status, expected) in [
        ("kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#, 200, r#""revision":"2""#),
        ("kv/range", r#"{"key":"Zm9v"}"#, 200, r#""value":"YmFy""#),
        ("lease/keepalive", r#"{"ID":"7"}{"ID":"8"}"#, 200, r#""ID":"8"}}"#),
        ("lease/revoke", r#"{"ID":"7"}"#, 404, "lease not found"),
    ] {
        let uri = format!("http://etcd/v3/{path}");
        let request = http::Request::post(uri).header("grpc-timeout", "1H").body(()).unwrap();
        let (response, mut sender) = client.send_request(request, false).unwrap();
        sender.send_data(Bytes::from_static(body.as_bytes()), true).unwrap();
        let response = response.await.unwrap();
        assert_eq!(response.status(), status, "{path}");
        let mut body = response.into_body();
        let mut received = Vec::new();
        while let Some(data) = body.data().await {
            received.extend_from_slice(&data.unwrap());
        }
        let received = String::from_utf8(received).unwrap();
        assert!(received.contains(expected), "{path}: {received}");
    }
}

/// Creates the root user and enables auth.
async fn enable_auth(address: &str) {
    for (path, body) in [
        ("/v3/auth/user/add", r#"{"name":"root","password":"pw"}"#),
        ("/v3/auth/role/add", r#"{"name":"root"}"#),
        ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
        ("/v3/auth/enable", ""),
    ] {
        let (status, received) = post(address, path, "", body).await;
        assert_eq!(status, 200, "{path}: {received}");
    }
}

/// Authenticates as root, and returns the `Authorization` header line.
async fn log_in(address: &str) -> String {
    let (_, received) =
        post(address, "/v3/auth/authenticate", "", r#"{"name":"root","password":"pw"}"#).await;
    let received: serde_json::Value = serde_json::from_str(&received).unwrap();
    format!("Authorization: {}\r\n", received["token"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_authenticates_requests_by_token() {
    let address = serve_empty().await;
    enable_auth(&address).await;
    let token = log_in(&address).await;
    let own = token.replace("Authorization", "Grpc-Metadata-Token");
    let empty = "etcdserver: user name is empty";
    for (headers, status, expected) in [
        ("", 400, error_body(3, empty)),
        ("Authorization: other\r\n", 401, error_body(16, "etcdserver: invalid auth token")),
    ] {
        assert_eq!(post(&address, "/v3/kv/put", headers, r#"{"key":"YQ=="}"#).await, (status, expected));
    }
    for headers in [&token, &own] {
        assert_eq!(post(&address, "/v3/kv/put", headers, r#"{"key":"YQ=="}"#).await.0, 200, "{headers}");
    }
    let refused = format!(
        r#"{{"error":{{"grpc_code":3,"http_code":400,"message":"{empty}","http_status":"Bad Request"}}}}"#
    );
    let (status, received) = post(&address, "/v3/maintenance/snapshot", "", "{}").await;
    assert_eq!((status, received), (400, refused));
    let (status, received) = post(&address, "/v3/maintenance/snapshot", &token, "").await;
    let is_line = |line: &str| line.starts_with(r#"{"result":{"header":{"#) && line.ends_with("}}");
    assert!(status == 200 && received.lines().count() > 1 && received.lines().all(is_line));
    assert_eq!(post(&address, "/v3/auth/status", &token, "{}").await.0, 200);
    let (_, received) = post(&address, "/v3/cluster/member/list", &token, "{}").await;
    assert!(received.ends_with(r#""members":[{"ID":"1","name":"default"}]}"#), "{received}");
}

/// With auth enabled, the gateway rejects a client certificate that has a Common Name. This matches etcd,
/// which would mistake that name for the gateway's own.
#[tokio::test(flavor = "multi_thread")]
async fn gateway_rejects_client_cert_common_name_when_auth_enabled() {
    if !require_programs(&["curl"]) {
        return;
    }
    let ours = identity();
    let theirs = identity_with_name("root");
    let unnamed = identity_with_name("");
    let dir = scratch();
    let file = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    file("ca", &ours.ca_pem);
    let store = Arc::new(MemoryStore::new());
    let mut endpoints = Vec::new();
    for (name, client) in [("named", &theirs), ("unnamed", &unnamed)] {
        let TlsIdentity { certificate, key, .. } = client;
        file(name, &format!("{certificate}{}", key.serialize_pem()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        endpoints.push(format!("https://{}/v3/kv/range", listener.local_addr().unwrap()));
        let (sender, tls) = watch::channel(config(&ours, client));
        let options = ServerConfig { client_cert_auth: true, ..ServerConfig::default() };
        let server = EtcdServer::with_config(store.clone(), options);
        tokio::spawn(async move {
            let _kept = sender;
            server.serve_tls(listener, tls, CancellationToken::new()).await
        });
    }
    let plain = ServerConfig { bcrypt_cost: 4, ..ServerConfig::default() };
    let plain = serve(EtcdServer::with_config(store.clone(), plain)).await;
    let range = async |name: &str, endpoint: &str, version: &str, body: &str| {
        let mut command = Command::new("curl");
        command.current_dir(dir.path()).args(["-sS", version, "--cacert", "ca", "--cert", name, "-d"]);
        let output = command.args([body, endpoint]).output().await.unwrap();
        assert!(output.status.success(), "{version}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let body = r#"{"key":"YQ=="}"#;
    let [named, unnamed] = [&endpoints[0], &endpoints[1]];
    let received = range("named", named, "--http1.1", body).await;
    assert!(received.contains("\"header\""), "{received}");
    enable_auth(&plain).await;
    for version in ["--http1.1", "--http2"] {
        // Send no body: the server rejects the request without waiting for it, and curl may lose a response
        // that arrives while it is still sending.
        let received = range("named", named, version, "").await;
        assert!(received.starts_with("CommonName of client sending a request against gateway"), "{received}");
        let received = range("unnamed", unnamed, version, body).await;
        assert_eq!(received, error_body(3, "etcdserver: user name is empty"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_can_be_disabled() {
    let config = ServerConfig { json_gateway: false, ..ServerConfig::default() };
    let store = Arc::new(MemoryStore::new());
    store.put("a", "1").await.unwrap();
    let address = serve(EtcdServer::with_config(store, config)).await;
    let received = post(&address, "/v3/kv/range", "", r#"{"key":"YQ=="}"#).await;
    assert_eq!(received, (404, "404 page not found\n".to_owned()));
}
