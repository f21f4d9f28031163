use bytes::Bytes;
use futures::StreamExt;
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use tokio::io::{AsyncReadExt, DuplexStream, duplex};
use tokio::time::{sleep, timeout};

use super::*;

const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

fn request(method: &str, headers: &[(&str, &str)], body: UpstreamBody) -> Request<UpstreamBody> {
    let head = Request::builder().method(method).uri("/a?b");
    headers.iter().fold(head, |head, (name, value)| head.header(*name, *value)).body(body).unwrap()
}

fn sized(text: &'static str) -> UpstreamBody {
    UpstreamBody(Some(Full::<Bytes>::from(text).map_err(BoxError::from).boxed_unsync()))
}

fn streamed(parts: &'static [&'static str]) -> UpstreamBody {
    let frames = parts.iter().map(|part| Ok::<_, BoxError>(Frame::data(Bytes::from(*part))));
    UpstreamBody(Some(StreamBody::new(futures::stream::iter(frames)).boxed_unsync()))
}

/// Describes the status, the body, the trailers and whether the connection is reusable.
async fn describe_response(connection: &mut Http1Connection, method: &str) -> Result<String, Http1Error> {
    let response = connection.send(&mut request(method, &[], UpstreamBody::default())).await?;
    let mut text = format!("{} ", response.status().as_u16());
    while let Some(frame) = poll_fn(|context| connection.poll_frame(context)).await? {
        text += &match frame.into_data() {
            Ok(data) => String::from_utf8_lossy(&data).into_owned(),
            Err(frame) => format!("{:?}", frame.trailers_ref().unwrap()),
        };
    }
    Ok(text + if connection.finish(UPLOAD_TIMEOUT) { " reusable" } else { " closed" })
}

/// Receives `response` in reads of at most `read_size` bytes.
async fn receive(method: &str, response: &str, read_size: usize) -> String {
    let (ours, mut theirs) = duplex(read_size);
    let response = response.replace('|', "\r\n");
    tokio::spawn(async move { theirs.write_all(response.as_bytes()).await });
    let mut connection = Http1Connection::new(Box::new(join(ours, sink())));
    describe_response(&mut connection, method).await.unwrap_or_else(|error| error.to_string())
}

