//! A client for one of the two compared servers, which normalizes the fields that may legitimately differ.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use futures::{StreamExt, stream};
use test_support::Deadline;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::accounts::TokenInterceptor;
use super::members::MemberIds;
use super::traffic::EtcdRequest;
use kube_store::internal::wire::etcdserverpb as pb;
use kube_store::internal::wire::v3electionpb::election_client::ElectionClient;
use kube_store::internal::wire::v3lockpb::lock_client::LockClient;
use pb::auth_client::AuthClient;
use pb::cluster_client::ClusterClient;
use pb::kv_client::KvClient;
use pb::lease_client::LeaseClient;
use pb::maintenance_client::MaintenanceClient;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// A server's normalized response to a request.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NormalizedResponse {
    /// The revision in the response header.
    pub(super) revision: Option<i64>,
    /// The whole response as text, or the error's code and message.
    pub(super) result: Result<String, String>,
}

/// The responses of each watch in order, by watch ID. -1 stands for responses to the whole stream.
pub(super) type WatchResponses = BTreeMap<i64, Vec<String>>;

/// A channel that adds the current auth token to each request.
type AuthedChannel = InterceptedService<Channel, TokenInterceptor>;

/// The sentinel key that is written as a barrier (fence): once its watch event arrives, all earlier writes
/// have been delivered. The random traffic never uses this key.
const FENCE: &[u8] = b"~fence";
/// The IDs of the permanent watch on the sentinel key `FENCE` and of a temporary watch. No other watch gets
/// these IDs.
const PERMANENT_FENCE_WATCH_ID: i64 = 1000;
const TEMPORARY_FENCE_WATCH_ID: i64 = 1001;
/// The number of consecutive writes to the sentinel key `FENCE`, enough that no random watch starts at a
/// later revision.
const FENCE_WRITES: usize = 3;

/// The gRPC clients and the watch stream for one of the two compared servers.
pub(super) struct NormalizingEtcdClient {
    address: String,
    is_ours: bool,
    pub(super) kv: KvClient<AuthedChannel>,
    lease: LeaseClient<AuthedChannel>,
    pub(super) maintenance: MaintenanceClient<AuthedChannel>,
    pub(super) cluster: ClusterClient<AuthedChannel>,
    pub(super) names: MemberIds,
    pub(super) lock: LockClient<AuthedChannel>,
    pub(super) election: ElectionClient<AuthedChannel>,
    health: HealthClient<AuthedChannel>,
    pub(super) auth: AuthClient<AuthedChannel>,
    pub(super) token: TokenInterceptor,
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
    reported: WatchResponses,
}

pub(super) fn answer<T: Debug>(
    result: Result<Response<T>, Status>,
    normalize: impl FnOnce(&mut T) -> Option<i64>,
) -> NormalizedResponse {
    match result {
        Ok(response) => {
            let mut message = response.into_inner();
            let revision = normalize(&mut message);
            NormalizedResponse { revision, result: Ok(format!("{message:?}")) }
        }
        Err(status) => NormalizedResponse {
            revision: None,
            result: Err(format!("{:?}: {}", status.code(), status.message())),
        },
    }
}

/// Normalizes the cluster ID, member ID and term to 0 or 1, since only their presence must match. Returns the
/// revision.
pub(super) fn header(header: &mut Option<pb::ResponseHeader>) -> Option<i64> {
    let header = header.as_mut()?;
    header.cluster_id = header.cluster_id.min(1);
    header.member_id = header.member_id.min(1);
    header.raft_term = header.raft_term.min(1);
    Some(header.revision)
}

/// Normalizes the remaining TTL, which depends on timing, and sorts the keys, which etcd returns unordered.
fn normalize_time_to_live(message: &mut pb::LeaseTimeToLiveResponse) -> Option<i64> {
    // The shortest granted TTL is an hour, so no run uses up half of it.
    if (message.granted_ttl / 2..=message.granted_ttl).contains(&message.ttl) {
        message.ttl = message.granted_ttl;
    }
    message.keys.sort();
    header(&mut message.header)
}

/// Clears the version, the sizes and the log indexes, which differ between the servers.
fn normalize_status(message: &mut pb::StatusResponse) -> Option<i64> {
    let pb::StatusResponse { errors, is_learner, header: head, .. } = std::mem::take(message);
    *message = pb::StatusResponse { errors, is_learner, header: head, ..Default::default() };
    header(&mut message.header)
}

fn normalize_leases(message: &mut pb::LeaseLeasesResponse) -> Option<i64> {
    message.leases.sort_by_key(|lease| lease.id);
    header(&mut message.header)
}

impl NormalizingEtcdClient {
    /// Connects to the real etcd.
    pub(super) async fn connect_etcd(endpoint: &str) -> Self {
        Self::connect(endpoint, false).await
    }

    /// Connects to this crate's server.
    pub(super) async fn connect_ours(endpoint: &str) -> Self {
        Self::connect(endpoint, true).await
    }

