//! Reads request bodies, within the limits on their size, time and memory.

use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use kube_api_http::request::Verb;
use kube_api_schema::error::{Error, Result};

use super::{ApiRequest, ApiServerState, RequestBody, timed_out};
use crate::net::tenant_memory::Reservation;
use crate::server::request_memory::MIN_RESERVED_WRITE_BYTES;

/// A request body, and the memory that is reserved for it if it is large.
#[derive(Debug, Default)]
pub(in crate::server) struct Upload {
    pub(in crate::server) bytes: Bytes,
    pub(super) reservation: Option<Reservation>,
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
        let announced = header.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        if announced.is_some_and(|length| length > limit) {
            return Err(Error::TooLarge(limit));
        }

        // Most bodies arrive in one piece, which is not copied.
        let mut first = Bytes::new();
        let mut joined = BytesMut::new();
        let mut reservation = None;
        while let Some(frame) = body.frame().await {
            let Ok(piece) = frame.map_err(Error::bad_request)?.into_data() else { continue };
            let length = first.len() + joined.len() + piece.len();
            if length > limit {
                return Err(Error::TooLarge(limit));
            }

            if length >= MIN_RESERVED_WRITE_BYTES && reservation.is_none() {
                reservation = self.memory.reserve_upload(call, announced.unwrap_or(limit))?;
            }

            if length == piece.len() {
                first = piece;
            } else {
                joined.extend_from_slice(&std::mem::take(&mut first));
                joined.extend_from_slice(&piece);
            }
        }

        Ok(Upload { bytes: if joined.is_empty() { first } else { joined.freeze() }, reservation })
    }
}
