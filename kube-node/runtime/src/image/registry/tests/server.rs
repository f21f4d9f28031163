//! A scriptable fake image registry for tests.

use std::{
    collections::{BTreeMap, VecDeque},
    convert::Infallible,
    sync::Arc,
};

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

type FakeResponseBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// An HTTP request recorded by the fake registry.
#[derive(Debug, Clone, Default)]
pub(in crate::image) struct RecordedRequest {
    pub(in crate::image) method: Method,
    /// The request path, including the query.
    pub(in crate::image) path: String,
    pub(in crate::image) authorization: Option<String>,
    pub(in crate::image) range: Option<String>,
    pub(in crate::image) body: String,
}

/// A failure that replaces one normal response.
#[derive(Debug, Clone)]
pub(in crate::image) enum InjectedFault {
    /// Responds with the given status, headers and body.
    Respond(u16, Vec<(&'static str, String)>, String),
    /// Resets the connection after this many bytes of the body.
    ResetAfter(usize),
    /// Ignores the `Range` header and sends the whole file.
    IgnoreRange,
    /// Sends the head of the response, and never its body.
    Hang,
}

#[derive(Default)]
struct FakeRegistryState {
    files: BTreeMap<String, Vec<u8>>,
    faults: BTreeMap<String, VecDeque<InjectedFault>>,
    requests: Vec<RecordedRequest>,
    /// The required `Authorization` header, and the challenge sent to requests without it.
    required_auth: Option<(String, String)>,
    /// Whether HEAD is supported. If not, HEAD requests get a 405 and are not recorded.
    supports_head: bool,
}

/// A fake registry on a loopback address that runs until the test ends.
#[derive(Clone)]
pub(in crate::image) struct FakeRegistry {
    pub(in crate::image) port: u16,
    state: Arc<Mutex<FakeRegistryState>>,
}

pub(in crate::image) fn digest(bytes: &[u8]) -> String {
    crate::image::layer::format_digest(&Sha256::digest(bytes))
}

impl FakeRegistry {
    pub(in crate::image) async fn start() -> Self {
        Self::listen("127.0.0.1", None).await
    }

    pub(in crate::image) async fn listen(address: &str, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind((address, 0)).await.unwrap();
        let this = Self { port: listener.local_addr().unwrap().port(), state: Arc::default() };
        let server = this.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = server.clone();
                let tls = tls.clone();
                tokio::spawn(async move {
                    match tls {
                        None => server.serve(stream).await,
                        Some(tls) => {
                            if let Ok(stream) = tls.accept(stream).await {
                                server.serve(stream).await;
                            }
                        }
                    }
                });
            }
        });
        this
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let service = hyper::service::service_fn(move |request| {
            let this = self.clone();
            async move { Ok::<_, Infallible>(this.handle(request).await) }
        });
        // Ignore connection errors, which the tests cause on purpose.
        let _ =
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
    }

    /// Serves `bytes` at `path`.
    pub(in crate::image) fn add_file(&self, path: &str, bytes: &[u8]) {
        self.state.lock().files.insert(path.to_owned(), bytes.to_vec());
    }

    /// Adds a blob to the `demo` repository and returns its digest.
    pub(in crate::image) fn add_blob(&self, bytes: &[u8]) -> String {
        self.add_file(&format!("/v2/demo/blobs/{}", digest(bytes)), bytes);
        digest(bytes)
    }

    /// Adds a manifest or index to the `demo` repository under its digest and `tag`.
    pub(in crate::image) fn add_manifest(&self, tag: &str, json: &serde_json::Value) -> String {
        let bytes = json.to_string().into_bytes();
        for name in [tag, &digest(&bytes)] {
            self.add_file(&format!("/v2/demo/manifests/{name}"), &bytes);
        }
        digest(&bytes)
    }

    /// Requires this `Authorization` header, and responds with `challenge` otherwise.
    pub(in crate::image) fn require_auth(&self, authorization: &str, challenge: &str) {
        self.state.lock().required_auth = Some((authorization.to_owned(), challenge.to_owned()));
    }

    /// Enables HEAD requests, which conforming registries support.
    pub(in crate::image) fn enable_head(&self) {
        self.state.lock().supports_head = true;
    }

    /// Queues failures for the next requests to `path`, applied in order.
    pub(in crate::image) fn inject_faults(
        &self,
        path: &str,
        faults: impl IntoIterator<Item = InjectedFault>,
    ) {
        self.state.lock().faults.entry(path.to_owned()).or_default().extend(faults);
    }

    /// Returns all recorded requests.
    pub(in crate::image) fn requests(&self) -> Vec<RecordedRequest> {
        self.state.lock().requests.clone()
    }

    /// Returns the recorded requests whose path starts with `path`.
    pub(in crate::image) fn requests_to(&self, path: &str) -> Vec<RecordedRequest> {
        self.requests().into_iter().filter(|recorded| recorded.path.starts_with(path)).collect()
    }

    async fn handle(&self, request: Request<Incoming>) -> Response<FakeResponseBody> {
        let (parts, body) = request.into_parts();
        let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let header = |name: &str| parts.headers.get(name).map(|value| value.to_str().unwrap().to_owned());
        let recorded = RecordedRequest {
            method: parts.method.clone(),
            path: parts.uri.to_string(),
            authorization: header("authorization"),
            range: header("range"),
            body: String::from_utf8_lossy(&body).into_owned(),
        };
        let mut state = self.state.lock();
        if parts.method == Method::HEAD && !state.supports_head {
            return full_response(405, &[], &[]);
        }
        state.requests.push(recorded.clone());
        if let Some((secret, challenge)) = &state.required_auth
            && recorded.path.starts_with("/v2/")
            && recorded.authorization.as_ref() != Some(secret)
        {
            let body = r#"{"errors":[{"code":"UNAUTHORIZED","message":"authentication required"}]}"#;
            return full_response(401, &[("www-authenticate", challenge.clone())], body.as_bytes());
        }
        let path = parts.uri.path();
        let fault = state.faults.get_mut(path).and_then(VecDeque::pop_front);
        let file = state.files.get(path).cloned();
        let offset = range_start(&parts.headers);
        match (fault, file) {
            (Some(InjectedFault::Respond(status, headers, body)), _) => {
                full_response(status, &headers, body.as_bytes())
            }
            (_, None) => full_response(
                404,
                &[],
                br#"{"errors":[{"code":"MANIFEST_UNKNOWN","message":"manifest unknown"}]}"#,
            ),
            (Some(InjectedFault::ResetAfter(after)), Some(file)) => truncated_response(&file, offset, after),
            (Some(InjectedFault::Hang), Some(_)) => {
                respond(200, &[], StreamBody::new(futures::stream::pending()).boxed_unsync())
            }
            (Some(InjectedFault::IgnoreRange), Some(file)) => full_response(200, &[], &file),
            (None, Some(file)) if offset == 0 => {
                full_response(200, &[("docker-content-digest", digest(&file))], &file)
            }
            (None, Some(file)) if offset >= file.len() => full_response(416, &[], &[]),
            (None, Some(file)) => full_response(206, &[content_range(&file, offset)], &file[offset..]),
        }
    }
}

