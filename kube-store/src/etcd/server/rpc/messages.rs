//! The gRPC message framing: decodes requests, counts messages and enforces their size limit.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use prost::Message;
use tonic::Status;

/// The length of a gRPC message prefix: the compression flag and the message length.
pub(in super::super) const GRPC_PREFIX_LEN: usize = 5;

/// Decodes the gRPC messages in a request body.
pub(in super::super) struct MessageDecoder {
    body: h2::RecvStream,
    buffer: BytesMut,
    /// The maximum size of one message, in bytes.
    max_bytes: usize,
}

impl MessageDecoder {
    pub(in super::super) fn new(body: h2::RecvStream, max_bytes: usize) -> Self {
        Self { body, buffer: BytesMut::new(), max_bytes }
    }

    /// Reads the single request message of a unary call.
    pub(super) async fn read_unary<M: Message + Default>(&mut self) -> Result<M, Status> {
        let first = self.body.data().await;
        if let Some(Ok(data)) = &first
            && let Some(length) = message_length(data, self.max_bytes)?
            && data.len() == GRPC_PREFIX_LEN + length
        {
            // Fast path: the message arrived in one frame, so decode it without buffering.
            self.release(data.len())?;
            return decode(data.get(GRPC_PREFIX_LEN..).unwrap_or_default());
        }
        if let Some(data) = first {
            self.buffer_data(data)?;
        }
        poll_fn(|cx| self.poll_next(cx)).await?.ok_or_else(|| Status::internal("Missing request message."))
    }

    /// Polls for the next message. Returns `None` at the end of the stream.
    pub(in super::super) fn poll_next<M: Message + Default>(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<M>, Status>> {
        loop {
            if let Some(length) = message_length(&self.buffer, self.max_bytes)?
                && self.buffer.len() >= GRPC_PREFIX_LEN + length
            {
                let message =
                    decode(self.buffer.get(GRPC_PREFIX_LEN..GRPC_PREFIX_LEN + length).unwrap_or_default());
                self.buffer.advance(GRPC_PREFIX_LEN + length);
                return Poll::Ready(message.map(Some));
            }
            match ready!(self.body.poll_data(cx)) {
                Some(data) => self.buffer_data(data)?,
                None if self.buffer.is_empty() => return Poll::Ready(Ok(None)),
                None => return Poll::Ready(Err(Status::internal("Unexpected EOF decoding stream."))),
            }
        }
    }

    fn buffer_data(&mut self, data: Result<bytes::Bytes, h2::Error>) -> Result<(), Status> {
        let data = data.map_err(|error| Status::cancelled(error.to_string()))?;
        self.buffer.extend_from_slice(&data);
        self.release(data.len())
    }

    fn release(&mut self, bytes: usize) -> Result<(), Status> {
        let released = self.body.flow_control().release_capacity(bytes);
        released.map_err(|error| Status::cancelled(error.to_string()))
    }
}

/// Decodes from a slice, so that keys and values are copied and do not keep the receive buffer alive.
fn decode<M: Message + Default>(bytes: &[u8]) -> Result<M, Status> {
    M::decode(bytes).map_err(|error| Status::internal(error.to_string()))
}

/// Returns the length of the message at the start of `bytes`, or `None` if its prefix is incomplete.
fn message_length(bytes: &[u8], max_bytes: usize) -> Result<Option<usize>, Status> {
    let Some([compressed, length @ ..]) = bytes.first_chunk::<GRPC_PREFIX_LEN>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    match compressed {
        0 if length > max_bytes => Err(too_large(length, max_bytes)),
        0 => Ok(Some(length)),
        _ => Err(Status::unimplemented("compressed messages are not supported")),
    }
}

/// The status for an oversized message, worded as in grpc-go.
pub(in super::super) fn too_large(length: usize, max_bytes: usize) -> Status {
    Status::resource_exhausted(format!("grpc: received message larger than max ({length} vs. {max_bytes})"))
}

/// Tracks gRPC message boundaries in a byte stream, regardless of chunking.
#[derive(Debug)]
pub(super) struct GrpcFramingScanner {
    prefix: BytesMut,
    /// The remaining bytes of the current message.
    remaining: usize,
    /// The maximum size of one message, in bytes.
    max_bytes: usize,
}

impl GrpcFramingScanner {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self { prefix: BytesMut::new(), remaining: 0, max_bytes }
    }

    /// Consumes a chunk and returns how many messages start in it. Rejects an oversized message as soon as
    /// its prefix is complete.
    pub(super) fn count_messages(&mut self, mut bytes: &[u8]) -> Result<u64, Status> {
        let mut started = 0;
        loop {
            let inside = self.remaining.min(bytes.len());
            self.remaining -= inside;
            bytes = bytes.get(inside..).unwrap_or_default();
            if bytes.is_empty() {
                return Ok(started);
            }
            let (of_prefix, rest) = bytes.split_at(bytes.len().min(GRPC_PREFIX_LEN - self.prefix.len()));
            self.prefix.extend_from_slice(of_prefix);
            bytes = rest;
            if self.prefix.len() == GRPC_PREFIX_LEN {
                let length = self.prefix.get(1..).unwrap_or_default().get_u32() as usize;
                self.prefix.clear();
                if length > self.max_bytes {
                    return Err(too_large(length, self.max_bytes));
                }
                self.remaining = length;
                started += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_framing_is_independent_of_chunk_boundaries() {
        let stream = [&[0, 0, 0, 0, 2, 7, 7][..], &[0, 0, 0, 0, 0], &[1, 0, 0, 1, 0], &[7; 256]].concat();
        for cut in 1..stream.len() {
            let mut framing = GrpcFramingScanner::new(256);
            let found = stream.chunks(cut).map(|piece| framing.count_messages(piece).unwrap()).sum::<u64>();
            assert_eq!((found, framing.remaining), (3, 0), "{cut}");
            let mut framing = GrpcFramingScanner::new(255);
            let error = stream.chunks(cut).find_map(|piece| framing.count_messages(piece).err()).unwrap();
            assert_eq!(error.code(), tonic::Code::ResourceExhausted);
            assert_eq!(error.message(), "grpc: received message larger than max (256 vs. 255)");
        }
    }
}
