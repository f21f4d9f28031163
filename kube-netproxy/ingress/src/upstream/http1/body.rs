//! The body of an HTTP/1.1 response.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use super::{BodyDecoder, Http1Connection, Http1Error};
use crate::upstream::pool::{ConnectionPoolKey, PooledConnection};
use crate::upstream::{BoxStream, ConnectionPool};

/// A response body that is read from its connection. Dropping it returns the connection to the pool if the
/// response is complete, and closes it otherwise.
pub(crate) struct Http1Body {
    /// `None` after an error or an upgrade.
    connection: Option<Box<Http1Connection>>,
    pool: Arc<ConnectionPool>,
    key: ConnectionPoolKey,
}

impl Http1Body {
    pub(in crate::upstream) fn new(
        connection: Box<Http1Connection>,
        pool: Arc<ConnectionPool>,
        key: ConnectionPoolKey,
    ) -> Self {
        Self { connection: Some(connection), pool, key }
    }

    /// Takes the stream of a connection that has switched protocols, and the bytes already read from it.
    pub(crate) fn take_upgraded(&mut self) -> Option<(BoxStream, Bytes)> {
        let Http1Connection { stream, input, .. } = *self.connection.take()?;
        Some((stream, input.bytes.freeze()))
    }

    fn decoder(&self) -> Option<BodyDecoder> {
        self.connection.as_ref().map(|connection| connection.decoder)
    }
}

impl Http1Connection {
    pub(super) fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Frame<Bytes>>, Http1Error>> {
        loop {
            let frame = self.decoder.decode(&mut self.input.bytes)?;
            if frame.is_some() || self.decoder == BodyDecoder::DONE {
                return Poll::Ready(Ok(frame));
            }
            match ready!(self.input.poll_fill(&mut self.stream, context))? {
                0 if self.decoder == BodyDecoder::UntilClose => self.decoder = BodyDecoder::DONE,
                0 => return Poll::Ready(Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())),
                _ => {}
            }
        }
    }
}

impl Body for Http1Body {
    type Data = Bytes;
    type Error = Http1Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Http1Error>>> {
        let Some(connection) = &mut self.connection else { return Poll::Ready(None) };
        let frame = ready!(connection.poll_frame(context));
        if frame.is_err() {
            self.connection = None;
        }
        Poll::Ready(frame.transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.decoder() == Some(BodyDecoder::DONE)
    }

    fn size_hint(&self) -> SizeHint {
        match self.decoder() {
            Some(BodyDecoder::Length(left)) => SizeHint::with_exact(left),
            _ => SizeHint::default(),
        }
    }
}

impl Drop for Http1Body {
    fn drop(&mut self) {
        if let Some(mut connection) = self.connection.take()
            && connection.finish(self.pool.upload_timeout)
        {
            self.pool.put(self.key.clone(), PooledConnection::Http1(connection));
        }
    }
}