#[tokio::test]
async fn response_framing_is_independent_of_read_boundaries() {
    let chunked = |body: &str| format!("HTTP/1.1 200 OK|transfer-encoding: chunked||{body}");
    let cases = [
        ("HTTP/1.1 200 OK|content-length: 2||ab".into(), "200 ab reusable"),
        ("HTTP/1.1 200 OK|content-length: 2, 2|Content-Length: 2||ab".into(), "200 ab reusable"),
        (
            "HTTP/1.1 100 Continue||HTTP/1.1 103 Hints|link: a||HTTP/1.1 204 No Content||".into(),
            "204  reusable",
        ),
        ("HTTP/1.1 304 Not Modified|content-length: 9||".into(), "304  reusable"),
        ("HTTP/1.1 101 Switching Protocols||".into(), "101  closed"),
        ("HTTP/1.1 200 OK|connection: x, Close|content-length: 0||".into(), "200  closed"),
        ("HTTP/1.0 200 OK|content-length: 0||".into(), "200  closed"),
        ("HTTP/1.0 200 OK|connection: keep-alive|content-length: 0||".into(), "200  reusable"),
        ("HTTP/1.1 200 OK||ab".into(), "200 ab closed"),
        ("HTTP/1.1 200 OK|transfer-encoding: chunked, gzip||ab".into(), "200 ab closed"),
        ("HTTP/1.1 200 OK|content-length: 1|transfer-encoding: Chunked||2|ab|0||".into(), "200 ab reusable"),
        (chunked("1;x=y|a|A|0123456789|0||"), "200 a0123456789 reusable"),
        (chunked("1|a|0|sum: 1||"), r#"200 a{"sum": "1"} reusable"#),
        (chunked("1|ab|0||"), "invalid response: a chunk is longer"),
        (chunked("1;x\ny|a|0||"), "invalid response: invalid chunk size"),
        (chunked("|"), "invalid response: invalid chunk size"),
        (chunked("10000000000000000|"), "invalid response: invalid chunk size"),
        (chunked("1|a|"), "connection failed"),
        ("HTTP/1.1 200 OK|content-length: 3||ab".into(), "connection failed"),
        ("HTTP/1.1 200 OK|".into(), "connection failed"),
        ("HTTP/1.1 200 OK|content-length: 1, 2||ab".into(), "invalid response: invalid Content-Length"),
        ("HTTP/1.1 200 OK|content-length: +2||ab".into(), "invalid response: invalid Content-Length"),
        ("HTTP/1.0 200 OK|transfer-encoding: chunked||0||".into(), "invalid response: Transfer-Encoding"),
        ("SSH-2.0|".into(), "invalid response: malformed head"),
    ];
    for (response, expected) in cases {
        for read_size in [1, 2, 7, 4096] {
            let received = receive("GET", &response, read_size).await;
            assert!(received.starts_with(expected), "{response} in reads of {read_size}: {received}");
        }
    }
}

#[tokio::test]
async fn bytes_after_response_prevent_reuse() {
    assert_eq!(receive("HEAD", "HTTP/1.1 200 OK|content-length: 2||", 4096).await, "200  reusable");
    assert_eq!(receive("HEAD", "HTTP/1.1 200 OK|content-length: 2||ab", 4096).await, "200  closed");
    assert_eq!(receive("GET", "HTTP/1.1 200 OK|content-length: 1||ab", 4096).await, "200 a closed");
}

#[tokio::test]
async fn response_metadata_is_bounded_and_body_is_not() {
    let long = "a".repeat(1 << 20);
    let chunked = "HTTP/1.1 200 OK|transfer-encoding: chunked||";
    for start in ["HTTP/1.1 200 OK|x: ".to_owned(), format!("{chunked}1;"), format!("{chunked}0|x: ")] {
        assert!(receive("GET", &(start + &long), 1 << 16).await.starts_with("invalid response"));
    }
    let received = receive("GET", &format!("{chunked}100000|{long}|0||"), 1 << 16).await;
    assert!(received == format!("200 {long} reusable"));
}

#[tokio::test]
async fn request_framing_follows_body() {
    let (length, chunked) = (("content-length", "3"), ("transfer-encoding", "chunked"));
    let cases = [
        (request("GET", &[("x", "1"), ("x", "2")], UpstreamBody::default()), "x: 1|x: 2||"),
        (request("POST", &[length, chunked], UpstreamBody::default()), "content-length: 0||"),
        (request("POST", &[length, chunked], sized("ab")), "content-length: 2||ab"),
        (request("POST", &[length], streamed(&["a", "bc"])), "content-length: 3||abc"),
        (request("POST", &[], streamed(&["a", "", "bc"])), "transfer-encoding: chunked||1|a|2|bc|0||"),
        (request("GET", &[], streamed(&["a"])), "|"),
    ];
    for (mut request, expected) in cases {
        let ((ours, mut theirs), mut sent) = (duplex(4096), String::new());
        theirs.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
        let mut connection = Http1Connection::new(Box::new(ours));
        connection.send(&mut request).await.unwrap();
        assert!(connection.finish(UPLOAD_TIMEOUT) && connection.is_open());
        drop(connection);
        theirs.read_to_string(&mut sent).await.unwrap();
        assert_eq!(sent.replace("\r\n", "|"), format!("{} /a?b HTTP/1.1|{expected}", request.method()));
    }
}

#[tokio::test]
async fn request_body_of_wrong_length_fails() {
    for parts in [&["ab"][..], &["ab", "cd"]] {
        let (ours, _theirs) = duplex(4096);
        let mut request = request("POST", &[("content-length", "3")], streamed(parts));
        let sent = Http1Connection::new(Box::new(ours)).send(&mut request).await;
        assert!(matches!(sent, Err(Http1Error::RequestBody(_))));
    }
}

#[tokio::test]
async fn early_response_survives_write_error() {
    let (ours, mut theirs) = duplex(4096);
    theirs.write_all(b"HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n").await.unwrap();
    drop(theirs);
    let mut connection = Http1Connection::new(Box::new(ours));
    let response = connection.send(&mut request("POST", &[], sized("ab"))).await.unwrap();
    assert_eq!(response.extensions().get::<hyper::ext::ReasonPhrase>().unwrap().as_bytes(), b"Too Large");
    assert!(!connection.finish(UPLOAD_TIMEOUT) && !connection.is_open());
}

/// Uploads `parts` chunks, each after `interval`, and then stalls. The endpoint responds at once.
async fn respond_early(parts: usize, interval: Duration) -> (Http1Connection, DuplexStream) {
    let part = move |_| sleep(interval).map(|()| Ok::<_, BoxError>(Frame::data(Bytes::from("part"))));
    let frames = futures::stream::iter(0..parts).then(part).chain(futures::stream::pending());
    let body = UpstreamBody(Some(StreamBody::new(frames).boxed_unsync()));
    let (ours, mut theirs) = duplex(4096);
    theirs.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    let mut connection = Http1Connection::new(Box::new(ours));
    connection.send(&mut request("POST", &[], body)).await.unwrap();
    (connection, theirs)
}

#[tokio::test(start_paused = true)]
async fn upload_after_early_response_ends_when_client_stalls() {
    let ((mut connection, mut theirs), mut sent) =
        (respond_early(5, UPLOAD_TIMEOUT / 2).await, String::new());
    assert!(!connection.finish(UPLOAD_TIMEOUT));
    drop(connection);
    timeout(4 * UPLOAD_TIMEOUT, theirs.read_to_string(&mut sent)).await.unwrap().unwrap();
    assert_eq!(sent.matches("part").count(), 5);
}

#[tokio::test(start_paused = true)]
async fn upload_after_early_response_ends_when_endpoint_stalls() {
    let (mut connection, mut theirs) = respond_early(10_000, Duration::from_millis(1)).await;
    assert!(!connection.finish(UPLOAD_TIMEOUT));
    drop(connection);
    sleep(2 * UPLOAD_TIMEOUT).await;
    assert_eq!(theirs.write_all(b"x").await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
}

#[tokio::test(start_paused = true)]
async fn upload_has_no_timeout_during_response_and_ends_with_connection() {
    let ((connection, mut theirs), mut sent) = (respond_early(1, 9 * UPLOAD_TIMEOUT).await, String::new());
    sleep(10 * UPLOAD_TIMEOUT).await;
    drop(connection);
    timeout(UPLOAD_TIMEOUT / 2, theirs.read_to_string(&mut sent)).await.unwrap().unwrap();
    assert!(sent.contains("part"), "{sent}");
}
