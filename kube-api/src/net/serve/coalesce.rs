//! Coalesces the ready chunks of a streaming response. Sent separately, each chunk would cost a TLS record,
//! and every few chunks a system call.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};

/// The size in bytes at which coalescing stops.
const TARGET_CHUNK_SIZE: usize = 48 * 1024;

type NextBodyFrame<E> = Option<Result<Frame<Bytes>, E>>;

/// Merges the data frames of a body that are ready, without ever waiting for more.
#[derive(Debug)]
pub(super) struct ChunkCoalescer<E> {
    /// A non-data result (end of stream, error or trailers) to return after the coalesced data.
    deferred: Option<NextBodyFrame<E>>,
}

impl<E> ChunkCoalescer<E> {
    pub(super) fn new() -> Self {
        Self { deferred: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.deferred.is_none()
    }

    pub(super) fn poll<B>(&mut self, body: &mut B, cx: &mut Context<'_>) -> Poll<NextBodyFrame<E>>
    where
        B: Body<Data = Bytes, Error = E> + Unpin,
    {
        if let Some(deferred) = self.deferred.take() {
            return Poll::Ready(deferred);
        }
        let first = match into_data(ready!(Pin::new(&mut *body).poll_frame(cx))) {
            Ok(first) => first,
            Err(other) => return Poll::Ready(other),
        };
        let mut length = first.len();
        let mut more = Vec::new();
        while length < TARGET_CHUNK_SIZE && self.deferred.is_none() {
            match Pin::new(&mut *body).poll_frame(cx).map(into_data) {
                Poll::Ready(Ok(chunk)) => {
                    length += chunk.len();
                    more.push(chunk);
                }
                Poll::Ready(Err(other)) => self.deferred = Some(other),
                Poll::Pending => break,
            }
        }
        Poll::Ready(Some(Ok(Frame::data(concat_chunks(first, &more, length)))))
    }
}

fn into_data<E>(next: NextBodyFrame<E>) -> Result<Bytes, NextBodyFrame<E>> {
    match next {
        Some(Ok(frame)) => frame.into_data().map_err(|frame| Some(Ok(frame))),
        other => Err(other),
    }
}

fn concat_chunks(first: Bytes, more: &[Bytes], length: usize) -> Bytes {
    if more.is_empty() {
        return first;
    }
    let mut all = Vec::with_capacity(length);
    all.extend_from_slice(&first);
    for chunk in more {
        all.extend_from_slice(chunk);
    }
    all.into()
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc;
    use http_body_util::StreamBody;

    use super::*;

    #[test]
    fn coalescer_merges_ready_chunks_and_flushes_before_error() {
        let (sender, receiver) = mpsc::unbounded();
        let mut coalescer = ChunkCoalescer::new();
        let mut body = StreamBody::new(receiver);
        let mut next = || {
            let polled = coalescer.poll(&mut body, &mut Context::from_waker(std::task::Waker::noop()));
            polled.map(|next| next.map(|frame| frame.map(|frame| frame.into_data().unwrap().len())))
        };
        let send = |length| sender.unbounded_send(Ok(Frame::data(Bytes::from(vec![0; length])))).unwrap();
        [1, 2, TARGET_CHUNK_SIZE, 4].into_iter().for_each(send);
        assert_eq!([next(), next()], [3 + TARGET_CHUNK_SIZE, 4].map(|length| Poll::Ready(Some(Ok(length)))));
        assert_eq!(next(), Poll::Pending);
        send(5);
        sender.unbounded_send(Err("broken")).unwrap();
        assert_eq!([next(), next()], [Ok(5), Err("broken")].map(|next| Poll::Ready(Some(next))));
    }
}
