use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use kube_node::runtime::fake::{FakeRuntime, Script};
use kube_node::seam::{ContainerConfig, ContainerId, PodRef, Runtime, SandboxConfig, SandboxId};
use kube_node::server::{AllowedClients, Peer};
use kube_node::{Clock, KubeletServer};
use tokio::io::DuplexStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Error, Message};
use tower::Service;

/// The start time of the test clock.
pub(crate) const NOW: &str = "2026-01-01T00:01:00Z";

/// A kubelet server with the pod `default/web`, whose container `app` is running.
pub(crate) struct KubeletFixture {
    pub(crate) runtime: FakeRuntime,
    pub(crate) logs: tempfile::TempDir,
    pub(crate) app: ContainerId,
    server: KubeletServer,
    pod: (SandboxId, SandboxConfig),
}

/// Returns the API server's client identity.
pub(crate) fn api_server_peer() -> Option<Peer> {
    Some(Peer { user: "kube-apiserver-kubelet-client".into(), groups: Vec::new() })
}

impl KubeletFixture {
    pub(crate) async fn start(script: Script) -> Self {
        let clock = Clock::starting_at(NOW.parse().unwrap());
        let runtime = FakeRuntime::new(clock, vec!["10.1.0.0/24".parse().unwrap()]);
        runtime.script("app", script);
        runtime.images().pull("app", None).await.unwrap();
        let logs = tempfile::tempdir().unwrap();
        let config = SandboxConfig {
            pod: PodRef { namespace: "default".into(), name: "web".into(), uid: "uid".into() },
            log_dir: logs.path().to_owned(),
            ..SandboxConfig::default()
        };
        let pod = (runtime.run_sandbox(&config).await.unwrap(), config);
        let server = KubeletServer::new(Arc::new(runtime.clone()), clock, AllowedClients::default());
        let mut node = Self { runtime, logs, app: ContainerId::default(), server, pod };
        node.app = node.start_container(0).await;
        node
    }

    /// Creates and starts an instance of the `app` container.
    pub(crate) async fn start_container(&self, attempt: u32) -> ContainerId {
        let label = |name: &str, value: &str| (format!("io.kubernetes.{name}"), value.to_owned());
        let config = ContainerConfig {
            name: "app".into(),
            attempt,
            user_image: "app".into(),
            log_path: format!("{attempt}.log").into(),
            labels: [
                label("pod.namespace", "default"),
                label("pod.name", "web"),
                label("container.name", "app"),
            ]
            .into(),
            ..ContainerConfig::default()
        };
        let id = self.runtime.create_container(&self.pod.0, &config, &self.pod.1).await.unwrap();
        self.runtime.start_container(&id).await.unwrap();
        id
    }

    /// Opens an in-memory connection to the kubelet server, authenticated as `peer`.
    pub(crate) fn connect(&self, peer: Option<Peer>) -> DuplexStream {
        let (client_io, server_io) = tokio::io::duplex(64 << 10);
        let mut server = self.server.clone();
        let service = tower::service_fn(move |mut request: Request<Incoming>| {
            // Set the peer identity, as the TLS listener does after verifying the client certificate.
            peer.clone().into_iter().for_each(|peer| drop(request.extensions_mut().insert(peer)));
            server.call(request)
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(server_io), TowerToHyperService::new(service))
            .with_upgrades();
        tokio::spawn(connection);
        client_io
    }

    /// Sends a plain HTTP request, without an upgrade.
    pub(crate) async fn send_request(
        &self,
        method: Method,
        path: &str,
        peer: Option<Peer>,
    ) -> Response<Incoming> {
        let stream = TokioIo::new(self.connect(peer));
        let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        let request = Request::builder().method(method).uri(path).header("host", "node");
        sender.send_request(request.body(Empty::<Bytes>::new()).unwrap()).await.unwrap()
    }

    /// Sends a GET request as the API server, and returns the status and body.
    pub(crate) async fn get(&self, path: &str) -> (StatusCode, String) {
        status_and_body(self.send_request(Method::GET, path, api_server_peer()).await).await
    }

    /// Opens a WebSocket session with one of `protocols`, or returns the status and body of the error response.
    pub(crate) async fn open_websocket(
        &self,
        path: &str,
        protocols: &'static str,
    ) -> Result<WebSocketChannelClient, (StatusCode, String)> {
        let mut request = format!("ws://node{path}").into_client_request().unwrap();
        if !protocols.is_empty() {
            request.headers_mut().insert("sec-websocket-protocol", protocols.parse().unwrap());
        }
        match tokio_tungstenite::client_async(request, self.connect(api_server_peer())).await {
            Ok((socket, response)) => {
                let protocol = response.headers().get("sec-websocket-protocol");
                let protocol = protocol.map_or("", |name| name.to_str().unwrap()).to_owned();
                Ok(WebSocketChannelClient { socket, protocol })
            }
            Err(Error::Http(response)) => {
                let body = response.body().clone().unwrap_or_default();
                Err((response.status(), String::from_utf8(body).unwrap()))
            }
            Err(error) => panic!("{error}"),
        }
    }
}

/// Reads a response's status and full body.
pub(crate) async fn status_and_body(response: Response<Incoming>) -> (StatusCode, String) {
    let status = response.status();
    let body = with_timeout(response.into_body().collect()).await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

/// A WebSocket client for the Kubernetes channel protocol (`channel.k8s.io`).
pub(crate) struct WebSocketChannelClient {
    pub(crate) socket: WebSocketStream<DuplexStream>,
    pub(crate) protocol: String,
}

impl WebSocketChannelClient {
    pub(crate) async fn send(&mut self, channel: u8, data: &[u8]) {
        let message = [&[channel], data].concat();
        self.socket.send(Message::Binary(message.into())).await.unwrap();
    }

    /// Returns the channel and payload of the next message.
    pub(crate) async fn next(&mut self) -> (u8, String) {
        let message = loop {
            match with_timeout(self.socket.next()).await.unwrap().unwrap() {
                Message::Ping(_) => {}
                message => break message,
            }
        };
        assert!(message.is_binary(), "{message:?}");
        let data = message.into_data();
        (data[0], String::from_utf8(data[1..].to_vec()).unwrap())
    }

    /// Reads the remaining stdout and stderr and the final status, and asserts that the WebSocket closes normally.
    pub(crate) async fn read_to_end(mut self) -> ([String; 2], serde_json::Value) {
        let mut outputs = [String::new(), String::new()];
        let status = loop {
            match self.next().await {
                (channel @ (1 | 2), text) => outputs[usize::from(channel) - 1].push_str(&text),
                (3, text) => break serde_json::from_str(&text).unwrap(),
                other => panic!("{other:?}"),
            }
        };
        match with_timeout(self.socket.next()).await.unwrap().unwrap() {
            Message::Close(Some(frame)) => assert_eq!(frame.code, CloseCode::Normal),
            other => panic!("{other:?}"),
        }
        (outputs, status)
    }
}

/// Awaits a future, and panics after 30 seconds.
pub(crate) async fn with_timeout<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(30), work).await.expect("an answer in time")
}
