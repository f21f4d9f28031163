//! Fake egress proxies, which connect every tunnel to a stream that the test supplies.

use std::convert::Infallible;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use futures::channel::mpsc;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube_api::node::Connection;
use prost::encoding::{decode_key, decode_varint, encode_varint};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, WriteHalf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_rustls::TlsAcceptor;

/// The addresses that a proxy was asked for, and where it connects them.
#[derive(Clone, Default)]
pub(super) struct FakeProxy {
    pub(super) dialed: Arc<Mutex<Vec<String>>>,
    /// The socket that stands for `etcd.test`.
    pub(super) etcd: std::path::PathBuf,
}

impl FakeProxy {
    /// Connects `loopback.test` and `127.0.0.1` to the test's own servers, and refuses other hosts.
    async fn connect(&self, address: &str) -> Option<Box<dyn Connection>> {
        self.dialed.lock().unwrap().push(address.to_owned());
        match address.rsplit_once(':')? {
            ("etcd.test", _) => Some(Box::new(UnixStream::connect(&self.etcd).await.unwrap())),
            ("127.0.0.1" | "loopback.test", port) => {
                Some(Box::new(TcpStream::connect(format!("127.0.0.1:{port}")).await.unwrap()))
            }
            _ => None,
        }
    }

    pub(super) fn serve_unix_connect(&self, socket: &Path) {
        let listener = UnixListener::bind(socket).unwrap();
        let this = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(this.clone().handle_connect(stream));
            }
        });
    }

    /// Serves `CONNECT` to clients with a certificate, and returns the port.
    pub(super) async fn serve_tls_connect(&self, tls: TlsAcceptor) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let this = self.clone();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream = tls.accept(stream).await.unwrap();
                assert!(stream.get_ref().1.peer_certificates().is_some());
                tokio::spawn(this.clone().handle_connect(stream));
            }
        });
        port
    }

    async fn handle_connect(self, stream: impl Connection) {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }
        let backend = self.connect(head.strip_prefix("CONNECT ").unwrap().split(' ').next().unwrap()).await;
        let status = if backend.is_some() { 200 } else { 502 };
        stream.write_all(format!("HTTP/1.1 {status} \r\n\r\n").as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        if let Some(mut backend) = backend {
            let _closed = tokio::io::copy_bidirectional(&mut stream, &mut backend).await;
        }
    }

    pub(super) fn serve_grpc(&self, socket: &Path) {
        let listener = UnixListener::bind(socket).unwrap();
        let this = self.clone();
        let service = hyper::service::service_fn(move |request: Request<Incoming>| {
            assert_eq!(request.uri().path(), "/ProxyService/Proxy");
            let (packets, body) = mpsc::unbounded();
            tokio::spawn(this.clone().handle_packets(request.into_body(), packets));
            let body = StreamBody::new(body.map(|packet: Bytes| Ok::<_, Infallible>(Frame::data(packet))));
            std::future::ready(Ok::<_, Infallible>(Response::new(body)))
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
    }

    /// Speaks Konnectivity's protocol by field numbers, so that it shares no message type with the client.
    async fn handle_packets(self, mut body: Incoming, out: mpsc::UnboundedSender<Bytes>) {
        let mut buffer = BytesMut::new();
        let mut backend = None::<WriteHalf<Box<dyn Connection>>>;
        while let Some(received) = next_message(&mut body, &mut buffer).await {
            if let Some(dial) = field(received.clone(), 2) {
                let connected = self.connect(str::from_utf8(&field(dial, 2).unwrap()).unwrap()).await;
                let response = if connected.is_some() { vec![0x10, 7] } else { encode_field(1, b"no agent") };
                out.unbounded_send(packet(1, 3, &response)).unwrap();
                let Some((mut reader, writer)) = connected.map(tokio::io::split) else { return };
                backend = Some(writer);
                let out = out.clone();
                tokio::spawn(async move {
                    let mut chunk = [0; 4096];
                    while let Ok(read @ 1..) = reader.read(&mut chunk).await {
                        let _closed = out.unbounded_send(packet(4, 4, &encode_field(3, &chunk[..read])));
                    }
                    let _closed = out.unbounded_send(packet(3, 6, &[0x10, 7]));
                });
            } else if let Some(data) = field(received.clone(), 4) {
                assert!(received.starts_with(&[0x08, 4]) && data.starts_with(&[0x08, 7]));
                backend.as_mut().unwrap().write_all(&field(data, 3).unwrap()).await.unwrap();
            } else {
                assert_eq!(&received[..], [0x08, 2, 0x2a, 2, 0x08, 7]);
                let _closed = backend.as_mut().unwrap().shutdown().await;
            }
        }
    }
}

async fn next_message(body: &mut Incoming, buffer: &mut BytesMut) -> Option<Bytes> {
    loop {
        let length = buffer.get(1..5).map(|mut length| length.get_u32() as usize);
        if let Some(length) = length.filter(|length| buffer.len() >= 5 + length) {
            return Some(buffer.split_to(5 + length).freeze().slice(5..));
        }
        buffer.extend_from_slice(&body.frame().await?.ok()?.into_data().ok()?);
    }
}

/// Returns a length-delimited field of a message.
fn field(mut message: Bytes, number: u32) -> Option<Bytes> {
    while !message.is_empty() {
        let (found, wire_type) = decode_key(&mut message).unwrap();
        let value = decode_varint(&mut message).unwrap();
        let content = (wire_type as u8 == 2).then(|| message.split_to(value.try_into().unwrap()));
        if found == number {
            return content;
        }
    }
    None
}

fn encode_field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut encoded = vec![(number << 3) | 2];
    encode_varint(content.len() as u64, &mut encoded);
    [&encoded[..], content].concat()
}

fn packet(kind: u8, number: u8, payload: &[u8]) -> Bytes {
    let message = [vec![0x08, kind], encode_field(number, payload)].concat();
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat().into()
}
