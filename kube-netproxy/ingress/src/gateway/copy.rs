//! A request's body on its way to an endpoint, and copies of it on theirs to others.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::stream::poll_fn;
use http_body::{Body, Frame, SizeHint};
use http_body_util::StreamBody;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use tokio::sync::mpsc;

use crate::upstream::BoxError;

/// Parts of a body that a copy may be behind; one that falls further back is given up.
const BEHIND: usize = 16;

/// Takes a copy's parts; none is the end.
pub(crate) type Copier = mpsc::Sender<Option<Bytes>>;

/// A body whose parts are copied as they come.
#[derive(Debug)]
pub(crate) struct Tee {
    body: Incoming,
    copies: Vec<Copier>,
    /// Set by each part.
    moved: Arc<AtomicBool>,
}

/// A copy to be filled.
pub(super) fn copy() -> (Copier, UnsyncBoxBody<Bytes, BoxError>) {
    let (copier, mut parts) = mpsc::channel(BEHIND);
    let stream = poll_fn(move |context| {
        parts.poll_recv(context).map(|part| match part {
            Some(Some(data)) => Some(Ok(Frame::data(data))),
            Some(None) => None,
            None => Some(Err(BoxError::from("mirrored request fell behind"))),
        })
    });
    (copier, UnsyncBoxBody::new(StreamBody::new(stream)))
}

impl Tee {
    pub(crate) fn new(body: Incoming, copies: Vec<Copier>, moved: Arc<AtomicBool>) -> Self {
        Self { body, copies, moved }
    }

    fn share(&mut self, part: Option<&Bytes>) {
        self.copies.retain(|copy| copy.try_send(part.cloned()).is_ok());
    }
}

impl Body for Tee {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.moved.store(true, Ordering::Relaxed);
        match &frame {
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    self.share(Some(data));
                }
                // Nobody asks for more where the end is known.
                if self.body.is_end_stream() {
                    self.share(None);
                    self.copies.clear();
                }
            }
            Some(Err(_)) => self.copies.clear(),
            None => self.share(None),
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
