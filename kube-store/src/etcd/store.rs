//! The store that lives in an etcd cluster, or in anything that serves its API.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::{BoxFuture, WeakShared};
use futures::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::AsciiMetadataValue;
use tonic::{Request, Status, Streaming};

use super::client::{Channel, EtcdConfig, Proof, Reads, TXN, Way, framed, is_lost, is_truthful, range};
use super::encode;
use super::r#gen::etcdserverpb as pb;
use crate::{
    Error, EventFilter, KeyRange, LeaseRequest, LeaseResponse, Precondition, RangeRequest, RangeResponse,
    Result, Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchProgress, WatchRequest,
    WatchResponse, WatchStream,
};
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;

/// Largest message taken from the server.
const MAX_MESSAGE: usize = usize::MAX;
const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// A store backed by an etcd v3 cluster. Limits, retention and durability are the cluster's, so something has to
/// compact it, for example [`EtcdStore::compact_every`]. Each watch has its own stream on a shared connection; only the
/// connection buffers events, and etcd holds back what has not been read.
///
/// The client uses one member at a time and fails over when it stops responding or has no leader. Reads are retried
/// automatically. Writes are not, since they may have been applied; watches end and can be resumed from their last
/// revision. etcd before 3.4.31 and 3.5.13 sends progress notifications too early; there, each costs a read of the
/// watched keys. Concurrent single-key reads are batched.
///
/// etcd's errors carry less detail than this crate's, so some error fields are 0 or empty, and `compacted`, `watchers`
/// and `failure` of [`StoreStatus`] are unknown.
#[derive(Debug, Clone)]
pub struct EtcdStore {
    way: Way,
    reads: Arc<Reads>,
    asked: Arc<Mutex<Option<Asked>>>,
}

/// A question for the status of a member, as long as somebody waits for its answer.
type Asked = WeakShared<BoxFuture<'static, Result<pb::StatusResponse, Status>>>;

impl EtcdStore {
    /// Connects to `endpoint`, such as `http://127.0.0.1:2379` or `unix:///run/etcd.sock`.
    pub async fn connect(endpoint: impl Into<String>) -> Result<Self> {
        Self::open(EtcdConfig::new([endpoint])).await
    }

    /// Connects to the first member that responds.
    pub async fn open(config: EtcdConfig) -> Result<Self> {
        Ok(Self { way: Way::connect(&config).await?, reads: Arc::default(), asked: Arc::default() })
    }

    /// Uses an existing gRPC channel.
    pub fn with_channel(channel: tonic::transport::Channel) -> Self {
        Self { way: Way::Given(channel), reads: Arc::default(), asked: Arc::default() }
    }

    /// What a status means; asks for what it does not say.
    async fn explain(&self, status: Status, asked: Revision, lease: i64) -> Error {
        match encode::error(&status, asked, lease) {
            Error::Compacted { .. } => match self.compacted().await {
                Ok(compacted) => Error::Compacted { compacted },
                Err(error) => error,
            },
            Error::FutureRevision { requested, .. } => match self.head().await {
                Ok(current) => Error::FutureRevision { requested, current },
                Err(error) => error,
            },
            error => error,
        }
    }

    async fn read(&self, request: RangeRequest) -> Result<pb::RangeResponse, Status> {
        let is_one = matches!(request.range, KeyRange::Key(_)) && request.revision().is_none();
        let request = encode::range_request(request);
        if is_one { self.reads.ask(&self.way, request).await } else { range(&self.way, request).await }
    }

    /// Only a watch from the beginning is told where history starts.
    async fn compacted(&self) -> Result<Revision> {
        let request = WatchRequest::key(&b"\0"[..]).from_revision(1);
        let (_requests, mut responses, _) = self.begin(&request, &self.way.member()).await?;
        match tokio::time::timeout(Duration::from_secs(5), responses.message()).await {
            Ok(Ok(Some(response))) if response.compact_revision > 0 => Ok(response.compact_revision),
            _ => Ok(0),
        }
    }

