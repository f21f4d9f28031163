//! Tests of the ingress-nginx annotations.

mod ambiguity;
mod canary;
mod client_certificates;
mod client_limits;
mod fixture;
mod hosts;
mod retries;
mod variables;

use hyper_util::server::conn::auto::Builder as Server;
use rustls::pki_types::PrivatePkcs8KeyDer;

use super::*;

/// Responds with the request's head and the server's port. On `/auth` the response status comes from the
/// `x-status` request header.
async fn echo(request: Request<Incoming>, port: u16) -> Result<Response<Full<Bytes>>, hyper::Error> {
    let (head, body) = request.into_parts();
    let bytes = body.collect().await?.to_bytes().len();
    let mut response = Response::builder();
    match head.uri.path() {
        "/slow" => std::future::pending().await,
        "/auth" => {
            response =
                response.status(head.headers["x-status"].as_bytes()).header("set-cookie", "session=new");
            response = response.header("x-user", head.headers["x-original-url"].clone());
        }
        _ => {}
    }
    let text = format!("{:?} {} {:?} {bytes} bytes at {port}", head.version, head.uri, head.headers);
    Ok(response.body(Full::from(text)).unwrap())
}

fn tls_acceptor() -> tokio_rustls::TlsAcceptor {
    let CertifiedKey { cert, signing_key } = generate_simple_self_signed(vec!["pod".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(signing_key.serialize_der()).into();
    let tls = rustls::ServerConfig::builder_with_provider(kube_shared_transport::crypto_provider().into());
    let tls = tls
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![cert.der().clone()], key);
    Arc::new(tls.unwrap()).into()
}

async fn start_echo_server(is_tls: bool) -> SocketAddr {
    let tls = tls_acceptor();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let tls = tls.clone();
            let http = Server::new(TokioExecutor::new());
            let service = service_fn(move |request| echo(request, address.port()));
            tokio::spawn(async move {
                if is_tls {
                    http.serve_connection(TokioIo::new(tls.accept(stream).await?), service).await
                } else {
                    http.serve_connection(TokioIo::new(stream), service).await
                }
            });
        }
    });
    address
}

/// Starts a proxy for one Ingress of class `nginx` that routes `path` to the Service `web`.
async fn start_proxy(path: &str, annotations: &[(&str, &str)], endpoints: &[SocketAddr]) -> SocketAddr {
    let named = |name: &str| json!({"name": name, "namespace": "shop", "uid": name, "resourceVersion": "1"});
    let slices = endpoints.iter().map(|endpoint| {
        let mut metadata = named(&endpoint.port().to_string());
        metadata["labels"] = json!({"kubernetes.io/service-name": "web"});
        json!({"metadata": metadata, "addressType": "IPv4", "ports": [{"port": endpoint.port()}], "endpoints": [{"addresses": [endpoint.ip()]}]})
    });
    let rule = json!({"path": path, "pathType": "ImplementationSpecific", "backend": {"service": {"name": "web", "port": {"number": 80}}}});
    let rules = ["a.test", "tls.test"].map(|host| json!({"host": host, "http": {"paths": [rule]}}));
    let mut ingress = json!({"metadata": named("i"), "spec": {"ingressClassName": "nginx", "rules": rules, "tls": [{"hosts": ["tls.test"]}]}});
    for (name, value) in annotations {
        ingress["metadata"]["annotations"][format!("nginx.ingress.kubernetes.io/{name}")] = json!(value);
    }
    let cluster = FakeApiServer::new([
        ("/ingresses", vec![ingress]),
        (
            "/ingressclasses",
            vec![
                json!({"metadata": {"name": "nginx"}, "spec": {"controller": Config::default().controller}}),
            ],
        ),
        ("/services", vec![json!({"metadata": named("web"), "spec": {"ports": [{"port": 80}]}})]),
        ("/endpointslices", slices.collect()),
    ]);
    let proxy = IngressProxy::new(cluster.client(), Config::default()).unwrap();
    let mut ready = proxy.ready();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(proxy.run(Some(listener), None, CancellationToken::new()));
    ready.wait_for(|ready| *ready).await.unwrap();
    address
}

/// Sends a request, written as `METHOD TARGET` followed by header lines and a body, and returns the raw response.
async fn exchange(proxy: SocketAddr, request: &str) -> String {
    let (head, body) = request.split_once("\n\n").unwrap_or((request, ""));
    let (line, headers) = head.split_once('\n').unwrap_or((head, "accept: */*"));
    let text = format!("{line} HTTP/1.1\nhost: a.test\nconnection: close\n{headers}\n\n{body}");
    let mut stream = TcpStream::connect(proxy).await.unwrap();
    let mut response = Vec::new();
    stream.write_all(text.replace('\n', "\r\n").as_bytes()).await.unwrap();
    // The connection may be reset after a rejected body.
    let _ = stream.read_to_end(&mut response).await;
    String::from_utf8(response).unwrap()
}

