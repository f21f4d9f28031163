//! An HTTP/1.1 client connection to an endpoint, which the task of the request reads and writes itself.
//!
//! hyper's client passes each request, response and body chunk through a channel to a separate state machine, and
//! consumes the request, so that it has to be cloned for a retry. That was half of the proxy's instructions.

mod body;
mod decoder;
mod read_buffer;
mod request;
mod response;
#[cfg(test)]
mod tests;
mod upload;

use std::future::poll_fn;
use std::io;
use std::mem::{replace, take};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http::{Request, Response, StatusCode};
use tokio::io::{AsyncWriteExt, empty, join, sink, split};
use tokio::sync::Notify;
use tokio::task::unconstrained;

use super::{BoxError, BoxStream, UpstreamBody};
pub(crate) use body::Http1Body;
use decoder::BodyDecoder;
use read_buffer::ReadBuffer;
use request::Framing;
use upload::BackgroundUpload;

/// Why an exchange with an endpoint failed. The connection is then unusable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Http1Error {
    #[error("connection failed: {0}")]
    Io(#[from] io::Error),
    #[error("invalid response: {0}")]
    InvalidResponse(&'static str),
    #[error("request body failed: {0}")]
    RequestBody(#[source] BoxError),
}

/// An HTTP/1.1 connection that makes progress only while a caller polls it, and closes when dropped.
pub(super) struct Http1Connection {
    stream: BoxStream,
    input: ReadBuffer,
    output: Vec<u8>,
    /// The position in the body of the current response.
    decoder: BodyDecoder,
    /// Whether the endpoint keeps the connection open after the current response.
    is_persistent: bool,
    /// The task that sends the rest of the request body, if the endpoint responded before its end.
    upload: Option<BackgroundUpload>,
}

impl Http1Connection {
    pub(super) fn new(stream: BoxStream) -> Self {
        let (input, output, decoder) = (ReadBuffer::default(), Vec::new(), BodyDecoder::DONE);
        Self { stream, input, output, decoder, is_persistent: true, upload: None }
    }

    /// Whether an idle connection is still open and silent. Makes no system call unless the socket is readable.
    pub(super) fn is_open(&mut self) -> bool {
        // Without `unconstrained`, an exhausted cooperative budget would make a closed connection look silent.
        let read = poll_fn(|context| self.input.poll_fill(&mut self.stream, context));
        unconstrained(read).now_or_never().is_none()
    }

    /// Sends a request and waits for the response head. After an [`Http1Error::Io`], a request without a body
    /// is unchanged and can be sent again.
    pub(super) async fn send(
        &mut self,
        request: &mut Request<UpstreamBody>,
    ) -> Result<Response<()>, Http1Error> {
        self.output.clear();
        let response = match request::encode_head(request, &mut self.output) {
            Framing::Length(0) => {
                self.stream.write_all(&self.output).await?;
                self.stream.flush().await?;
                response::read_head(&mut self.stream, &mut self.input, request.headers_mut()).await?
            }
            // Boxed so that this large future does not inflate the future of every request.
            framing => Box::pin(self.send_with_body(request, framing)).await?,
        };
        self.decoder = response::body_decoder(request.method(), &response)?;
        self.is_persistent &= self.decoder != BodyDecoder::UntilClose && response::is_persistent(&response);
        Ok(response)
    }

    /// Sends the body while waiting for the response head, since an endpoint may respond, and even close the
    /// connection, before it has read the body.
    async fn send_with_body(
        &mut self,
        request: &mut Request<UpstreamBody>,
        framing: Framing,
    ) -> Result<Response<()>, Http1Error> {
        let (mut reader, mut writer) = split(replace(&mut self.stream, Box::new(empty())));
        let (head, body) = (take(&mut self.output), take(request.body_mut()));
        let progress = Arc::new(Notify::new());
        let notify = progress.clone();
        let mut upload =
            Box::pin(async move { (request::send(&mut writer, head, body, framing, &notify).await, writer) });
        let mut finished = None;
        let response = {
            let mut head = pin!(response::read_head(&mut reader, &mut self.input, request.headers_mut()));
            loop {
                tokio::select! {
                    biased;
                    outcome = &mut upload, if finished.is_none() => match outcome {
                        (Err(error @ Http1Error::RequestBody(_)), _) => return Err(error),
                        outcome => finished = Some(outcome),
                    },
                    response = &mut head => break response?,
                }
            }
        };
        if finished.is_none() && response.status() == StatusCode::SWITCHING_PROTOCOLS {
            finished = Some(upload.as_mut().await);
        }
        if let Some((sent, writer)) = finished {
            (self.stream, self.is_persistent) = (reader.unsplit(writer), sent.is_ok());
            return Ok(response);
        }
        self.stream = Box::new(join(reader, sink()));
        let upload = async move {
            if let (Err(_), mut writer) = upload.await {
                _ = writer.shutdown().await;
            }
        };
        self.upload = Some(BackgroundUpload::spawn(upload, progress));
        Ok(response)
    }

    /// Ends the current exchange, discarding the part of the response body that has been received but not
    /// read. Returns whether the connection can take another request.
    fn finish(&mut self, upload_timeout: Duration) -> bool {
        while let Ok(Some(_)) = self.decoder.decode(&mut self.input.bytes) {}
        if self.decoder != BodyDecoder::DONE || !self.is_persistent {
            return false;
        }
        if let Some(upload) = self.upload.take() {
            upload.detach(upload_timeout);
            return false;
        }
        // Bytes after the end of the response would be taken for the next client's response.
        let is_reusable = self.input.bytes.is_empty();
        self.input.shrink();
        is_reusable
    }
}