    async fn connect(endpoint: &str, is_ours: bool) -> Self {
        let channel = Channel::from_shared(endpoint.to_owned()).unwrap().connect().await.unwrap();
        let (requests, receiver) = mpsc::unbounded_channel();
        // The stream is established only with its first response, so send a request first.
        let fence = pb::WatchCreateRequest {
            key: FENCE.into(),
            watch_id: PERMANENT_FENCE_WATCH_ID,
            ..Default::default()
        };
        let union = RequestUnion::CreateRequest(fence);
        requests.send(pb::WatchRequest { request_union: Some(union) }).unwrap();
        let mut watches = WatchClient::new(channel.clone());
        let responses = watches.watch(UnboundedReceiverStream::new(receiver)).await.unwrap().into_inner();
        let token = TokenInterceptor::default();
        let authed = InterceptedService::new(channel, token.clone());
        let mut cluster = ClusterClient::new(authed.clone());
        let members = cluster.member_list(pb::MemberListRequest::default()).await.unwrap();
        let mut side = Self {
            address: endpoint.trim_start_matches("http://").to_owned(),
            is_ours,
            kv: KvClient::new(authed.clone()),
            maintenance: MaintenanceClient::new(authed.clone()),
            cluster,
            names: MemberIds::from_member_list(members.into_inner()),
            lock: LockClient::new(authed.clone()),
            election: ElectionClient::new(authed.clone()),
            health: HealthClient::new(authed.clone()),
            auth: AuthClient::new(authed.clone()),
            lease: LeaseClient::new(authed),
            token,
            requests,
            responses,
            reported: WatchResponses::new(),
        };
        side.read().await;
        side.reported.clear();
        side
    }

