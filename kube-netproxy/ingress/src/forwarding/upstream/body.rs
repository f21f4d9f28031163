//! The bodies of requests to endpoints, and of their responses.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use tokio::sync::{oneshot, watch};

use super::BoxError;
use super::throttle::{BandwidthLimit, Throttle};
use super::upload::UploadProgress;
use crate::forwarding::client_limiter::RequestPermit;

/// The body of a request to an endpoint.
pub(crate) enum UpstreamBody {
    /// A complete body, possibly empty, which can be sent more than once.
    Buffered(Bytes),
    Streaming {
        body: UnsyncBoxBody<Bytes, BoxError>,
        length: Option<u64>,
        progress: watch::Sender<()>,
    },
}

/// The body of an endpoint's response.
pub(crate) struct ResponseBody {
    body: Incoming,
    /// Dropping this tells the connection's task that the response is over.
    _in_use: Option<oneshot::Sender<()>>,
    permits: Vec<RequestPermit>,
    throttle: Option<Box<Throttle>>,
}

impl ResponseBody {
    pub(super) fn new(body: Incoming, in_use: Option<oneshot::Sender<()>>) -> Self {
        Self { body, _in_use: in_use, permits: Vec::new(), throttle: None }
    }

    /// Holds `permits` until the response is over, and limits its speed.
    pub(crate) fn limit(&mut self, permits: Vec<RequestPermit>, bandwidth: Option<BandwidthLimit>) {
        self.permits = permits;
        self.throttle = bandwidth.map(|limit| Box::new(Throttle::new(limit)));
    }

    pub(crate) fn into_permits(self) -> Vec<RequestPermit> {
        self.permits
    }
}

impl Default for UpstreamBody {
    fn default() -> Self {
        Self::Buffered(Bytes::new())
    }
}

impl UpstreamBody {
    pub(crate) fn streaming(body: UnsyncBoxBody<Bytes, BoxError>, length: Option<u64>) -> Self {
        Self::Streaming { body, length, progress: watch::Sender::default() }
    }

    /// Returns the length of an unread body, if it is known.
    pub(super) fn length(&self) -> Option<u64> {
        match self {
            Self::Buffered(bytes) => Some(bytes.len() as u64),
            Self::Streaming { length, .. } => *length,
        }
    }

    pub(super) fn try_clone(&self) -> Option<Self> {
        match self {
            Self::Buffered(bytes) => Some(Self::Buffered(bytes.clone())),
            Self::Streaming { .. } => None,
        }
    }

    pub(super) fn progress(&self) -> UploadProgress {
        match self {
            Self::Buffered(_) => UploadProgress(None),
            Self::Streaming { progress, .. } => UploadProgress(Some(progress.subscribe())),
        }
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self.get_mut() {
            Self::Buffered(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Buffered(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Streaming { body, progress, .. } => {
                let frame = ready!(Pin::new(body).poll_frame(context));
                progress.send_replace(());
                Poll::Ready(frame)
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Buffered(bytes) => bytes.is_empty(),
            Self::Streaming { body, .. } => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Buffered(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Streaming { body, .. } => body.size_hint(),
        }
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Self { body, throttle, .. } = self.get_mut();
        match throttle {
            Some(throttle) => throttle.poll_frame(body, context),
            None => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream() && !self.throttle.as_ref().is_some_and(|throttle| throttle.has_pending())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.throttle {
            Some(throttle) => throttle.size_hint(&self.body.size_hint()),
            None => self.body.size_hint(),
        }
    }
}
