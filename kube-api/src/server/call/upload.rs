//! Reads request bodies, within the limits on their size, time and memory.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::Version;
use http_body_util::BodyExt;
use kube_api_http::request::Verb;
use kube_api_schema::error::{Error, Result};

use super::{ApiRequest, ApiServerState, RequestBody, timed_out};
use crate::net::tenant_memory::{ReleasablePermit, Reservation};
use crate::server::request_memory::MIN_RESERVED_WRITE_BYTES;

/// The time without data after which an upload counts as stalled.
const STALL_TIMEOUT: Duration = Duration::from_millis(100);
/// The memory that a stalled upload reserves once it has no seats, which would otherwise bound their number.
const STALLED_UPLOAD_BYTES: usize = 64 << 10;

/// A request body, and the memory that is reserved for it if it is large.
#[derive(Debug, Default)]
pub(in crate::server) struct Upload {
    pub(in crate::server) bytes: Bytes,
    pub(super) reservation: Option<Reservation>,
}

/// The part of a body that has been received so far.
enum BodyBuffer {
    /// Most bodies arrive in one chunk, which is not copied.
    Single(Bytes),
    Joined(BytesMut),
}

impl BodyBuffer {
    fn len(&self) -> usize {
        match self {
            Self::Single(chunk) => chunk.len(),
            Self::Joined(joined) => joined.len(),
        }
    }

    fn push(&mut self, chunk: Bytes) {
        match self {
            Self::Single(first) if first.is_empty() => *first = chunk,
            Self::Single(first) => {
                let mut joined = BytesMut::with_capacity(first.len() + chunk.len());
                joined.extend_from_slice(first);
                joined.extend_from_slice(&chunk);
                *self = Self::Joined(joined);
            }
            Self::Joined(joined) => joined.extend_from_slice(&chunk),
        }
    }

    fn into_bytes(self) -> Bytes {
        match self {
            Self::Single(chunk) => chunk,
            Self::Joined(joined) => joined.freeze(),
        }
    }
}

impl ApiServerState {
    /// Reads the request body. The body of a read-only request is skipped, since a client that announced a
    /// body and never sent it would hold a max-in-flight permit.
    pub(in crate::server) async fn read_body(&self, call: &ApiRequest, body: RequestBody) -> Result<Upload> {
        if matches!(call.info.verb, Verb::Get | Verb::List | Verb::Watch | Verb::Http(_)) {
            return Ok(Upload::default());
        }

        let received = tokio::time::timeout(self.registry.config.request_timeout, self.receive(call, body));
        received.await.map_err(|_| timed_out())?
    }

    async fn receive(&self, call: &ApiRequest, mut body: RequestBody) -> Result<Upload> {
        let limit = self.registry.config.max_body_bytes;
        let header = call.parts.headers.get(http::header::CONTENT_LENGTH);
        let content_length = header.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        if content_length.is_some_and(|length| length > limit) {
            return Err(Error::TooLarge(limit));
        }

        let mut buffer = BodyBuffer::Single(Bytes::new());
        let mut reservation = None;
        let mut stall_reservation = None;
        loop {
            let frame = match tokio::time::timeout(STALL_TIMEOUT, body.frame()).await {
                Ok(Some(frame)) => frame.map_err(Error::bad_request)?,
                Ok(None) => break,
                Err(_stalled) => {
                    self.release_contended_seats(call, &mut stall_reservation)?;
                    continue;
                }
            };

            // Trailers are ignored.
            let Ok(chunk) = frame.into_data() else { continue };
            let length = buffer.len() + chunk.len();
            if length > limit {
                return Err(Error::TooLarge(limit));
            }

            // The memory is reserved once, so a body of unknown length reserves the most that it may need.
            if length >= MIN_RESERVED_WRITE_BYTES && reservation.is_none() {
                reservation = self.memory.reserve_upload(call, content_length.unwrap_or(limit))?;
            }

            buffer.push(chunk);
        }

        // An upload that has released its seats queues for them again.
        if let Some(seats) = call.seats.upgrade() {
            seats.acquire().await?;
        }

        Ok(Upload { bytes: buffer.into_bytes(), reservation })
    }

    /// Releases the seats of a stalled HTTP/2 upload if requests are queued. Their unread bodies may have taken the
    /// connection's receive window, and then each side waits for the other. Upstream's window has room for all streams,
    /// which would take 64 MiB for a connection.
    fn release_contended_seats(
        &self,
        call: &ApiRequest,
        reservation: &mut Option<Reservation>,
    ) -> Result<()> {
        let Some(seats) = call.seats.upgrade() else { return Ok(()) };
        if call.parts.version != Version::HTTP_2 || !seats.is_contended() {
            return Ok(());
        }

        if reservation.is_none() {
            *reservation = self.memory.reserve_upload(call, STALLED_UPLOAD_BYTES)?;
        }
        seats.release();
        Ok(())
    }
}
