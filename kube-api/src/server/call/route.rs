//! Who answers a request: a node, an aggregated server, or this one.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use http::header::UPGRADE;
use http::{HeaderValue, Response};
use http_body_util::{BodyExt, Limited};
use kube_api_schema::error::{Error, Result};
use kube_api_storage::body::Body;
use kube_api_storage::request::{Accept, Offer, Verb};

use super::{Arrival, Call, Incoming, Inner, timed_out};
use crate::server::socket::{Socket, WATCHES};
use crate::server::{heavy, node};

impl Inner {
    pub(super) async fn route(
        self: &Arc<Self>,
        arrival: Arrival<'_>,
        body: Incoming,
    ) -> Result<Response<Body>> {
        let Arrival { parts, info, user, record, places: (permit, seat), .. } = arrival;
        let mut call =
            Call { info: info?, user: user?, accept: Accept::default(), offer: Offer::default(), parts };
        if node::is_for_node(&call.info) {
            return Box::pin(self.node_request(call, body)).await;
        }
        if let Some(api) = self.registry.catalog().apis.of(&call.info).cloned() {
            // Both servers' events tell of the same request.
            if let Ok(id) = HeaderValue::from_str(&record.audit_id) {
                call.parts.headers.insert("audit-id", id);
            }
            return Box::pin(self.relay(&api, call, body, (permit, seat))).await;
        }
        let bytes = self.read(&call, body).await?;
        record.trail.asked(&call.parts, &bytes).await;
        if call.info.verb == Verb::Watch {
            // It has its places only until it has begun.
            return Box::pin(self.begin_watch(call)).await;
        }
        let response = if heavy::is_heavy(&self.registry, &call, bytes.len()) {
            let (this, patience) = (Arc::clone(self), self.registry.config.request_timeout);
            Box::pin(self.heavy.run(patience, async move { this.in_time(&mut call, bytes).await })).await?
        } else {
            self.in_time(&mut call, bytes).await?
        };
        Ok(response.map(|body| body.with_permit(permit).holding(seat)))
    }

    async fn begin_watch(&self, mut call: Call) -> Result<Response<Body>> {
        let wants_socket = call
            .parts
            .headers
            .get(UPGRADE)
            .is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"));
        let socket = wants_socket.then(|| Socket::take(&mut call.parts, WATCHES)).transpose()?;
        let response = self.closing.until_over(self.dispatch(&mut call, Bytes::new()).await?);
        Ok(match socket.filter(|_| response.status().is_success()) {
            Some(socket) => socket.send(response.into_body().into_data_stream().map(|Ok(event)| event)),
            None => response,
        })
    }

    /// A client may have less patience than the server.
    async fn in_time(&self, call: &mut Call, body: Bytes) -> Result<Response<Body>> {
        let longest = self.registry.config.request_timeout;
        let limit = call.query().timeout()?.map_or(longest, |wanted| wanted.min(longest));
        let work = std::pin::pin!(self.dispatch(call, body));
        tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(timed_out()))
    }

    /// The request's body. That of a question is left unread: nobody wants it, and who announces one and sends none would keep a place
    /// of those that count.
    pub(in crate::server) async fn read(&self, call: &Call, body: Incoming) -> Result<Bytes> {
        if matches!(call.info.verb, Verb::Get | Verb::List | Verb::Watch | Verb::Http(_)) {
            return Ok(Bytes::new());
        }
        let limit = self.registry.config.max_body_bytes;
        let length = call.parts.headers.get(http::header::CONTENT_LENGTH);
        let length = length.and_then(|l| l.to_str().ok()).and_then(|l| l.parse::<usize>().ok());
        if length.is_some_and(|l| l > limit) {
            return Err(Error::TooLarge(limit));
        }
        let collecting = Limited::new(body, limit).collect();
        let collected = tokio::time::timeout(self.registry.config.request_timeout, collecting).await;
        let collected = collected.map_err(|_| timed_out())?;
        collected.map(http_body_util::Collected::to_bytes).map_err(|error| {
            let too_large = error.is::<http_body_util::LengthLimitError>();
            if too_large { Error::TooLarge(limit) } else { Error::bad_request(error) }
        })
    }
}
