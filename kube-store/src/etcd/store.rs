//! The `Store` implementation backed by an etcd cluster, or any server with the etcd v3 API.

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

use super::client::{
    EtcdConfig, MemberChannel, MemberRouter, ProgressVerifier, ReadBatcher, TXN_PATH, encode_grpc_message,
    has_reliable_progress, range, should_fail_over,
};
use super::encode;
use super::r#gen::etcdserverpb as pb;
use crate::{
    Error, EventFilter, KeyRange, LeaseRequest, LeaseResponse, Maintenance, Precondition, RangeRequest,
    RangeResponse, Result, Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchProgress,
    WatchRequest, WatchResponse, WatchStream,
};
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;

/// The maximum size of a response message, which is unlimited.
const MAX_MESSAGE_BYTES: usize = usize::MAX;
const STATUS_PATH: &str = "/etcdserverpb.Maintenance/Status";
/// The time to wait for etcd to report its compaction revision.
const COMPACT_REVISION_TIMEOUT: Duration = Duration::from_secs(5);

/// A store backed by an etcd v3 cluster. Limits, retention and durability are the cluster's, so something has to
/// compact it, as an API server does. Each watch has its own stream on a shared connection; only the
/// connection buffers events, and etcd holds back what has not been read.
///
/// The client uses one member at a time and fails over when it stops responding or has no leader. Reads are retried
/// automatically. Writes are not, since they may have been applied; watches end and can be resumed from their last
/// revision. etcd before 3.4.31 and 3.5.13 sends progress notifications too early; there, each costs a read of the
/// watched keys. Concurrent single-key reads are batched.
///
/// etcd's errors carry less detail than this crate's, so some error fields are 0 or empty, and `compacted`, `watchers`
/// and `failure` of [`StoreStatus`] are unknown.
///
/// Requires the `etcd` feature.
#[derive(Debug, Clone)]
pub struct EtcdStore {
    router: MemberRouter,
    read_batcher: Arc<ReadBatcher>,
    pending_status: Arc<Mutex<Option<PendingStatusRequest>>>,
}

/// An in-flight Status request, shared for as long as a caller awaits it.
type PendingStatusRequest = WeakShared<BoxFuture<'static, Result<pb::StatusResponse, Status>>>;

impl EtcdStore {
    /// Connects to `endpoint`, such as `http://127.0.0.1:2379` or `unix:///run/etcd.sock`.
    pub async fn connect(endpoint: impl Into<String>) -> Result<Self> {
        Self::open(EtcdConfig::new([endpoint])).await
    }

    /// Connects to the first member that responds.
    pub async fn open(config: EtcdConfig) -> Result<Self> {
        Ok(Self {
            router: MemberRouter::connect(&config).await?,
            read_batcher: Arc::default(),
            pending_status: Arc::default(),
        })
    }

    /// Uses an existing gRPC channel.
    pub fn with_channel(channel: tonic::transport::Channel) -> Self {
        Self {
            router: MemberRouter::External(channel),
            read_batcher: Arc::default(),
            pending_status: Arc::default(),
        }
    }

