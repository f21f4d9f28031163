//! Streams a request body to an endpoint while copying it to mirrored requests.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::stream::poll_fn;
use http_body::{Body, Frame, SizeHint};
use http_body_util::StreamBody;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use tokio::sync::mpsc;

use super::upstream::{BoxError, UpstreamBody};

/// Number of body chunks that a mirrored request may lag behind before it is abandoned.
const MAX_MIRROR_LAG: usize = 16;

/// Sends the body to a mirrored request, which fails if this is dropped before [`MirrorChunk::End`].
pub(crate) type MirrorSender = mpsc::Sender<MirrorChunk>;

/// A part of a mirrored request's body.
#[derive(Debug, Clone)]
pub(crate) enum MirrorChunk {
    Data(Bytes),
    End,
}

/// A request body that copies its chunks to mirrored requests as they are read.
#[derive(Debug)]
pub(crate) struct TeeBody {
    body: Incoming,
    mirrors: Vec<MirrorSender>,
}

/// Creates the body of a mirrored request, and the sender that fills it.
pub(crate) fn mirror_body(length: Option<u64>) -> (MirrorSender, UpstreamBody) {
    let (sender, mut chunks) = mpsc::channel(MAX_MIRROR_LAG);
    let stream = poll_fn(move |context| {
        chunks.poll_recv(context).map(|chunk| match chunk {
            Some(MirrorChunk::Data(data)) => Some(Ok(Frame::data(data))),
            Some(MirrorChunk::End) => None,
            None => Some(Err(BoxError::from("mirrored request fell behind"))),
        })
    });
    (sender, UpstreamBody::streaming(UnsyncBoxBody::new(StreamBody::new(stream)), length))
}

impl TeeBody {
    pub(crate) fn new(body: Incoming, mirrors: Vec<MirrorSender>) -> Self {
        Self { body, mirrors }
    }

    /// Copies data to the mirrors. One whose queue is full is abandoned, since it must not slow the client down.
    fn send_to_mirrors(&mut self, data: &Bytes) {
        self.mirrors.retain(|mirror| mirror.try_send(MirrorChunk::Data(data.clone())).is_ok());
    }

    fn end_mirrors(&mut self) {
        self.mirrors.retain(|mirror| mirror.try_send(MirrorChunk::End).is_ok());
    }
}

impl Body for TeeBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    self.send_to_mirrors(data);
                }
                // hyper does not poll again once `is_end_stream` is true, so end the mirrored bodies here.
                if self.body.is_end_stream() {
                    self.end_mirrors();
                    self.mirrors.clear();
                }
            }
            Some(Err(_)) => self.mirrors.clear(),
            None => self.end_mirrors(),
        }
        Poll::Ready(frame.map(|frame| frame.map_err(BoxError::from)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
