//! The receiving side of the peer transport.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::r#gen::messages as pb;
use super::r#gen::messages::peer_server::PeerServer as Service;
use super::metrics::PeerMetrics;
use super::network::PeerNetwork;
use super::{CLUSTER_ID_KEY, MAX_MESSAGE_BYTES, MEMBER_ID_KEY, MEMBER_REMOVED_MESSAGE};
use crate::net::listen::{AcceptConfig, Listener, connections};
use crate::raft::{Inbox, MemberInfo, RaftStatus, RaftStore};

/// The time that peers get to close their connections after shutdown.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// The gRPC server that receives a member's peer traffic.
///
/// Requires the `raft` and `server` features.
#[derive(Debug, Clone)]
pub struct PeerServer {
    cluster: u64,
    inbox: Inbox,
    status: watch::Receiver<RaftStatus>,
    shutdown: CancellationToken,
    metrics: Arc<PeerMetrics>,
}

impl PeerServer {
    /// Creates the peer server of `store`.
    pub fn new(store: &RaftStore) -> Self {
        let inbox = store.inbox();
        let status = store.watch_status();
        let shutdown = CancellationToken::new();
        let metrics = Arc::default();
        Self { cluster: store.cluster(), inbox, status, shutdown, metrics }
    }

    /// Records received traffic in the metrics of `network`.
    pub fn counting(self, network: &PeerNetwork) -> Self {
        Self { metrics: network.metrics(), ..self }
    }

    /// Serves on `listener` until `shutdown`. With TLS, each connection uses the current configuration, which must
    /// offer the ALPN protocol `h2` and decides which peers are accepted.
    pub async fn serve(
        mut self,
        listener: impl Into<Listener>,
        tls: Option<watch::Receiver<Arc<rustls::ServerConfig>>>,
        shutdown: CancellationToken,
    ) -> io::Result<()> {
        self.shutdown = shutdown.clone();
        let connections =
            connections(listener.into(), AcceptConfig { tls, ..AcceptConfig::default() }, shutdown.clone());
        let serving = tonic::transport::Server::builder()
            .add_service(Service::new(self).max_decoding_message_size(MAX_MESSAGE_BYTES))
            .serve_with_incoming_shutdown(connections, shutdown.cancelled());
        let grace_period = async {
            shutdown.cancelled().await;
            tokio::time::sleep(SHUTDOWN_GRACE_PERIOD).await;
        };

        tokio::select! {
            result = serving => result.map_err(io::Error::other),
            // tonic waits until each peer has acknowledged the `GOAWAY`, which a frozen or unreachable one never does.
            () = grace_period => Ok(()),
        }
    }

    /// Returns the sender's member ID. Rejects members of other clusters and removed members, which learn of
    /// their removal from this error.
    fn check_sender(&self, metadata: &MetadataMap) -> Result<u64, Status> {
        let (Some(cluster), Some(member)) =
            (hex_id(metadata, CLUSTER_ID_KEY), hex_id(metadata, MEMBER_ID_KEY))
        else {
            return Err(Status::invalid_argument("request has no valid cluster ID or member ID"));
        };
        if cluster != self.cluster {
            let local = self.cluster;
            return Err(Status::failed_precondition(format!(
                "cluster ID mismatch: local {local:x}, remote {cluster:x}"
            )));
        }
        if self.status.borrow().removed.contains(&member) {
            return Err(Status::permission_denied(MEMBER_REMOVED_MESSAGE));
        }
        Ok(member)
    }

    async fn receive_frames(
        &self,
        request: Request<Streaming<pb::Frames>>,
    ) -> Result<Response<pb::Taken>, Status> {
        let metadata = request.metadata().clone();
        let metrics = self.metrics.for_peer(self.check_sender(&metadata)?);
        let mut batches = request.into_inner();
        loop {
            let batch = tokio::select! {
                batch = batches.next() => batch,
                () = self.shutdown.cancelled() => return Err(Status::unavailable("member is shutting down")),
            };
            let Some(batch) = batch else { return Ok(Response::new(pb::Taken {})) };
            let frames = batch?.frames;
            metrics.received.add(frames.iter().map(|frame| frame.len() as u64).sum());
            for frame in frames {
                self.inbox.deliver(frame);
            }
            // The sender may have been removed since it connected.
            self.check_sender(&metadata)?;
        }
    }
}

#[async_trait]
impl pb::peer_server::Peer for PeerServer {
    async fn messages(&self, request: Request<Streaming<pb::Frames>>) -> Result<Response<pb::Taken>, Status> {
        self.receive_frames(request).await
    }

    async fn snapshots(
        &self,
        request: Request<Streaming<pb::Frames>>,
    ) -> Result<Response<pb::Taken>, Status> {
        self.receive_frames(request).await
    }

    async fn members(&self, _: Request<pb::MembersRequest>) -> Result<Response<pb::MembersResponse>, Status> {
        let members = self.status.borrow().members.iter().map(to_wire).collect();
        Ok(Response::new(pb::MembersResponse { group: self.cluster, members }))
    }
}

fn hex_id(metadata: &MetadataMap, key: &str) -> Option<u64> {
    u64::from_str_radix(metadata.get(key)?.to_str().ok()?, 16).ok()
}

fn to_wire(member: &MemberInfo) -> pb::Member {
    let MemberInfo { id, name, peer_urls, client_urls, learner } = member.clone();
    pb::Member { id, name, peer_urls, client_urls, learner }
}

pub(super) fn from_wire(member: pb::Member) -> MemberInfo {
    let pb::Member { id, name, peer_urls, client_urls, learner } = member;
    MemberInfo { id, name, peer_urls, client_urls, learner }
}
