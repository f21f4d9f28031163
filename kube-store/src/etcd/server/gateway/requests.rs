//! Transcodes a JSON request body to gRPC messages.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tonic::Status;
use tonic::body::Body;

use super::super::metrics::MessageCounters;
use super::super::rpc::{GRPC_PREFIX_LEN, too_large};
use super::json_splitter::JsonSplitter;
use super::schema::{Message, Method};
use super::to_protobuf::encode;

/// Decodes the JSON requests in one HTTP body.
pub(super) struct JsonRequestDecoder {
    body: Body,
    splitter: JsonSplitter,
    message: &'static Message,
    /// The maximum size of one request in protobuf encoding, in bytes.
    max_bytes: usize,
    flow: Option<Arc<MessageCounters>>,
}

/// The maximum length of a parse error message, in characters. serde would otherwise echo a whole string
/// given in place of an object.
const MAX_ERROR_CHARS: usize = 256;

fn invalid_json(error: &serde_json::Error) -> Status {
    Status::invalid_argument(error.to_string().chars().take(MAX_ERROR_CHARS).collect::<String>())
}

/// The factor by which a JSON request may exceed the gRPC size limit. Base64 adds a third, and field names
/// and numbers add more.
const JSON_SIZE_FACTOR: usize = 2;

impl JsonRequestDecoder {
    pub(super) fn new(
        body: Body,
        method: &Method,
        max_bytes: usize,
        flow: Option<Arc<MessageCounters>>,
    ) -> Self {
        let values = JsonSplitter::new(max_bytes.saturating_mul(JSON_SIZE_FACTOR));
        Self { body, splitter: values, message: method.request, max_bytes, flow }
    }

    /// Returns the gRPC body of a call with a single request. An empty HTTP body counts as an empty message.
    pub(super) async fn into_unary_body(mut self) -> Result<Body, Status> {
        let request = match self.next_request().await? {
            Some(request) => request,
            None => self.transcode(b"null")?,
        };
        Ok(Body::new(http_body_util::Full::new(request)))
    }

    /// Returns the gRPC body of a client-streaming call. Waits for the first request so that a parse error
    /// can be reported; a later parse error only ends the stream, as in etcd.
    pub(super) async fn into_streaming_body(mut self) -> Result<Body, Status> {
        // etcd reports an unparsable first request of a stream with the gRPC code `Unknown`.
        let first = self.next_request().await.map_err(|status| Status::unknown(status.message()))?;
        let requests = match first {
            Some(first) => stream::iter([first]).chain(self.into_stream()).left_stream(),
            None => stream::empty::<Bytes>().right_stream(),
        };
        Ok(Body::new(StreamBody::new(requests.map(|request| Ok::<_, Status>(Frame::data(request))))))
    }

    fn into_stream(self) -> impl Stream<Item = Bytes> + Send {
        stream::unfold(self, |mut requests| async {
            match requests.next_request().await {
                Ok(Some(request)) => Some((request, requests)),
                Ok(None) => None,
                Err(status) => {
                    // The message is left out, because it may quote the request.
                    let code = status.code();
                    tracing::debug!(?code, "failed to read a gateway request, ending the request stream");
                    None
                }
            }
        })
    }

    async fn next_request(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(text) = self.splitter.next_value()? {
                return self.transcode(&text).map(Some);
            }

            let Some(frame) = self.body.frame().await else {
                return self.splitter.finish()?.map(|text| self.transcode(&text)).transpose();
            };
            if let Some(data) = frame?.data_ref() {
                self.splitter.push(data);
            }
        }
    }

    /// Converts one JSON value to a gRPC message with its prefix.
    fn transcode(&self, text: &[u8]) -> Result<Bytes, Status> {
        // The length is known only after encoding, so the prefix is filled in last.
        let mut request = vec![0; GRPC_PREFIX_LEN];
        encode(self.message, text, &mut request).map_err(|error| invalid_json(&error))?;
        let length = request.len() - GRPC_PREFIX_LEN;
        if length > self.max_bytes {
            return Err(too_large(length, self.max_bytes));
        }
        if let Some(prefix) = request.get_mut(1..GRPC_PREFIX_LEN) {
            prefix.copy_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
        }

        if let Some(flow) = &self.flow {
            flow.received.add(1);
        }
        Ok(request.into())
    }
}
