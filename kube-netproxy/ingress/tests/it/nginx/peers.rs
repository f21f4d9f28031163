//! A client and an endpoint that send scripted bytes.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// The script of an endpoint that responds with the request.
pub(super) const ECHO: &str = "<echo>";
/// Separates two writes.
pub(super) const PAUSE: &str = "<pause>";
/// Ends the script of an endpoint that then keeps the connection open.
pub(super) const HANG: &str = "<hang>";

/// An endpoint that reads one request on each connection, sends its script, and closes.
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    pub(super) script: Mutex<String>,
    pub(super) complete_requests: AtomicUsize,
}

impl Endpoint {
    pub(super) async fn start(script: &str) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            script: Mutex::new(script.to_owned()),
            complete_requests: AtomicUsize::new(0),
        });

        let serving = endpoint.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serving.clone().serve(stream));
            }
        });
        endpoint
    }

    async fn serve(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        let request = read_message(&mut stream).await?;
        self.complete_requests.fetch_add(1, Ordering::Relaxed);

        let echo = format!("HTTP/1.0 200 OK|Content-Length: {}||{request}", request.len());
        let script = self.script.lock().replace(ECHO, &echo);
        write_script(&mut stream, script.trim_end_matches(HANG)).await?;
        if script.ends_with(HANG) {
            stream.read_u8().await?;
        }
        Ok(())
    }
}

/// Sends a request. Returns the response from its status code on, or `incomplete`.
pub(super) async fn exchange(proxy: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(proxy).await.unwrap();
    write_script(&mut stream, request).await.unwrap();
    match read_message(&mut stream).await {
        Ok(response) => {
            response.trim_start_matches("HTTP/1.1 ").trim_start_matches("HTTP/1.0 ").replace("\r\n", "|")
        }
        Err(_) => "incomplete".to_owned(),
    }
}

/// Sends the start of a request, closes, and waits until the proxy has closed too.
pub(super) async fn abandon(proxy: SocketAddr, request: &str) {
    let mut stream = TcpStream::connect(proxy).await.unwrap();
    write_script(&mut stream, &format!("{request}{PAUSE}")).await.unwrap();
    stream.shutdown().await.unwrap();
    _ = stream.read_to_end(&mut Vec::new()).await;
}

async fn write_script(stream: &mut TcpStream, script: &str) -> io::Result<()> {
    stream.set_nodelay(true)?;
    for (index, part) in script.replace('|', "\r\n").split(PAUSE).enumerate() {
        if index > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        stream.write_all(part.as_bytes()).await?;
    }
    Ok(())
}

/// Reads a request or a response, without decoding its chunks.
async fn read_message(stream: &mut TcpStream) -> io::Result<String> {
    let mut reader = BufReader::new(stream);
    let mut message = String::new();
    let is_chunked = |message: &str| message.to_lowercase().contains("transfer-encoding: chunked");
    while !message.ends_with("\r\n\r\n") || (is_chunked(&message) && !message.ends_with("\n0\r\n\r\n")) {
        if reader.read_line(&mut message).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }

    let parse_length = |line: &str| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
    let mut body = vec![0; message.lines().find_map(parse_length).unwrap_or(0)];
    reader.read_exact(&mut body).await?;
    Ok(message + &*String::from_utf8_lossy(&body))
}
