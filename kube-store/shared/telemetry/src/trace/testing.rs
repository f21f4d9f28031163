//! A collector for tests.
//!
//! Requires the `testing` feature.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use prost::Message;
use tokio::net::UnixListener;

use crate::trace::TracingConfig;
use crate::trace::otlp::{self, EXPORT_PATH, ExportRequest, KeyValue, STATUS_ERROR};

/// The size of the compression flag and the length that precede a gRPC message.
const GRPC_PREFIX_BYTES: usize = 5;

/// A gRPC server on a Unix socket that keeps the spans that it receives. It answers every call with an empty message,
/// so it can also stand in for a server that a traced component calls.
#[derive(Debug, Clone)]
pub struct Collector {
    endpoint: String,
    received: Arc<Mutex<Received>>,
}

#[derive(Debug, Default)]
struct Received {
    spans: Vec<ReceivedSpan>,
    traceparents: BTreeMap<String, String>,
}

/// An exported span. IDs are hexadecimal.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ReceivedSpan {
    /// The span's name.
    pub name: String,
    /// The trace's ID.
    pub trace_id: String,
    /// The span's ID.
    pub span_id: String,
    /// The parent's ID, or an empty string.
    pub parent_id: String,
    /// The IDs of linked traces.
    pub links: Vec<String>,
    /// The attributes of the span and of its process.
    pub attributes: BTreeMap<String, String>,
    /// Whether the operation failed.
    pub is_error: bool,
}

impl Collector {
    /// Starts a collector that listens on `socket` until the runtime ends.
    ///
    /// # Errors
    /// Fails if the socket cannot be created.
    pub fn start(socket: &Path) -> io::Result<Self> {
        let listener = UnixListener::bind(socket)?;
        let collector = Self { endpoint: format!("unix://{}", socket.display()), received: Arc::default() };
        let server = collector.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let server = server.clone();
                let service = service_fn(move |request| server.clone().handle(request));
                tokio::spawn(
                    http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        Ok(collector)
    }

    /// Returns the configuration of a tracer that exports to this collector.
    pub fn config(&self, sampling_rate_per_million: i32) -> TracingConfig {
        TracingConfig {
            endpoint: Some(self.endpoint.clone()),
            sampling_rate_per_million: Some(sampling_rate_per_million),
        }
    }

    /// Returns all spans so far.
    pub fn spans(&self) -> Vec<ReceivedSpan> {
        self.received.lock().spans.clone()
    }

    /// Returns the first span with this name.
    pub fn span(&self, name: &str) -> Option<ReceivedSpan> {
        self.spans().into_iter().find(|span| span.name == name)
    }

    /// Returns the last `traceparent` of a call to `path`.
    pub fn traceparent(&self, path: &str) -> Option<String> {
        self.received.lock().traceparents.get(path).cloned()
    }

    async fn handle(
        self,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<impl Body<Data = Bytes, Error = Infallible>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();

        let mut received = self.received.lock();
        if let Some(parent) = head.headers.get("traceparent").and_then(|parent| parent.to_str().ok()) {
            received.traceparents.insert(head.uri.path().to_owned(), parent.to_owned());
        }
        if head.uri.path() == EXPORT_PATH
            && let Some(message) = body.get(GRPC_PREFIX_BYTES..)
            && let Ok(export) = ExportRequest::decode(message)
        {
            for process in export.resource_spans {
                for span in process.scope_spans.iter().flat_map(|scope| &scope.spans) {
                    received.spans.push(ReceivedSpan::new(span, &process.resource.attributes));
                }
            }
        }

        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", HeaderValue::from(0));
        let empty_message = Full::new(Bytes::from_static(&[0; GRPC_PREFIX_BYTES]));
        Ok(Response::new(empty_message.with_trailers(std::future::ready(Some(Ok(trailers))))))
    }
}

impl ReceivedSpan {
    /// Returns the `traceparent` of a request that has this span as its parent.
    pub fn traceparent(&self) -> String {
        format!("00-{}-{}-01", self.trace_id, self.span_id)
    }

    fn new(span: &otlp::Span, process: &[KeyValue]) -> Self {
        let mut attributes = BTreeMap::new();
        for KeyValue { key, value } in span.attributes.iter().chain(process) {
            let text = match &value.text {
                Some(text) => text.clone(),
                None => value.number.unwrap_or_default().to_string(),
            };
            attributes.insert(key.clone(), text);
        }

        Self {
            name: span.name.clone(),
            trace_id: hex::encode(&span.trace_id),
            span_id: hex::encode(&span.span_id),
            parent_id: hex::encode(&span.parent_span_id),
            links: span.links.iter().map(|link| hex::encode(&link.trace_id)).collect(),
            attributes,
            is_error: span.status.code == STATUS_ERROR,
        }
    }
}