fn range_start(headers: &HeaderMap) -> usize {
    let range = headers.get("range").and_then(|value| value.to_str().ok());
    range.map_or(0, |range| range.trim_start_matches("bytes=").trim_end_matches('-').parse().unwrap())
}

fn content_range(file: &[u8], offset: usize) -> (&'static str, String) {
    ("content-range", format!("bytes {offset}-{}/{}", file.len() - 1, file.len()))
}

fn full_response(status: u16, headers: &[(&'static str, String)], body: &[u8]) -> Response<FakeResponseBody> {
    let body = Full::new(Bytes::copy_from_slice(body)).map_err(|never| match never {}).boxed_unsync();
    respond(status, headers, body)
}

fn respond(
    status: u16,
    headers: &[(&'static str, String)],
    body: FakeResponseBody,
) -> Response<FakeResponseBody> {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    for (name, value) in headers {
        response.headers_mut().append(*name, value.parse().unwrap());
    }
    response
}

/// Builds a response that announces all bytes from `offset` but is cut off early.
fn truncated_response(file: &[u8], offset: usize, after: usize) -> Response<FakeResponseBody> {
    let sent = Bytes::copy_from_slice(&file[offset..offset + after]);
    let reset = std::io::Error::from(std::io::ErrorKind::ConnectionReset);
    // Yield between the frames, so that the data is sent before the connection is reset.
    let frames = futures::stream::iter([Ok(Frame::data(sent)), Err(reset)]).then(|frame| async {
        if frame.is_err() {
            tokio::task::yield_now().await;
        }
        frame
    });
    let length = ("content-length", (file.len() - offset).to_string());
    let (status, headers) =
        if offset == 0 { (200, vec![length]) } else { (206, vec![length, content_range(file, offset)]) };
    respond(status, &headers, StreamBody::new(frames.boxed()).boxed_unsync())
}
