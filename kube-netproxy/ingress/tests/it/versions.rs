//! HTTP/2 on either side.

use http::HeaderMap;

use super::*;
use crate::endpoints::{FINE, Wire, between, soon};

async fn over_http2(client: Wire) -> hyper::client::conn::http2::SendRequest<Full<Bytes>> {
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(client.0)).await.unwrap();
    tokio::spawn(connection);
    sender
}

#[tokio::test]
async fn grpc_keeps_its_authority_and_its_trailers_over_one_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let setup = Setup { app_protocol: Some("kubernetes.io/h2c"), ..Setup::default() };
    let running = start_with(setup, &[listener.local_addr().unwrap()], vec![]).await;
    let echo = service_fn(|request: Request<Incoming>| async {
        let seen = format!("{} {:?}", request.uri(), request.headers()["te"]);
        let trailers = HeaderMap::from_iter([("grpc-message".parse().unwrap(), seen.parse().unwrap())]);
        let body = Full::new(request.collect().await?.to_bytes());
        hyper::Result::Ok(Response::new(body.with_trailers(std::future::ready(Some(Ok(trailers))))))
    });
    let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    tokio::spawn(async move { http.serve_connection(TokioIo::new(Wire::at(&listener).await.0), echo).await });
    let mut client = over_http2(Wire::to(&running).await).await;
    for _ in 0..2 {
        let call = Request::post("http://a.test/a.B/C").body("message".into()).unwrap();
        let answer = soon(client.send_request(call)).await.unwrap().collect().await.unwrap();
        assert_eq!(answer.trailers().unwrap()["grpc-message"], "http://a.test/a.B/C \"trailers\"");
        assert_eq!(answer.to_bytes(), "message");
    }
}

#[tokio::test]
async fn cookies_become_one_line() {
    let (_running, client, listener) = between(Config::default()).await;
    let request = Request::get("http://a.test/x").header("cookie", "a=1").header("cookie", "b=2");
    let mut client = over_http2(client).await;
    let answer = client.send_request(request.body(Full::default()).unwrap());
    let mut endpoint = Wire::at(&listener).await;
    endpoint.hear("GET /x HTTP/1.1").await.hear("cookie: a=1; b=2\r\n").await.say(FINE).await;
    assert_eq!(answer.await.unwrap().status(), StatusCode::OK);
}

#[tokio::test]
async fn no_tunnel_leads_past_the_rules() {
    let running = start(&[backend().await], vec![]).await;
    let mut client = Wire::to(&running).await;
    client
        .say("GET / HTTP/1.1\r\nhost: a.test\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n")
        .await
        .hear("HTTP/1.1 200")
        .await;
    let mut client = Wire::to(&running).await;
    client.say("CONNECT a.test:80 HTTP/1.1\r\n\r\n").await.hear("HTTP/1.1 400").await;
}