/// Accepts a connection, and reads the head of its first request.
async fn accept_request(listener: &TcpListener) -> (TcpStream, String) {
    let (mut stream, _) = endpoints::with_timeout(listener.accept()).await.unwrap();
    let head = read_until(&mut stream, "\r\n\r\n").await;
    (stream, head)
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(endpoints::with_timeout(stream.read_u8()).await.unwrap().into());
    }
    text
}

/// Asserts that each request's response contains the given substrings, and none of those prefixed with `!`.
async fn assert_responses(path: &str, annotations: &[(&str, &str)], cases: &[(&str, &[&str])]) {
    let is_tls = annotations.iter().any(|(name, value)| *name == "backend-protocol" && value.ends_with('S'));
    let proxy = start_proxy(path, annotations, &[start_echo_server(is_tls).await]).await;
    for (request, parts) in cases {
        let response = exchange(proxy, request).await;
        for part in *parts {
            let holds =
                part.strip_prefix('!').map_or(response.contains(part), |part| !response.contains(part));
            assert!(holds, "{annotations:?} {request}: {part} in {response}");
        }
    }
}

#[tokio::test]
async fn annotations_apply_regex_rewrites_and_redirects() {
    let cases: [(_, &[_]); 5] = [
        ("GET /APP/x%20y?q=1", &["HTTP/1.1 /x%20y?q=1 ", r#""x-forwarded-prefix": "/app""#]),
        ("GET /app", &["HTTP/1.1 / "]),
        ("GET /apple", &[" 404 "]),
        ("GET /app/../x", &[" 400 "]),
        ("GET /app/%2e%2e/x", &[" 400 "]),
    ];
    assert_responses("/app(/|$)(.*)", &[("rewrite-target", "/$2"), ("x-forwarded-prefix", "/app")], &cases)
        .await;
    assert_responses(
        "/v[0-9]+/",
        &[("use-regex", "true")],
        &[("GET /v12/a", &[" /v12/a "]), ("GET /vx/", &[" 404 "])],
    )
    .await;
    assert_responses("/(.*)", &[("rewrite-target", "$1")], &[("GET /http://b.test/", &[" 200 "])]).await;
    assert_responses(
        "/",
        &[("app-root", "/app")],
        &[("GET /", &[" 302 ", "location: /app"]), ("GET /a", &[" 200 "])],
    )
    .await;
    let moved = [("permanent-redirect", "https://b.test$request_uri"), ("permanent-redirect-code", "308")];
    assert_responses("/", &moved, &[("GET /a?b", &[" 308 ", "location: https://b.test/a?b"])]).await;
    assert_responses("/", &[], &[("GET http://tls.test/a", &[" 308 ", "location: https://tls.test/a"])])
        .await;
    assert_responses("/", &[("ssl-redirect", "false")], &[("GET http://tls.test/a", &[" 200 "])]).await;
}

#[tokio::test]
async fn annotations_apply_body_limit_timeout_and_backend_protocol() {
    let cases: [(_, &[_]); 4] = [
        ("POST /\ncontent-length: 4\n\nabcd", &["4 bytes"]),
        ("POST /\ncontent-length: 5\n\nabcde", &[" 413 "]),
        ("POST /\ntransfer-encoding: chunked\n\n3\nabc\n3\ndef\n0\n\n", &[" 413 "]),
        ("GET /slow", &[" 504 "]),
    ];
    assert_responses("/", &[("proxy-body-size", "4")], &cases[..3]).await;
    assert_responses("/", &[("proxy-read-timeout", "1")], &cases[3..]).await;
    assert_responses("/", &[("proxy-body-size", "much")], &[(cases[1].0, &["5 bytes"])]).await;
    for (protocol, version) in [("HTTPS", "HTTP/1.1 / "), ("GRPC", "HTTP/2.0"), ("GRPCS", "HTTP/2.0")] {
        let annotations = [("backend-protocol", protocol), ("upstream-vhost", "inner.test")];
        assert_responses("/", &annotations, &[("GET /", &[" 200 ", version, "inner.test"])]).await;
    }
}

#[tokio::test]
async fn cors_allows_only_configured_origins() {
    let annotations = [("enable-cors", "true"), ("cors-allow-origin", "https://b.test, https://*.c.test")];
    let cases: [(_, &[_]); 4] = [
        ("OPTIONS /\norigin: https://b.test", &[" 204 ", "allow-origin: https://b.test", "max-age: 1728000"]),
        ("GET /\norigin: https://x.c.test", &[" 200 ", "allow-origin: https://x.c.test", "vary: Origin"]),
        ("GET /\norigin: https://xc.test", &[" 200 ", "!access-control"]),
        ("GET /\norigin: https://b.test.d.test", &["!access-control"]),
    ];
    assert_responses("/", &annotations, &cases).await;
    let guarded = [annotations[0], ("auth-url", "http://web.shop.svc/auth")];
    assert_responses("/", &guarded, &[("OPTIONS /", &[" 204 ", "allow-origin: *"])]).await;
}

#[tokio::test]
async fn auth_url_delegates_authentication_to_external_server() {
    let url = ("auth-url", "http://web.shop.svc.cluster.local/auth");
    let user = ("auth-response-headers", "X-User");
    let cases: [(_, &[_]); 4] = [
        (
            "GET /a\nx-status: 202\nx-user: root\nx_user: root\nconnection: x-user",
            &[r#""x-user": "http://a.test/a""#, "!root", "set-cookie: session=new"],
        ),
        ("GET /a\nx-status: 401", &[" 401 "]),
        ("GET /a\nx-status: 403", &[" 403 "]),
        ("GET /a\nx-status: 302", &[" 500 "]),
    ];
    assert_responses("/", &[url, user], &cases).await;
    let location = "location: https://a.test/start?rd=http://a.test%2Fa%3Fb";
    assert_responses(
        "/",
        &[url, ("auth-signin", "https://$host/start")],
        &[("GET /a?b\nx-status: 401", &[" 302 ", location])],
    )
    .await;
    for (range, expected) in [("127.0.0.1", " 200 "), ("192.0.2.1", " 401 ")] {
        let either = [url, user, ("satisfy", "any"), ("allowlist-source-range", range)];
        assert_responses("/", &either, &[("GET /\nx-status: 401\nx-user: root", &[expected, "!root"])]).await;
    }
    let node_url = format!("http://{}/auth", start_echo_server(false).await);
    for (url, expected) in
        [(node_url.as_str(), " 500 "), ("http://gone.shop.svc/", " 500 "), ("http://$http_host/", " 503 ")]
    {
        assert_responses("/", &[("auth-url", url)], &[("GET /\nx-status: 200", &[expected])]).await;
    }
}

#[tokio::test]
async fn cookie_affinity_routes_to_same_endpoint() {
    let annotations =
        [("affinity", "cookie"), ("session-cookie-name", "route"), ("session-cookie-max-age", "60")];
    let proxy =
        start_proxy("/", &annotations, &[start_echo_server(false).await, start_echo_server(false).await])
            .await;
    let port = |response: &str| response.rsplit(' ').next().unwrap().to_owned();
    let first = exchange(proxy, "GET /\ncookie: route=stale").await;
    let cookie = first.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    let cookie = cookie.strip_suffix("; Path=/; Max-Age=60; HttpOnly").unwrap();
    for _ in 0..4 {
        let next = exchange(proxy, &format!("GET /\ncookie: a=b; {cookie}")).await;
        assert!(port(&next) == port(&first) && !next.contains("set-cookie"), "{next}");
    }
    let others = futures::future::join_all((0..8).map(|_| exchange(proxy, "GET /"))).await;
    assert!(others.iter().any(|other| port(other) != port(&first)), "without it requests are balanced");
}

#[tokio::test]
async fn app_root_needs_no_rule_for_root() {
    let app_root = ("app-root", "/app");
    let cases: [(_, &[_]); 4] = [
        ("GET /?a", &[" 302 ", "location: /app"]),
        ("GET /app", &[" 200 "]),
        ("GET /other", &[" 404 "]),
        ("GET http://b.test/", &[" 404 "]),
    ];
    assert_responses("/app", &[app_root], &cases).await;
    assert_responses("/app", &[app_root, ("allowlist-source-range", "192.0.2.1")], &[("GET /", &[" 403 "])])
        .await;
}

#[tokio::test]
async fn https_backend_may_end_response_without_close_notify() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = start_proxy("/", &[("backend-protocol", "HTTPS")], &[listener.local_addr().unwrap()]).await;
    for (rest, is_complete) in
        [("\r\npage", true), ("transfer-encoding: chunked\r\n\r\n4\r\npage\r\n", false)]
    {
        let respond = async {
            let mut stream = tls_acceptor().accept(listener.accept().await.unwrap().0).await.unwrap();
            assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
            stream.write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        };
        let (response, ()) =
            endpoints::with_timeout(futures::future::join(exchange(proxy, "GET /"), respond)).await;
        assert_eq!(response.ends_with("page\r\n0\r\n\r\n"), is_complete, "{response}");
    }
}
