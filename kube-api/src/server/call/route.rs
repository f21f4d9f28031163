//! Routes a request to a kubelet, an aggregated API server, a peer or the local handlers.

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use http::{HeaderValue, Response};
use http_body_util::BodyExt;
use kube_api_http::body::Body;
use kube_api_http::request::Verb;
use kube_api_schema::error::Result;
use kube_api_schema::gates::BehaviorGate;
use kube_shared_telemetry::trace::Span;

use super::upload::Upload;
use super::{ApiRequest, ApiServerState, ConcurrencyPermits, RequestBody, RequestRecord, timed_out, trace};
use crate::catalog::aggregated::AggregatedApi;
use crate::extension::peer::{PEER_PROXIED, PeerProxy};
use crate::net::tenant_memory::Reservation;
use crate::server::request_memory::{MIN_RESERVED_WRITE_BYTES, hold, pass_on};
use crate::server::websocket::{self, WebSocketUpgrade};
use crate::server::{heavy, node, watch_gzip};

impl ApiServerState {
    /// Serves a request that has passed all filters. The futures of the less common routes are boxed, so that an
    /// ordinary request does not carry their state.
    pub(super) async fn route(
        self: &Arc<Self>,
        mut call: ApiRequest,
        body: RequestBody,
        permits: ConcurrencyPermits,
        record: &mut RequestRecord,
    ) -> Result<Response<Body>> {
        record.is_routed = true;

        if node::tunnel::is_requested(&call) {
            return self.accept_tunnel(call);
        }

        // A long-running request needs buffers in this server, whichever server produces the response.
        let stream_memory = self.memory.reserve_stream(&mut call)?;

        if node::is_for_node(&call.info) {
            let response = Box::pin(self.node_request(call, body)).await?;
            return Ok(hold(response, stream_memory));
        }

        if let Some(api) = self.registry.catalog().apis.for_request(&call.info).cloned() {
            // Its own server counts the request. Here its failures would use up this server's error budget.
            record.is_routed = false;
            forward_correlation_ids(&mut call, &record.audit_id);
            let response = Box::pin(self.proxy_to_aggregated(&api, call, body, permits)).await?;
            return Ok(hold(response, stream_memory));
        }

        if let Some(peers) = &self.peers
            && let Some(peer) = peers.peer_for(&self.registry, &call.info, &call.parts.headers)
        {
            forward_correlation_ids(&mut call, &record.audit_id);
            let response = Box::pin(self.proxy_to_peer(peers, &peer, call, body, permits)).await?;
            return Ok(hold(response, stream_memory));
        }

        if call.info.verb == Verb::Watch {
            // A watch holds its APF seats only until it has started.
            let response = Box::pin(self.begin_watch(call)).await?;
            return Ok(hold(response, stream_memory));
        }

        // A list is encoded while the client reads it, so the request keeps its memory and seats until then.
        let mut response = self.serve_locally(call, body, record).await?;
        let reservation = response.extensions_mut().remove::<Reservation>();
        Ok(permits.hold_until_read(hold(response, reservation)))
    }

    /// Proxies a request to another API server on the same store, which is reached like an aggregated one.
    async fn proxy_to_peer(
        &self,
        peers: &PeerProxy,
        peer: &AggregatedApi,
        mut call: ApiRequest,
        body: RequestBody,
        permits: ConcurrencyPermits,
    ) -> Result<Response<Body>> {
        // The header keeps the peer from forwarding the request again.
        call.parts.headers.insert(PEER_PROXIED, HeaderValue::from_static("true"));

        let info = call.info.clone();
        let response = self.proxy_to_aggregated(peer, call, body, permits).await?;
        peers.record_request(&info, response.status());
        Ok(response)
    }

    /// Reads the body and runs the handler. A reservation of memory is passed on in the response's extensions.
    async fn serve_locally(
        self: &Arc<Self>,
        mut call: ApiRequest,
        body: RequestBody,
        record: &mut RequestRecord,
    ) -> Result<Response<Body>> {
        let Upload { bytes, reservation: upload_memory } = self.read_body(&call, body).await?;

        // The body counts as an upload until the write has its own reservation, which may take a while.
        let object_bytes = heavy::object_bytes(&self.registry, &call, &bytes);
        let write_memory = if object_bytes >= MIN_RESERVED_WRITE_BYTES {
            Some(Box::pin(self.memory.reserve_write(&call, object_bytes)).await?)
        } else {
            None
        };
        drop(upload_memory);

        record.trail.record_request_body(&mut call.parts, &bytes).await;
        let span = trace::handler_span(&call, &record.audit_id);

        if !heavy::is_heavy(&call, object_bytes) {
            let work = pin!(self.dispatch_with_timeout(&mut call, bytes));
            let response = span.instrument(work).await?;
            return Ok(pass_on(response, write_memory));
        }

        // The work goes on if the client leaves, so it owns the reservation.
        let server = Arc::clone(self);
        let work = async move {
            let response = server.dispatch_with_timeout(&mut call, bytes).await?;
            Ok(pass_on(response, write_memory))
        };
        Box::pin(self.heavy_pool.run(self.registry.config.request_timeout, span.instrument(work))).await
    }

    /// Starts a watch, and sends its events over a WebSocket or with gzip if the client asks for that.
    async fn begin_watch(&self, mut call: ApiRequest) -> Result<Response<Body>> {
        let socket = if websocket::is_requested(&call.parts.headers) {
            Some(WebSocketUpgrade::take(&mut call.parts, websocket::WATCHES)?)
        } else {
            None
        };

        let response = self.dispatch(&mut call, Bytes::new()).await?;
        let response = self.shutdown.end_if_shut_down(response);
        if !response.status().is_success() {
            return Ok(response);
        }

        if let Some(socket) = socket {
            let events = response.into_body().into_data_stream().map(|Ok(event)| event);
            return Ok(socket.send(events));
        }
        if self.compresses_watch(&call) {
            return Ok(watch_gzip::compress(response));
        }
        Ok(response)
    }

    /// Whether the request is a watch list whose client accepts gzip.
    fn compresses_watch(&self, call: &ApiRequest) -> bool {
        if !call.accept.gzip || !self.registry.has_gate(BehaviorGate::WatchListCompression) {
            return false;
        }
        let query = call.query();
        query.flag("sendInitialEvents") && query.flag("allowWatchBookmarks")
    }

    /// Dispatches a request with a timeout: the server's, or the client's `timeout` parameter if that is shorter.
    async fn dispatch_with_timeout(&self, call: &mut ApiRequest, body: Bytes) -> Result<Response<Body>> {
        let mut timeout = self.registry.config.request_timeout;
        if let Some(requested) = call.query().timeout()? {
            timeout = timeout.min(requested);
        }

        let work = pin!(self.dispatch(call, body));
        tokio::time::timeout(timeout, work).await.unwrap_or_else(|_| Err(timed_out()))
    }
}

/// Passes the audit ID and the trace context on, so that both servers' records can be correlated.
fn forward_correlation_ids(call: &mut ApiRequest, audit_id: &str) {
    Span::current().inject(&mut call.parts.headers);
    if let Ok(audit_id) = HeaderValue::from_str(audit_id) {
        call.parts.headers.insert("audit-id", audit_id);
    }
}
