//! Pieces of an endless answer that are at hand together go together: each one alone costs a record of TLS, and every few a system call.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};

/// No more is added to so many bytes.
const ENOUGH: usize = 48 * 1024;

type Next<E> = Option<Result<Frame<Bytes>, E>>;

/// Joins the pieces of one body. It never waits for a further one.
#[derive(Debug)]
pub(super) struct Gather<E> {
    /// What came after the pieces that were given last, and is no data: the end, an error, trailers.
    after: Option<Next<E>>,
}

impl<E> Gather<E> {
    pub(super) fn new() -> Self {
        Self { after: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.after.is_none()
    }

    pub(super) fn poll<B>(&mut self, body: &mut B, cx: &mut Context<'_>) -> Poll<Next<E>>
    where
        B: Body<Data = Bytes, Error = E> + Unpin,
    {
        if let Some(after) = self.after.take() {
            return Poll::Ready(after);
        }
        let first = match data(ready!(Pin::new(&mut *body).poll_frame(cx))) {
            Ok(first) => first,
            Err(other) => return Poll::Ready(other),
        };
        let (mut length, mut more) = (first.len(), Vec::new());
        while length < ENOUGH && self.after.is_none() {
            match Pin::new(&mut *body).poll_frame(cx).map(data) {
                Poll::Ready(Ok(piece)) => {
                    length += piece.len();
                    more.push(piece);
                }
                Poll::Ready(Err(other)) => self.after = Some(other),
                Poll::Pending => break,
            }
        }
        Poll::Ready(Some(Ok(Frame::data(joined(first, &more, length)))))
    }
}

fn data<E>(next: Next<E>) -> Result<Bytes, Next<E>> {
    match next {
        Some(Ok(frame)) => frame.into_data().map_err(|frame| Some(Ok(frame))),
        other => Err(other),
    }
}

fn joined(first: Bytes, more: &[Bytes], length: usize) -> Bytes {
    if more.is_empty() {
        return first;
    }
    let mut all = Vec::with_capacity(length);
    std::iter::once(&first).chain(more).for_each(|piece| all.extend_from_slice(piece));
    all.into()
}

#[cfg(test)]
mod tests {
    use futures::channel::mpsc;
    use http_body_util::StreamBody;

    use super::*;

    #[test]
    fn what_is_at_hand_is_one_piece_and_nothing_is_lost_before_an_error() {
        let (sender, receiver) = mpsc::unbounded();
        let (mut gather, mut body) = (Gather::new(), StreamBody::new(receiver));
        let mut next = || {
            let polled = gather.poll(&mut body, &mut Context::from_waker(std::task::Waker::noop()));
            polled.map(|next| next.map(|frame| frame.map(|frame| frame.into_data().unwrap().len())))
        };
        let send = |length| sender.unbounded_send(Ok(Frame::data(Bytes::from(vec![0; length])))).unwrap();
        [1, 2, ENOUGH, 4].into_iter().for_each(send);
        assert_eq!([next(), next()], [3 + ENOUGH, 4].map(|length| Poll::Ready(Some(Ok(length)))));
        assert_eq!(next(), Poll::Pending);
        send(5);
        sender.unbounded_send(Err("broken")).unwrap();
        assert_eq!([next(), next()], [Ok(5), Err("broken")].map(|next| Poll::Ready(Some(next))));
    }
}