    /// Opens a stream with one watch on it; answers once the server has confirmed it.
    async fn begin(&self, request: &WatchRequest, member: &Channel) -> Result<Opened> {
        let lost = |status: Status| self.lost(&status, member);
        let (sender, receiver) = mpsc::unbounded_channel();
        sender.send(encode::watch_request(request)).map_err(unavailable)?;
        let mut client = WatchClient::new(member.clone()).max_decoding_message_size(MAX_MESSAGE);
        let mut requests = Request::new(UnboundedReceiverStream::new(receiver));
        // A member that is cut off from the others would never tell anything.
        requests.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));
        let mut responses = client.watch(requests).await.map_err(lost)?.into_inner();
        let created = responses.message().await.map_err(lost)?.ok_or_else(Error::closed)?;
        if created.canceled {
            return Err(cancelled(&created));
        }
        Ok((sender, responses, created.header.unwrap_or_default()))
    }

    /// Whether this member's reports of progress are true, and which one it is. Watches that begin together ask once.
    async fn reporter(&self, member: &Channel) -> Result<(bool, u64)> {
        let ask = || member.clone().ask(STATUS, framed(&pb::StatusRequest {})).boxed().shared();
        let asked = {
            let mut last = self.asked.lock();
            let asked = last.as_ref().and_then(WeakShared::upgrade).unwrap_or_else(ask);
            *last = asked.downgrade();
            asked
        };
        match asked.await {
            Ok(status) => Ok((is_truthful(&status.version), status.header.unwrap_or_default().member_id)),
            Err(status) if is_lost(&status) => Err(self.lost(&status, member)),
            // Whoever serves keys and watches alone, or does not tell this client, is not believed.
            Err(_) => Ok((false, 0)),
        }
    }

    /// What it means that a member fails, whom nobody asks again if it cannot answer.
    fn lost(&self, status: &Status, member: &Channel) -> Error {
        if is_lost(status) {
            self.way.leave(member);
        }
        unavailable(status)
    }
}

/// Requests to a watch's stream, its responses, and who began it at which revision.
type Opened = (mpsc::UnboundedSender<pb::WatchRequest>, Streaming<pb::WatchResponse>, pb::ResponseHeader);

fn unavailable(error: impl std::fmt::Display) -> Error {
    Error::Unavailable { reason: error.to_string() }
}

fn cancelled(response: &pb::WatchResponse) -> Error {
    match response.compact_revision {
        0 => encode::error(&Status::invalid_argument(&response.cancel_reason), 0, 0),
        compacted => Error::Compacted { compacted },
    }
}

/// etcd may put several revisions into one response; a revision is never split unless one asks for it.
fn by_revision(response: pb::WatchResponse) -> VecDeque<WatchResponse> {
    let mut parts: VecDeque<WatchResponse> = VecDeque::new();
    let head = encode::revision(response.header.as_ref());
    for event in response.events.into_iter().map(encode::event) {
        let revision = event.kv.mod_revision;
        match parts.back_mut() {
            Some(part) if part.revision == revision => part.events.push(event),
            _ => parts.push_back(WatchResponse { revision, events: vec![event] }),
        }
    }
    if parts.is_empty() {
        parts.push_back(WatchResponse { revision: head, events: Vec::new() });
    }
    parts
}

/// Asks the server for reports of progress.
fn ask(requests: mpsc::UnboundedSender<pb::WatchRequest>) -> impl Fn() + Send + Sync + 'static {
    move || {
        let union = pb::watch_request::RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        // Without a stream there is nobody to report to.
        let _ = requests.send(pb::WatchRequest { request_union: Some(union) });
    }
}

/// A watch being read.
struct Reading {
    store: EtcdStore,
    member: Channel,
    /// At whose end the server may end the watch.
    _requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    filter: EventFilter,
    /// Where the server's own reports of progress are not to be believed.
    proof: Option<Proof<EtcdStore>>,
    /// Everything up to it has been told.
    seen: Revision,
    ready: VecDeque<WatchResponse>,
    ended: bool,
}

