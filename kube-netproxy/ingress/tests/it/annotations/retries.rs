//! Tests of retries on annotated Ingresses.

use futures::future::{join_all, select_all};

use super::*;
use crate::endpoints::{GET, RawTcpConnection};
use crate::limits::advance_time;

async fn start_with_four_endpoints(annotation: (&str, &str)) -> (SocketAddr, Vec<TcpListener>) {
    let listeners = join_all((0..4).map(|_| async { TcpListener::bind("127.0.0.1:0").await.unwrap() })).await;
    let endpoints = Vec::from_iter(listeners.iter().map(|listener| listener.local_addr().unwrap()));
    (start_proxy("/", &[annotation], &endpoints).await, listeners)
}

async fn next_request(listeners: &[TcpListener]) -> RawTcpConnection {
    let (mut endpoint, ..) = select_all(listeners.iter().map(RawTcpConnection::accept).map(Box::pin)).await;
    endpoint.read_until("\r\n\r\n").await;
    endpoint
}

#[tokio::test]
async fn proxy_next_upstream_limits_retries() {
    for (annotation, expected) in [
        (("proxy-next-upstream", "off"), 1),
        (("proxy-next-upstream", "timeout"), 1),
        (("proxy-next-upstream", "error http_502"), 3),
        (("proxy-next-upstream-tries", "2"), 2),
        (("proxy-next-upstream-tries", "0"), 3),
        (("proxy-next-upstream-tries", "9"), 3),
    ] {
        let (proxy, listeners) = start_with_four_endpoints(annotation).await;
        let mut attempts = 0;
        let close_all = async {
            loop {
                next_request(&listeners).await;
                attempts += 1;
            }
        };
        tokio::select! {
            response = exchange(proxy, "GET /") => assert!(response.contains(" 502 "), "{response}"),
            () = close_all => {}
        }
        assert_eq!(attempts, expected, "{annotation:?}");
    }
}

#[tokio::test]
async fn auth_url_retries_after_timeout() {
    let (proxy, listeners) = start_with_four_endpoints(("auth-url", "http://web.shop.svc/auth")).await;
    let mut client = RawTcpConnection(TcpStream::connect(proxy).await.unwrap());
    client.send(GET).await;
    let _silent = next_request(&listeners).await;
    advance_time(61).await;

    next_request(&listeners).await.send("HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").await;
    client.read_until("HTTP/1.1 403").await;
}
