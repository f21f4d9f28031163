//! Routes a request to a kubelet, an aggregated API server, a peer or the local handlers.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderValue, Response};
use http_body_util::BodyExt;
use kube_api_http::body::Body;
use kube_api_http::request::{NegotiatedEncoding, SupportedEncodings, Verb};
use kube_api_schema::error::Result;
use kube_api_schema::gates::BehaviorGate;
use tokio::sync::OwnedSemaphorePermit;

use super::context::RequestAuditMetricsInfo;
use super::upload::Upload;
use super::{ApiRequest, ApiServerState, IncomingRequest, RequestBody, timed_out, trace};
use crate::catalog::aggregated::AggregatedApi;
use crate::extension::peer::{PEER_PROXIED, PeerProxy};
use crate::net::tenant_memory::Reservation;
use crate::policy::flow::RequestSeats;
use crate::server::request_memory::{MIN_RESERVED_WRITE_BYTES, hold, pass_on};
use crate::server::websocket::{self, WATCHES, WebSocketUpgrade};
use crate::server::{heavy, node, watch_gzip};

impl ApiServerState {
    pub(super) async fn route(
        self: &Arc<Self>,
        incoming: IncomingRequest<'_>,
        body: RequestBody,
    ) -> Result<Response<Body>> {
        let IncomingRequest { parts, info, user, record, permits: (permit, seat), .. } = incoming;
        record.is_routed = true;
        let mut call = ApiRequest {
            info: info?,
            user: user?,
            accept: NegotiatedEncoding::default(),
            offer: SupportedEncodings::default(),
            parts,
            seats: seat.as_ref().map_or_else(Weak::new, Arc::downgrade),
        };

        if node::tunnel::is_requested(&call) {
            return self.accept_tunnel(call);
        }

        let stream = self.memory.reserve_stream(&mut call)?;
        if node::is_for_node(&call.info) {
            return Ok(hold(Box::pin(self.node_request(call, body)).await?, stream));
        }

        if let Some(api) = self.registry.catalog().apis.for_request(&call.info).cloned() {
            // Its own server counts the request. Here its failures would use up this server's error budget.
            record.is_routed = false;
            forward_correlation_ids(&mut call, &record.audit_id);
            let response = Box::pin(self.proxy_to_aggregated(&api, call, body, (permit, seat))).await?;
            return Ok(hold(response, stream));
        }

        if let Some(peers) = &self.peers
            && let Some(peer) = peers.peer_for(&self.registry, &call.info, &call.parts.headers)
        {
            forward_correlation_ids(&mut call, &record.audit_id);
            let response = Box::pin(self.proxy_to_peer(peers, &peer, call, body, (permit, seat))).await?;
            return Ok(hold(response, stream));
        }

        if call.info.verb == Verb::Watch {
            // A watch holds its APF seats only until it has started.
            return Ok(hold(Box::pin(self.begin_watch(call)).await?, stream));
        }

        let mut response = self.serve_locally(call, body, record).await?;
        let reservation = response.extensions_mut().remove::<Reservation>();
        Ok(hold(response, reservation).map(|body| body.with_permit(permit).with_guard(seat)))
    }

    async fn proxy_to_peer(
        &self,
        peers: &PeerProxy,
        peer: &AggregatedApi,
        mut call: ApiRequest,
        body: RequestBody,
        permits: (Option<OwnedSemaphorePermit>, Option<Arc<RequestSeats>>),
    ) -> Result<Response<Body>> {
        let info = call.info.clone();
        call.parts.headers.insert(PEER_PROXIED, HeaderValue::from_static("true"));
        let response = self.proxy_to_aggregated(peer, call, body, permits).await?;
        peers.record_request(&info, response.status());
        Ok(response)
    }

    /// Reads the body and runs the handler. A reservation of memory is passed on in the response's extensions.
    async fn serve_locally(
        self: &Arc<Self>,
        mut call: ApiRequest,
        body: RequestBody,
        record: &mut RequestAuditMetricsInfo,
    ) -> Result<Response<Body>> {
        let Upload { bytes, reservation: upload } = self.read_body(&call, body).await?;
        let object_bytes = heavy::object_bytes(&self.registry, &call, &bytes);
        let mut write = None;
        if object_bytes >= MIN_RESERVED_WRITE_BYTES {
            write = Some(Box::pin(self.memory.reserve_write(&call, object_bytes)).await?);
        }
        drop(upload);
        record.trail.record_request_body(&mut call.parts, &bytes).await;

        let span = trace::handler_span(&call, &record.audit_id);
        if !heavy::is_heavy(&call, object_bytes) {
            let work = std::pin::pin!(self.dispatch_with_timeout(&mut call, bytes));
            return Ok(pass_on(span.instrument(work).await?, write));
        }

        // The work goes on if the client leaves, so it owns the reservation.
        let this = Arc::clone(self);
        let work = async move { Ok(pass_on(this.dispatch_with_timeout(&mut call, bytes).await?, write)) };
        Box::pin(self.heavy_pool.run(self.registry.config.request_timeout, span.instrument(work))).await
    }

    async fn begin_watch(&self, mut call: ApiRequest) -> Result<Response<Body>> {
        let wants_socket = websocket::is_requested(&call.parts.headers);
        let socket = wants_socket.then(|| WebSocketUpgrade::take(&mut call.parts, WATCHES)).transpose()?;
        let response = self.shutdown.end_if_shut_down(self.dispatch(&mut call, Bytes::new()).await?);
        Ok(match socket.filter(|_| response.status().is_success()) {
            Some(socket) => socket.send(response.into_body().into_data_stream().map(|Ok(event)| event)),
            None if response.status().is_success() && self.compresses_watch(&call) => {
                watch_gzip::compress(response)
            }
            None => response,
        })
    }

    fn compresses_watch(&self, call: &ApiRequest) -> bool {
        call.accept.gzip
            && self.registry.has_gate(BehaviorGate::WatchListCompression)
            && ["sendInitialEvents", "allowWatchBookmarks"].iter().all(|name| call.query().flag(name))
    }

    /// Dispatches a request with a timeout: the server's, or the client's `timeout` parameter if that is shorter.
    async fn dispatch_with_timeout(&self, call: &mut ApiRequest, body: Bytes) -> Result<Response<Body>> {
        let max = self.registry.config.request_timeout;
        let limit = call.query().timeout()?.map_or(max, |requested| requested.min(max));

        let work = std::pin::pin!(self.dispatch(call, body));
        tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(timed_out()))
    }
}

/// Passes the audit ID and the trace context on, so that both servers' records can be correlated.
fn forward_correlation_ids(call: &mut ApiRequest, id: &str) {
    kube_shared_telemetry::trace::Span::current().inject(&mut call.parts.headers);
    if let Ok(id) = HeaderValue::from_str(id) {
        call.parts.headers.insert("audit-id", id);
    }
}