impl Reading {
    async fn next(mut self) -> Option<(Result<WatchResponse>, Self)> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Some((Ok(response), self));
            }
            if self.ended {
                return None;
            }
            if let Err(error) = self.read().await {
                self.ended = true;
                return Some((Err(error), self));
            }
        }
    }

    async fn read(&mut self) -> Result<()> {
        let message = match &mut self.proof {
            None => self.responses.message().await,
            Some(proof) => tokio::select! {
                biased;
                message = self.responses.message() => message,
                reached = proof.reached(self.seen) => {
                    self.seen = reached?;
                    self.ready.push_back(WatchResponse { revision: self.seen, events: Vec::new() });
                    return Ok(());
                }
            },
        };
        match message {
            Ok(Some(response)) if response.canceled => Err(cancelled(&response)),
            Ok(Some(response)) if self.proof.is_none() => {
                self.ready = by_revision(response);
                Ok(())
            }
            Ok(Some(response)) => self.take_proven(response),
            Ok(None) => Err(Error::closed()),
            Err(status) => Err(self.store.lost(&status, &self.member)),
        }
    }

    /// Takes events, and no report of progress.
    fn take_proven(&mut self, response: pb::WatchResponse) -> Result<()> {
        for mut part in by_revision(response).into_iter().filter(|part| !part.events.is_empty()) {
            if part.revision <= self.seen {
                let reason = format!("etcd watch sent revision {} after {}", part.revision, self.seen);
                return Err(Error::Unavailable { reason });
            }
            self.seen = part.revision;
            part.events.retain(|event| self.filter.admits(event.kind));
            if !part.events.is_empty() {
                self.ready.push_back(part);
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Store for EtcdStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let asked = request.revision().unwrap_or(0);
        match self.read(request).await {
            Ok(response) => Ok(encode::range_response(response, 0)),
            Err(status) => Err(Box::pin(self.explain(status, asked, 0)).await),
        }
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        let lease = first_lease(&request);
        let request = framed(&encode::txn_request(request));
        match self.way.write(|member| member.ask::<pb::TxnResponse>(TXN, request)).await {
            Ok(response) => {
                let at = encode::revision(response.header.as_ref());
                Ok(encode::txn_response(response, at))
            }
            Err(status) => Err(Box::pin(self.explain(status, 0, lease)).await),
        }
    }

    async fn watch(&self, mut request: WatchRequest) -> Result<WatchStream> {
        // A start that is compacted is told only after the watch is confirmed, which may never be followed by anything else; so
        // it is asked for first. If compaction comes in between, the stream says so.
        if let Some(start) = request.start_revision.filter(|start| *start > 0) {
            match self.range(RangeRequest::key(&b"\0"[..]).count_only().at_revision(start)).await {
                Ok(_) | Err(Error::FutureRevision { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let member = self.way.member();
        let (is_truthful, asked) = self.reporter(&member).await?;
        let filter = std::mem::take(&mut request.filter);
        if is_truthful {
            request.filter = filter;
        }
        let (requests, responses, begun) = self.begin(&request, &member).await?;
        // The connection may have become one to another member in between.
        let (proof, progress) = if is_truthful && begun.member_id == asked {
            (None, WatchProgress::new(ask(requests.clone())))
        } else {
            let (proof, progress) = Proof::new(self.clone(), request.range);
            (Some(proof), progress)
        };
        let start = request.start_revision.filter(|start| *start > 0);
        let seen = start.map_or(begun.revision, |start| start - 1);
        let reading = Reading {
            store: self.clone(),
            member,
            _requests: requests,
            responses,
            filter,
            proof,
            seen,
            ready: VecDeque::new(),
            ended: false,
        };
        Ok(WatchStream::new(begun.revision, progress, stream::unfold(reading, Reading::next)))
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        let request = pb::CompactionRequest { revision, physical: false };
        match self.way.write(|member| async move { KvClient::new(member).compact(request).await }).await {
            Ok(_) => Ok(()),
            Err(status) => Err(self.explain(status, revision, 0).await),
        }
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        let id = match request {
            LeaseRequest::Grant { id, .. }
            | LeaseRequest::Revoke { id }
            | LeaseRequest::KeepAlive { id }
            | LeaseRequest::TimeToLive { id } => id,
            LeaseRequest::List => 0,
        };
        match self.way.write(|member| lease_call(member, request)).await {
            Ok(response) => response,
            Err(status) => Err(self.explain(status, 0, id).await),
        }
    }

    /// Of the member that is asked, which may answer nothing else meanwhile.
    async fn defragment(&self) -> Result<()> {
        let mut client = MaintenanceClient::new(self.way.member());
        client.defragment(pb::DefragmentRequest {}).await.map(drop).map_err(unavailable)
    }

    async fn head(&self) -> Result<Revision> {
        let answer = self.read(RangeRequest::key(&b"\0"[..]).count_only()).await;
        answer.map(|response| encode::revision(response.header.as_ref())).map_err(unavailable)
    }

    async fn status(&self) -> Result<StoreStatus> {
        let asked = self.way.read(STATUS, framed(&pb::StatusRequest {}));
        let status: pb::StatusResponse = asked.await.map_err(unavailable)?;
        let all = self.range(RangeRequest::new(KeyRange::All).count_only()).await?;
        let leases = match self.lease(LeaseRequest::List).await? {
            LeaseResponse::Leases(ids) => ids.len() as u64,
            _ => 0,
        };
        Ok(StoreStatus {
            revision: all.revision,
            keys: all.count,
            bytes: u64::try_from(status.db_size_in_use).unwrap_or(0),
            bytes_on_disk: u64::try_from(status.db_size).unwrap_or(0),
            leases,
            ..StoreStatus::default()
        })
    }
}

fn first_lease(request: &TxnRequest) -> i64 {
    let lease = |op: &crate::Op| match op {
        crate::Op::Put(put) => Some(put.lease).filter(|lease| *lease != 0),
        _ => None,
    };
    request.success.iter().chain(&request.failure).find_map(lease).unwrap_or(0)
}

fn time(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

async fn lease_call(channel: Channel, request: LeaseRequest) -> Result<Result<LeaseResponse>, Status> {
    let mut client = LeaseClient::new(channel);
    let missing = |id| Err(Precondition::LeaseNotFound(id).into());
    Ok(match request {
        LeaseRequest::Grant { ttl, .. } if ttl.is_zero() => Err(crate::InvalidRequest::LeaseTtl.into()),
        LeaseRequest::Grant { id, ttl } => {
            let seconds = ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0);
            let ttl = i64::try_from(seconds).unwrap_or(i64::MAX);
            let granted = client.lease_grant(pb::LeaseGrantRequest { ttl, id }).await?.into_inner();
            Ok(LeaseResponse::Granted { id: granted.id, ttl: time(granted.ttl) })
        }
        LeaseRequest::Revoke { id } => {
            let revoked = client.lease_revoke(pb::LeaseRevokeRequest { id }).await?.into_inner();
            Ok(LeaseResponse::Revoked { revision: encode::revision(revoked.header.as_ref()) })
        }
        LeaseRequest::KeepAlive { id } => {
            // The request stream stays open until the answer is there; some servers stop at its end.
            let requests = stream::iter([pb::LeaseKeepAliveRequest { id }]).chain(stream::pending());
            let answer = client.lease_keep_alive(requests).await?.into_inner().message().await?;
            match answer {
                Some(kept) if kept.ttl > 0 => Ok(LeaseResponse::KeptAlive { id, ttl: time(kept.ttl) }),
                _ => missing(id),
            }
        }
        LeaseRequest::TimeToLive { id } => {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            let left = client.lease_time_to_live(request).await?.into_inner();
            let (granted, remaining) = (time(left.granted_ttl), time(left.ttl));
            match left.ttl {
                ..0 => missing(id),
                _ => Ok(LeaseResponse::TimeToLive { id, granted, remaining, keys: left.keys }),
            }
        }
        LeaseRequest::List => {
            let all = client.lease_leases(pb::LeaseLeasesRequest {}).await?.into_inner();
            Ok(LeaseResponse::Leases(all.leases.into_iter().map(|lease| lease.id).collect()))
        }
    })
}