    pub(super) async fn call(&mut self, call: EtcdRequest) -> NormalizedResponse {
        match call {
            EtcdRequest::Range(request) => answer(self.kv.range(request).await, |m| header(&mut m.header)),
            EtcdRequest::Put(request) => answer(self.kv.put(request).await, |m| header(&mut m.header)),
            EtcdRequest::Delete(request) => {
                answer(self.kv.delete_range(request).await, |m| header(&mut m.header))
            }
            EtcdRequest::Txn(request) => answer(self.kv.txn(request).await, |m| header(&mut m.header)),
            EtcdRequest::Compact(request) => {
                answer(self.kv.compact(request).await, |m| header(&mut m.header))
            }
            EtcdRequest::Grant(request) => {
                answer(self.lease.lease_grant(request).await, |m| header(&mut m.header))
            }
            EtcdRequest::Revoke(request) => {
                answer(self.lease.lease_revoke(request).await, |m| header(&mut m.header))
            }
            EtcdRequest::KeepAlive(id) => answer(self.keep_alive(id).await, |m| header(&mut m.header)),
            EtcdRequest::TimeToLive(request) => {
                answer(self.lease.lease_time_to_live(request).await, normalize_time_to_live)
            }
            EtcdRequest::Leases => {
                answer(self.lease.lease_leases(pb::LeaseLeasesRequest {}).await, normalize_leases)
            }
            EtcdRequest::Membership(call) => self.membership(call).await,
            EtcdRequest::Contention(queue) => self.contend(queue).await,
            EtcdRequest::Health(service) => {
                let request = HealthCheckRequest { service: service.into() };
                answer(self.health.check(request).await, |_| None)
            }
            EtcdRequest::Hash => self.hash_all().await,
            EtcdRequest::Status => {
                answer(self.maintenance.status(pb::StatusRequest {}).await, normalize_status)
            }
            EtcdRequest::Alarm(request) => {
                // etcd 3.4 sends no header in alarm and defragment responses.
                answer(self.maintenance.alarm(request).await, |m| {
                    m.header = None;
                    None
                })
            }
            EtcdRequest::Defragment => {
                answer(self.maintenance.defragment(pb::DefragmentRequest {}).await, |m| {
                    m.header = None;
                    None
                })
            }
            EtcdRequest::Auth(account) => self.send_auth_op(account).await,
            EtcdRequest::CreateWatch(create) => {
                self.request(RequestUnion::CreateRequest(create));
                self.read_until(|response| response.created).await
            }
            EtcdRequest::CancelWatch(watch_id) => {
                self.request(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
                // Cancelling an unknown watch gets no response, so create and cancel another watch to know
                // that the request was handled.
                self.fence().await
            }
        }
    }

    async fn keep_alive(&mut self, id: i64) -> Result<Response<pb::LeaseKeepAliveResponse>, Status> {
        let requests = stream::iter([pb::LeaseKeepAliveRequest { id }]).chain(stream::pending());
        let mut responses = self.lease.lease_keep_alive(requests).await?.into_inner();
        Ok(Response::new(responses.message().await?.unwrap_or_default()))
    }

    /// Requests `HashKV` up to `revision` (0 for the current one). The response includes the compaction revision.
    pub(super) async fn hash(&mut self, revision: i64) -> NormalizedResponse {
        let hashed = self.maintenance.hash_kv(pb::HashKvRequest { revision }).await;
        answer(hashed, |m| {
            // Only newer etcd versions return the hashed revision.
            m.hash_revision = 0;
            header(&mut m.header)
        })
    }

    fn request(&mut self, union: RequestUnion) {
        self.requests.send(pb::WatchRequest { request_union: Some(union) }).unwrap();
    }

    /// Reads and records one watch response.
    async fn read(&mut self) -> pb::WatchResponse {
        let mut response = self.responses.message().await.unwrap().expect("the stream goes on");
        if [PERMANENT_FENCE_WATCH_ID, TEMPORARY_FENCE_WATCH_ID].contains(&response.watch_id) {
            return response;
        }
        // The order of watches within one revision is unspecified, so drop the sentinel key's events from all
        // watches but its own.
        response.events.retain(|event| event.kv.as_ref().is_none_or(|kv| kv.key != FENCE));
        if response.events.is_empty() && !response.created && !response.canceled {
            return response;
        }
        let items = self.reported.entry(response.watch_id).or_default();
        // Record single events: how etcd batches them depends on timing, and so does the header revision.
        items.extend(response.events.drain(..).map(|event| format!("{event:?}")));
        if response.created || response.canceled {
            header(&mut response.header);
            items.push(format!("{response:?}"));
        }
        response
    }

    async fn read_until(&mut self, is_done: impl Fn(&pb::WatchResponse) -> bool) -> NormalizedResponse {
        /// The timeout for reading a watch response. It never expires normally; if it does, the test reports
        /// what it received.
        const READ_TIMEOUT: Duration = Duration::from_secs(60);
        loop {
            let read = tokio::time::timeout(READ_TIMEOUT, self.read()).await;
            let response = read.unwrap_or_else(|_| {
                panic!("{} (ours: {}) says no more; told: {:?}", self.address, self.is_ours, self.reported)
            });
            if is_done(&response) {
                return NormalizedResponse { revision: None, result: Ok(format!("{response:?}")) };
            }
        }
    }

    /// Creates and cancels a watch, and reads until it is cancelled. Watch requests are handled in order, so
    /// all earlier ones are then complete.
    async fn fence(&mut self) -> NormalizedResponse {
        let watch_id = TEMPORARY_FENCE_WATCH_ID;
        let create = pb::WatchCreateRequest { key: FENCE.into(), watch_id, ..Default::default() };
        self.request(RequestUnion::CreateRequest(create));
        self.request(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
        self.read_until(|response| response.watch_id == watch_id && response.canceled).await;
        NormalizedResponse { revision: None, result: Ok(String::new()) }
    }

    /// Returns all watch responses since the last call, and the revision after writing the sentinel key that
    /// marks their end.
    ///
    /// A watch that is not lagging receives a revision only after all other watches have received the earlier
    /// ones. So the event of a sentinel key written while no watch lags arrives after all earlier events.
    /// This crate's server may serve one watch faster than another, but answers a progress request only once
    /// all watches have caught up; etcd does not guarantee that.
    pub(super) async fn take_watch_responses(&mut self) -> (WatchResponses, i64) {
        self.write_fences().await;
        self.wait_for_watches().await;
        let revision = self.write_fences().await;
        if self.is_ours {
            self.request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
            self.read_until(|response| response.watch_id == -1 && !response.canceled).await;
        }
        (std::mem::take(&mut self.reported), revision)
    }

    /// Writes the sentinel key `FENCE` several times, and reads until the last write's watch event arrives.
    async fn write_fences(&mut self) -> i64 {
        let mut revision = 0;
        for _ in 0..FENCE_WRITES {
            let put = pb::PutRequest { key: FENCE.into(), ..Default::default() };
            revision = self.kv.put(put).await.unwrap().into_inner().header.unwrap().revision;
        }
        let is_last = |event: &pb::Event| event.kv.as_ref().is_some_and(|kv| kv.mod_revision == revision);
        self.read_until(|response| {
            response.watch_id == PERMANENT_FENCE_WATCH_ID && response.events.iter().any(is_last)
        })
        .await;
        revision
    }

    /// Waits until no watch lags, reading meanwhile because an unread watch lags too. etcd catches up watches
    /// with a past start revision ten times a second, and a compaction cancels those that it has not reached.
    pub(super) async fn wait_for_watches(&mut self) {
        const SLOW_WATCHERS_METRIC: &str = "etcd_debugging_mvcc_slow_watcher_total ";
        let deadline = Deadline::start();
        loop {
            deadline.check();
            let (_, metrics) = crate::http_and_tls::get(&self.address, "/metrics").await;
            match metrics.lines().find_map(|line| line.strip_prefix(SLOW_WATCHERS_METRIC)) {
                None | Some("0") => return,
                Some(_) => {
                    let _ = tokio::time::timeout(Duration::from_millis(10), self.read()).await;
                }
            }
        }
    }
}
