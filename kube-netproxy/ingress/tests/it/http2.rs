//! Tests of HTTP/2 on the client side and the backend side.

use http::HeaderMap;
use http_body::Frame;
use http_body_util::StreamBody;

use super::*;
use crate::endpoints::{OK_RESPONSE, RawTcpConnection, start_with_raw_endpoint, with_timeout};

async fn http2_client(client: RawTcpConnection) -> hyper::client::conn::http2::SendRequest<Full<Bytes>> {
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(client.0)).await.unwrap();
    tokio::spawn(connection);
    sender
}

#[tokio::test]
async fn grpc_keeps_authority_and_trailers_on_reused_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let setup =
        ProxyFixtureOptions { app_protocol: Some("kubernetes.io/h2c"), ..ProxyFixtureOptions::default() };
    let running = start_with(setup, &[listener.local_addr().unwrap()], vec![]).await;
    let echo = service_fn(|request: Request<Incoming>| async {
        let seen = format!("{} {:?}", request.uri(), request.headers()["te"]);
        let trailers = HeaderMap::from_iter([("grpc-message".parse().unwrap(), seen.parse().unwrap())]);
        let body = Full::new(request.collect().await?.to_bytes());
        hyper::Result::Ok(Response::new(body.with_trailers(std::future::ready(Some(Ok(trailers))))))
    });
    let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    tokio::spawn(async move {
        http.serve_connection(TokioIo::new(RawTcpConnection::accept(&listener).await.0), echo).await
    });
    let mut client = http2_client(RawTcpConnection::connect(&running).await).await;
    for _ in 0..2 {
        let call = Request::post("http://a.test/a.B/C").body("message".into()).unwrap();
        let response = with_timeout(client.send_request(call)).await.unwrap().collect().await.unwrap();
        assert_eq!(response.trailers().unwrap()["grpc-message"], "http://a.test/a.B/C \"trailers\"");
        assert_eq!(response.to_bytes(), "message");
    }
}

#[tokio::test]
async fn generated_response_to_http2_head_has_length_but_no_body() {
    let (_running, client, _listener) = start_with_raw_endpoint(Config::default()).await;
    let mut client = http2_client(client).await;
    for (url, status) in [("http://b.test/", 404), ("http://a.test/empty", 503)] {
        let mut send = |method| {
            client.send_request(Request::builder().method(method).uri(url).body(Full::default()).unwrap())
        };
        let text = with_timeout(send("GET")).await.unwrap().collect().await.unwrap().to_bytes();
        let (head, body) = with_timeout(send("HEAD")).await.unwrap().into_parts();
        assert_eq!(head.status, status);
        assert_eq!(head.headers["content-length"], text.len().to_string());
        assert_eq!(body.collect().await.unwrap().to_bytes(), "");
    }
}

#[tokio::test]
async fn http2_cookies_are_joined_for_http1_backend() {
    let (_running, client, listener) = start_with_raw_endpoint(Config::default()).await;
    let request = Request::get("http://a.test/x").header("cookie", "a=1").header("cookie", "b=2");
    let mut client = http2_client(client).await;
    let response = client.send_request(request.body(Full::default()).unwrap());
    let mut endpoint = RawTcpConnection::accept(&listener).await;
    endpoint
        .read_until("GET /x HTTP/1.1")
        .await
        .read_until("cookie: a=1; b=2\r\n")
        .await
        .send(OK_RESPONSE)
        .await;
    assert_eq!(response.await.unwrap().status(), StatusCode::OK);
}

#[tokio::test]
async fn h2c_upgrade_and_connect_cannot_bypass_routing() {
    let running = start(&[start_backend().await], vec![]).await;
    let mut client = RawTcpConnection::connect(&running).await;
    client
        .send("GET / HTTP/1.1\r\nhost: a.test\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n")
        .await
        .read_until("HTTP/1.1 200")
        .await;
    let mut client = RawTcpConnection::connect(&running).await;
    client.send("CONNECT a.test:80 HTTP/1.1\r\n\r\n").await.read_until("HTTP/1.1 400").await;
}

/// Starts an HTTP/2 endpoint whose response to `/endless` never ends.
async fn start_streaming_endpoint(max_streams: u32) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = service_fn(|request: Request<Incoming>| async move {
        let count = if request.uri().path() == "/endless" { usize::MAX } else { 1 };
        let frame = || Ok::<_, Infallible>(Frame::data(Bytes::from_static(&[b'x'; 1 << 16])));
        let frames = futures::stream::iter(std::iter::repeat_with(frame).take(count));
        Ok::<_, Infallible>(Response::new(StreamBody::new(frames)))
    });

    let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    http.max_concurrent_streams(max_streams);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
        }
    });
    address
}

#[tokio::test]
async fn slow_grpc_clients_exhaust_neither_window_nor_streams_of_others() {
    for max_streams in [100, 2] {
        let options = ProxyFixtureOptions { app_protocol: Some("grpc"), ..ProxyFixtureOptions::default() };
        let running = start_with(options, &[start_streaming_endpoint(max_streams).await], vec![]).await;
        let mut unread = Vec::new();
        for _ in 0..6 {
            let mut client = http2_client(RawTcpConnection::connect(&running).await).await;
            let request = Request::get("http://a.test/endless").body(Full::default()).unwrap();
            unread.push(with_timeout(client.send_request(request)).await.unwrap());
        }

        for _ in 0..20 {
            assert_eq!(with_timeout(http_get(running.http, "a.test", "/")).await.1.len(), 1 << 16);
        }
    }
}

#[tokio::test]
async fn malformed_http2_authority_gets_400() {
    let running = start(&[start_backend().await], vec![]).await;
    let mut client = http2_client(RawTcpConnection::connect(&running).await).await;
    for url in ["http://a.test:80@b.test/", "http://a.test:x/", "http://a.test/%zz"] {
        let response = client.send_request(Request::get(url).body(Full::default()).unwrap());
        assert_eq!(with_timeout(response).await.unwrap().status(), StatusCode::BAD_REQUEST, "{url}");
    }
}
