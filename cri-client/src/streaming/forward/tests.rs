use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

/// Accepts the SPDY upgrade as the runtime would, and returns the server session.
async fn accept(mut connection: DuplexStream) -> Session {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap().to_lowercase();
    assert!(head.starts_with("post /portforward/token http/1.1\r\n"), "{head}");
    assert!(head.contains("upgrade: spdy/3.1\r\n") && head.contains("host: runtime:1\r\n"), "{head}");
    let answer = "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n";
    connection.write_all(answer.as_bytes()).await.unwrap();
    Session::server(connection)
}

/// Returns a port-forward connection, and the runtime's session with its error and data streams.
async fn open_forward() -> (PortForwardStream, Session, [Stream; 2]) {
    let (near, far) = duplex(4 << 10);
    let runtime = async {
        let mut session = accept(far).await;
        let streams = [session.accept().await.unwrap(), session.accept().await.unwrap()];
        for (stream, kind) in streams.iter().zip(["error", "data"]) {
            let header = |name| stream.headers().get(name);
            assert_eq!((header("streamtype"), header("port")), (Some(kind), Some("80")));
        }
        (session, streams)
    };
    let (port, (session, streams)) =
        tokio::join!(forward_over(near, "http://runtime:1/portforward/token", 80), runtime);
    (port.unwrap(), session, streams)
}

#[tokio::test]
async fn port_forward_reads_response_after_half_close() {
    let (mut port, _session, [errors, data]) = open_forward().await;
    let (mut reader, writer) = data.split();
    port.write_all(b"question").await.unwrap();
    port.shutdown().await.unwrap();
    assert_eq!(reader.next().await.unwrap().as_deref(), Some(&b"question"[..]));
    assert_eq!(reader.next().await, Ok(None));
    writer.write("answer").await.unwrap();
    writer.finish().await.unwrap();
    errors.split().1.finish().await.unwrap();
    let mut answer = String::new();
    port.read_to_string(&mut answer).await.unwrap();
    assert_eq!(answer, "answer");
}

#[tokio::test(start_paused = true)]
async fn port_forward_read_fails_with_runtime_error_message() {
    for (is_reset, delay) in [(true, 0), (false, 0), (true, 1), (false, 1)] {
        let (mut port, _session, [errors, data]) = open_forward().await;
        if is_reset {
            drop(data);
        } else {
            data.split().1.finish().await.unwrap();
        }
        let reason = async {
            tokio::time::sleep(Duration::from_secs(delay)).await;
            let errors = errors.split().1;
            errors.write("connection refused").await.unwrap();
            errors.finish().await.unwrap();
        };
        let (error, ()) = tokio::join!(port.read_u8(), reason);
        assert_eq!(
            error.unwrap_err().to_string(),
            "connection refused",
            "reset: {is_reset}, after {delay} s"
        );
        assert_eq!(port.read(&mut [0]).await.unwrap(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn port_forward_ends_when_error_stream_stays_silent() {
    let (mut port, _session, [_errors, data]) = open_forward().await;
    drop(data);
    assert_eq!(port.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn port_forward_reports_rejected_upgrade() {
    let (near, mut far) = duplex(4 << 10);
    far.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await.unwrap();
    let error = forward_over(near, "http://runtime:1/x", 80).await.unwrap_err();
    assert_eq!(error.to_string(), "streaming session: upgrading http://runtime:1/x");
}