    /// Converts a gRPC status to an error, fetching the compaction or current revision that the status omits.
    async fn status_to_error(&self, status: Status, context: ErrorContext) -> Error {
        match encode::error(&status, context.revision, context.lease) {
            Error::Compacted { .. } => match self.fetch_compact_revision().await {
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
        let is_single_key = matches!(request.range, KeyRange::Key(_)) && request.revision().is_none();
        let request = encode::range_request(request);
        if is_single_key {
            self.read_batcher.read(&self.router, request).await
        } else {
            range(&self.router, request).await
        }
    }

    /// Finds the compaction revision with a watch from revision 1, the only request for which etcd reports it.
    async fn fetch_compact_revision(&self) -> Result<Revision> {
        let request = WatchRequest::key(&b"\0"[..]).from_revision(1);
        let mut watch = self.open_watch(&request, &self.router.channel()).await?;
        match tokio::time::timeout(COMPACT_REVISION_TIMEOUT, watch.responses.message()).await {
            Ok(Ok(Some(response))) if response.compact_revision > 0 => Ok(response.compact_revision),
            // The revision is only a detail of an error that the caller gets anyway, so it may stay unknown.
            _ => Ok(0),
        }
    }

    /// Opens a stream with one watch, and waits for the server's `created` response.
    async fn open_watch(&self, request: &WatchRequest, member: &MemberChannel) -> Result<OpenedWatch> {
        let (sender, receiver) = mpsc::unbounded_channel();
        sender.send(encode::watch_request(request)).map_err(|_| Error::closed())?;
        let mut client = WatchClient::new(member.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
        let mut requests = Request::new(UnboundedReceiverStream::new(receiver));
        // Require a leader, because a partitioned member would silently deliver no events.
        requests.metadata_mut().insert("hasleader", AsciiMetadataValue::from_static("true"));

        let member_error = |status: Status| self.handle_member_error(&status, member);
        let mut responses = client.watch(requests).await.map_err(member_error)?.into_inner();
        let created = responses.message().await.map_err(member_error)?.ok_or_else(Error::closed)?;
        if created.canceled {
            return Err(cancelled(&created));
        }
        Ok(OpenedWatch { requests: sender, responses, header: created.header.unwrap_or_default() })
    }

    /// Returns the member's ID if its progress notifications are reliable. Concurrent watches share one Status
    /// request.
    async fn probe_progress_support(&self, member: &MemberChannel) -> Result<Option<u64>> {
        let pending = {
            let mut last = self.pending_status.lock();
            let pending = last.as_ref().and_then(WeakShared::upgrade).unwrap_or_else(|| {
                member.clone().unary(STATUS_PATH, encode_grpc_message(&pb::StatusRequest {})).boxed().shared()
            });
            *last = pending.downgrade();
            pending
        };

        match pending.await {
            Ok(status) if has_reliable_progress(&status.version) => {
                Ok(Some(status.header.unwrap_or_default().member_id))
            }
            Ok(_) => Ok(None),
            Err(status) if should_fail_over(&status) => Err(self.handle_member_error(&status, member)),
            // Treat progress notifications as unreliable if the server does not implement Status, or denies
            // it to this client.
            Err(_) => Ok(None),
        }
    }

    /// Converts a member's failure to `Unavailable`, and fails over if the member is unreachable.
    fn handle_member_error(&self, status: &Status, member: &MemberChannel) -> Error {
        if should_fail_over(status) {
            self.router.fail_over(member);
        }
        unavailable(status.clone())
    }
}

/// The details of a request that this crate's errors name and etcd's omit. Those that do not apply are 0.
#[derive(Debug, Default, Clone, Copy)]
struct ErrorContext {
    revision: Revision,
    lease: i64,
}

impl ErrorContext {
    fn for_revision(revision: Revision) -> Self {
        Self { revision, ..Self::default() }
    }

    fn for_lease(lease: i64) -> Self {
        Self { lease, ..Self::default() }
    }
}

/// A watch stream whose watch the server has confirmed.
struct OpenedWatch {
    responses: Streaming<pb::WatchResponse>,
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    /// The header of the `created` response.
    header: pb::ResponseHeader,
}

fn unavailable(status: Status) -> Error {
    Error::Unavailable { reason: encode::describe_status(&status) }
}

fn cancelled(response: &pb::WatchResponse) -> Error {
    match response.compact_revision {
        0 => encode::error(&Status::invalid_argument(&response.cancel_reason), 0, 0),
        compacted => Error::Compacted { compacted },
    }
}

/// Splits a response by revision. etcd may batch several revisions, but splits one only if fragmentation was
/// requested.
fn split_by_revision(response: pb::WatchResponse) -> VecDeque<WatchResponse> {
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

/// Returns a callback that sends a progress request to the server.
fn progress_requester(
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
) -> impl Fn() + Send + Sync + 'static {
    move || {
        let union = pb::watch_request::RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        // Ignore a failed send of the progress request: the watch stream may have ended.
        let _ = requests.send(pb::WatchRequest { request_union: Some(union) });
    }
}

/// The state of a watch stream from etcd.
struct EtcdWatch {
    store: EtcdStore,
    member: MemberChannel,
    /// Keeps the request stream open, because the server may end the watch when it closes.
    _requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    filter: EventFilter,
    /// Answers progress requests by reading the watched keys. Set only if the server's own progress
    /// notifications are unreliable.
    verifier: Option<ProgressVerifier<EtcdStore>>,
    /// All events up to this revision have been delivered.
    seen: Revision,
    ready: VecDeque<WatchResponse>,
    ended: bool,
}

impl EtcdWatch {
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
        let message = match &mut self.verifier {
            None => self.responses.message().await,
            Some(verifier) => tokio::select! {
                biased;
                message = self.responses.message() => message,
                reached = verifier.next_progress(self.seen) => {
                    self.seen = reached?;
                    self.ready.push_back(WatchResponse { revision: self.seen, events: Vec::new() });
                    return Ok(());
                }
            },
        };
        match message {
            Ok(Some(response)) if response.canceled => Err(cancelled(&response)),
            Ok(Some(response)) if self.verifier.is_none() => {
                self.ready = split_by_revision(response);
                Ok(())
            }
            Ok(Some(response)) => self.push_events(response),
            Ok(None) => Err(Error::closed()),
            Err(status) => Err(self.store.handle_member_error(&status, &self.member)),
        }
    }

    /// Buffers a response's events, checks their order, and drops the server's progress notifications.
    fn push_events(&mut self, response: pb::WatchResponse) -> Result<()> {
        for mut part in split_by_revision(response).into_iter().filter(|part| !part.events.is_empty()) {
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
        let context = request.revision().map(ErrorContext::for_revision).unwrap_or_default();
        match self.read(request).await {
            Ok(response) => Ok(encode::range_response(response, 0)),
            Err(status) => Err(Box::pin(self.status_to_error(status, context)).await),
        }
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        let context = first_lease(&request).map(ErrorContext::for_lease).unwrap_or_default();
        let request = encode_grpc_message(&encode::txn_request(request));
        match self.router.write(|member| member.unary::<pb::TxnResponse>(TXN_PATH, request)).await {
            Ok(response) => {
                let at = encode::revision(response.header.as_ref());
                Ok(encode::txn_response(response, at))
            }
            Err(status) => Err(Box::pin(self.status_to_error(status, context)).await),
        }
    }

    async fn watch(&self, mut request: WatchRequest) -> Result<WatchStream> {
        request.validate()?;

        // etcd reports a compacted start revision only after confirming the watch, so check it with a read
        // first. If a compaction happens in between, the stream reports it.
        if let Some(start) = request.start_revision.filter(|start| *start > 0) {
            match self.range(RangeRequest::key(&b"\0"[..]).count_only().at_revision(start)).await {
                Ok(_) | Err(Error::FutureRevision { .. }) => {}
                Err(error) => return Err(error),
            }
        }

        let member = self.router.channel();
        let reliable_member_id = self.probe_progress_support(&member).await?;
        // The verifier has to see every change of the watched keys, so in that case events are filtered here
        // instead of in etcd.
        let filter = request.filter;
        if reliable_member_id.is_none() {
            request.filter = EventFilter::default();
        }
        let OpenedWatch { requests, responses, header } = self.open_watch(&request, &member).await?;

        // Trust progress notifications only from the member that answered the Status request, because the
        // connection may have switched members since.
        let (verifier, progress) = if reliable_member_id == Some(header.member_id) {
            (None, WatchProgress::new(progress_requester(requests.clone())))
        } else {
            let (verifier, progress) = ProgressVerifier::new(self.clone(), request.range);
            (Some(verifier), progress)
        };

        let start = request.start_revision.filter(|start| *start > 0);
        let seen = start.map_or(header.revision, |start| start - 1);
        let state = EtcdWatch {
            store: self.clone(),
            member,
            _requests: requests,
            responses,
            filter,
            verifier,
            seen,
            ready: VecDeque::new(),
            ended: false,
        };
        Ok(WatchStream::new(header.revision, progress, stream::unfold(state, EtcdWatch::next)))
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        let request = pb::CompactionRequest { revision, physical: false };
        match self.router.write(|member| async move { KvClient::new(member).compact(request).await }).await {
            Ok(_) => Ok(()),
            Err(status) => Err(self.status_to_error(status, ErrorContext::for_revision(revision)).await),
        }
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        request.validate()?;
        let context = match request {
            LeaseRequest::Grant { id, .. }
            | LeaseRequest::Revoke { id }
            | LeaseRequest::KeepAlive { id }
            | LeaseRequest::TimeToLive { id } => ErrorContext::for_lease(id),
            LeaseRequest::List => ErrorContext::default(),
        };
        match self.router.write(|member| lease_call(member, request)).await {
            Ok(response) => response,
            Err(status) => Err(self.status_to_error(status, context).await),
        }
    }

    fn maintenance(&self) -> Option<&dyn Maintenance> {
        Some(self)
    }

    async fn head(&self) -> Result<Revision> {
        let result = self.read(RangeRequest::key(&b"\0"[..]).count_only()).await;
        result.map(|response| encode::revision(response.header.as_ref())).map_err(unavailable)
    }

    async fn status(&self) -> Result<StoreStatus> {
        let call = self.router.read(STATUS_PATH, encode_grpc_message(&pb::StatusRequest {}));
        let status: pb::StatusResponse = call.await.map_err(unavailable)?;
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

#[async_trait]
impl Maintenance for EtcdStore {
    /// Defragments only the current member, which may not respond to other requests meanwhile.
    async fn defragment(&self) -> Result<()> {
        let mut client = MaintenanceClient::new(self.router.channel());
        client.defragment(pb::DefragmentRequest {}).await.map(drop).map_err(unavailable)
    }
}

/// Returns the first lease that a put of the transaction uses. etcd's error for a missing lease does not name it.
fn first_lease(request: &TxnRequest) -> Option<i64> {
    request.success.iter().chain(&request.failure).find_map(|op| match op {
        crate::Op::Put(put) if put.lease != 0 => Some(put.lease),
        _ => None,
    })
}

fn from_seconds(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// Sends a lease request. The outer error is a failed call. The inner one is a missing lease, where etcd reports
/// that through the TTL of a successful response.
async fn lease_call(channel: MemberChannel, request: LeaseRequest) -> Result<Result<LeaseResponse>, Status> {
    let mut client = LeaseClient::new(channel);
    let missing = |id| Err(Precondition::LeaseNotFound(id).into());
    Ok(match request {
        LeaseRequest::Grant { id, ttl } => {
            // etcd counts whole seconds. Round up, so that the lease does not expire early.
            let seconds = if ttl.subsec_nanos() > 0 { ttl.as_secs() + 1 } else { ttl.as_secs() };
            let ttl = i64::try_from(seconds).unwrap_or(i64::MAX);
            let granted = client.lease_grant(pb::LeaseGrantRequest { ttl, id }).await?.into_inner();
            Ok(LeaseResponse::Granted { id: granted.id, ttl: from_seconds(granted.ttl) })
        }
        LeaseRequest::Revoke { id } => {
            let revoked = client.lease_revoke(pb::LeaseRevokeRequest { id }).await?.into_inner();
            Ok(LeaseResponse::Revoked { revision: encode::revision(revoked.header.as_ref()) })
        }
        LeaseRequest::KeepAlive { id } => {
            // Keep the request stream open until the response arrives, because some servers stop when it ends.
            let requests = stream::iter([pb::LeaseKeepAliveRequest { id }]).chain(stream::pending());
            let result = client.lease_keep_alive(requests).await?.into_inner().message().await?;
            match result {
                Some(renewed) if renewed.ttl > 0 => {
                    Ok(LeaseResponse::KeptAlive { id, ttl: from_seconds(renewed.ttl) })
                }
                _ => missing(id),
            }
        }
        LeaseRequest::TimeToLive { id } => {
            let request = pb::LeaseTimeToLiveRequest { id, keys: true };
            let left = client.lease_time_to_live(request).await?.into_inner();
            let granted = from_seconds(left.granted_ttl);
            let remaining = from_seconds(left.ttl);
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
