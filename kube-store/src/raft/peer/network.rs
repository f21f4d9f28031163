//! The sending side of the peer transport: keeps connections to each peer and reconnects when they break.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kube_shared_base::Outage;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::dial::{PeerTls, dial};
use super::r#gen::messages as pb;
use super::r#gen::messages::peer_client::PeerClient;
use super::metrics::{LinkMetrics, PeerMetrics};
use super::send_queue::SendQueue;
use super::{MAX_MESSAGE_BYTES, identified_request, is_removal_notice};
use crate::raft::{Inbox, MemberInfo, Transport};

const INITIAL_RECONNECT_BACKOFF: Duration = Duration::from_millis(20);
const MAX_RECONNECT_BACKOFF: Duration = Duration::from_secs(1);

/// The interval between round-trip time probes of a peer.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Settings of the peer transport.
///
/// Requires the `raft` and `server` features.
#[derive(Debug)]
pub struct PeerConfig {
    /// The cluster ID.
    pub cluster: u64,
    /// This member's ID.
    pub id: u64,
    /// The initially known members; the group supplies updates.
    pub members: Vec<MemberInfo>,
    /// The TLS configuration for `https` peer URLs. Defaults to `None`.
    pub tls: Option<PeerTls>,
    /// Size of the send queue per peer, in bytes; beyond it the oldest frames are dropped. Default: a 16th of the
    /// machine's memory, from 16 to 64 MiB.
    pub queue_bytes: usize,
}

impl PeerConfig {
    /// Creates the configuration of member `id`, without TLS.
    pub fn new(cluster: u64, id: u64, members: Vec<MemberInfo>) -> Self {
        let queue_bytes = usize::try_from(crate::raft::config::default_queue_bytes()).unwrap_or(usize::MAX);
        Self { cluster, id, members, tls: None, queue_bytes }
    }
}

/// A member's gRPC transport to its peers. Clones share it.
///
/// Requires the `raft` and `server` features.
#[derive(Debug, Clone)]
pub struct PeerNetwork(Arc<PeerNetworkState>);

#[derive(Debug)]
struct PeerNetworkState {
    config: PeerConfig,
    links: Mutex<HashMap<u64, PeerLink>>,
    inbox: Arc<OnceLock<Inbox>>,
    metrics: Arc<PeerMetrics>,
}

/// The send queues and sender tasks for one peer. Dropping it closes the connections.
#[derive(Debug)]
struct PeerLink {
    urls: Vec<String>,
    messages: Arc<SendQueue>,
    snapshots: Arc<SendQueue>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

#[derive(Debug, Clone, Copy)]
enum PeerStreamKind {
    Messages,
    Snapshots,
}

impl PeerNetwork {
    /// Creates a member's peer transport. Call it within a tokio runtime.
    pub fn new(config: PeerConfig) -> Self {
        let members = config.members.clone();
        let network = Self(Arc::new(PeerNetworkState {
            config,
            links: Mutex::default(),
            inbox: Arc::default(),
            metrics: Arc::default(),
        }));
        network.members(&members);
        network
    }

    /// Sets the inbox to notify when a peer reports that this member was removed.
    pub fn attach(&self, inbox: Inbox) {
        let _ = self.0.inbox.set(inbox);
    }

    /// The peer traffic metrics.
    pub fn metrics(&self) -> Arc<PeerMetrics> {
        self.0.metrics.clone()
    }

    fn link(&self, member: &MemberInfo) -> PeerLink {
        let messages = Arc::new(SendQueue::new(self.0.config.queue_bytes));
        let snapshots = Arc::new(SendQueue::new(self.0.config.queue_bytes));
        let tasks = [
            self.spawn_sender(member, PeerStreamKind::Messages, &messages),
            self.spawn_sender(member, PeerStreamKind::Snapshots, &snapshots),
        ];
        PeerLink { urls: member.peer_urls.clone(), messages, snapshots, _tasks: tasks }
    }

    fn spawn_sender(
        &self,
        member: &MemberInfo,
        kind: PeerStreamKind,
        queue: &Arc<SendQueue>,
    ) -> AbortOnDropHandle<()> {
        let sender = PeerSender {
            kind,
            queue: queue.clone(),
            to: member.id,
            urls: member.peer_urls.clone(),
            cluster: self.0.config.cluster,
            from: self.0.config.id,
            tls: self.0.config.tls.clone(),
            inbox: self.0.inbox.clone(),
            metrics: self.0.metrics.for_peer(member.id),
        };
        AbortOnDropHandle::new(tokio::spawn(sender.run()))
    }

    fn push(&self, to: u64, frame: Bytes, kind: PeerStreamKind) {
        if let Some(link) = self.0.links.lock().get(&to) {
            match kind {
                PeerStreamKind::Messages => link.messages.push(frame),
                PeerStreamKind::Snapshots => link.snapshots.push(frame),
            }
        }
    }
}

impl Transport for PeerNetwork {
    fn send(&self, to: u64, frame: Bytes) {
        self.push(to, frame, PeerStreamKind::Messages);
    }

    fn send_part(&self, to: u64, frame: Bytes) {
        self.push(to, frame, PeerStreamKind::Snapshots);
    }

    fn members(&self, members: &[MemberInfo]) {
        // A joining member has an empty member list, so keep the links to its configured peers.
        if members.is_empty() {
            return;
        }
        let mut links = self.0.links.lock();
        self.0.metrics.retain(|id| members.iter().any(|member| member.id == id));
        links.retain(|id, link| members.iter().any(|m| m.id == *id && m.peer_urls == link.urls));
        for member in members.iter().filter(|member| member.id != self.0.config.id) {
            links.entry(member.id).or_insert_with(|| self.link(member));
        }
    }
}

/// Streams the frames of one send queue to a peer.
struct PeerSender {
    kind: PeerStreamKind,
    queue: Arc<SendQueue>,
    to: u64,
    urls: Vec<String>,
    cluster: u64,
    from: u64,
    tls: Option<PeerTls>,
    inbox: Arc<OnceLock<Inbox>>,
    metrics: Arc<LinkMetrics>,
}

impl PeerSender {
    /// Connects whenever frames are queued, cycling through the peer's URLs, until the link is dropped.
    async fn run(self) {
        let mut backoff = INITIAL_RECONNECT_BACKOFF;
        let mut outage = Outage::default();
        for url in self.urls.iter().cycle() {
            self.queue.wait().await;
            let started = Instant::now();
            let ended = self.send(url, &mut outage).await;

            self.metrics.connection_failures.add(1);
            // The queued frames would be stale by the time the peer is reachable again.
            self.queue.clear();
            self.report_disconnect(&ended, &mut outage);

            // A connection that lasted was not a failed attempt, so the next one need not wait long.
            if started.elapsed() > MAX_RECONNECT_BACKOFF {
                backoff = INITIAL_RECONNECT_BACKOFF;
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_RECONNECT_BACKOFF);
        }
    }

    /// Connects to `url` and sends frames until the connection ends. Returns why it did.
    async fn send(&self, url: &str, outage: &mut Outage) -> Status {
        let channel = match dial(url, self.tls.as_ref()).await {
            Ok(channel) => channel,
            Err(crate::Error::Unavailable { reason }) => return Status::unavailable(reason),
            Err(error) => return Status::unavailable(error.to_string()),
        };
        let mut client = PeerClient::new(channel).max_encoding_message_size(MAX_MESSAGE_BYTES);
        let probing = probe(client.clone(), self.metrics.clone(), outage);

        let queue = (self.queue.clone(), self.metrics.clone());
        let batches = futures::stream::unfold(queue, |(queue, metrics)| async move {
            let frames = queue.next_batch().await;
            metrics.sent.add(frames.iter().map(|frame| frame.len() as u64).sum());
            Some((pb::Frames { frames }, (queue, metrics)))
        });
        let request = identified_request(batches, self.cluster, self.from);

        let ended = match self.kind {
            PeerStreamKind::Messages => tokio::select! {
                ended = client.messages(request) => ended,
                failed = probing => Err(failed),
            },
            PeerStreamKind::Snapshots => client.snapshots(request).await,
        };
        match ended {
            Ok(_) => Status::unavailable("peer closed the stream"),
            Err(status) => status,
        }
    }

    fn report_disconnect(&self, ended: &Status, outage: &mut Outage) {
        let reason = ended.message();
        let peer = format!("the Raft peer {:x} at {}", self.to, self.urls.join(", "));
        if is_removal_notice(ended) {
            if let Some(inbox) = self.inbox.get() {
                inbox.removed_by(self.to);
            }
        } else if matches!(ended.code(), Code::PermissionDenied | Code::FailedPrecondition) {
            outage.failed(&format!("be accepted by {peer}"), &reason);
        } else if matches!(self.kind, PeerStreamKind::Messages) {
            outage.unreachable(&format!("reach {peer}"), &reason);
        } else {
            tracing::debug!(reason, "the snapshot stream to {peer} has ended");
        }
    }
}

/// Measures the round-trip time to a peer periodically. Returns the error of the first failed probe.
async fn probe(mut client: PeerClient<Channel>, metrics: Arc<LinkMetrics>, outage: &mut Outage) -> Status {
    loop {
        let started = Instant::now();
        if let Err(status) = client.members(pb::MembersRequest {}).await {
            return status;
        }
        metrics.round_trips.observe_duration(started.elapsed());
        outage.recovered();
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
