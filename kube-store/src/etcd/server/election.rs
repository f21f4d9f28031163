//! etcd's `Election` gRPC service.

use std::pin::Pin;

use bytes::Bytes;
use futures::Stream;
use tonic::{Request, Response, Status, async_trait};

use super::convert;
use super::etcd_server::{EtcdServer, RpcResult};
use super::waiters::{ImpersonatingKvClient, LockWaiterKey, queue_prefix};
use crate::etcd::r#gen::etcdserverpb as keys;
use crate::etcd::r#gen::v3electionpb as pb;
use crate::{EventKind, WatchRequest, WatchStream};
use keys::request_op::Request as Op;

fn not_leader() -> Status {
    Status::unknown("election: not leader")
}

/// Returns the leader key, which Proclaim and Resign requests must provide.
fn require_leader_key(leader: Option<pb::LeaderKey>) -> Result<pb::LeaderKey, Status> {
    leader.ok_or_else(|| Status::unknown("\"leader\" field must be provided"))
}

impl ImpersonatingKvClient {
    async fn proclaim(
        &self,
        leader: pb::LeaderKey,
        value: Bytes,
    ) -> Result<Option<keys::ResponseHeader>, Status> {
        let pb::LeaderKey { key, rev, lease, .. } = leader;
        let put = keys::PutRequest { key: key.clone(), value, lease, ..keys::PutRequest::default() };
        match self.if_created(key, rev, Op::RequestPut(put)).await? {
            (header, true) => Ok(header),
            (_, false) => Err(not_leader()),
        }
    }

    /// Updates the value of a candidate that campaigns again with a different one.
    async fn update_candidate_value(
        &self,
        leader: &pb::LeaderKey,
        entry: &LockWaiterKey,
        value: Bytes,
    ) -> Result<(), Status> {
        match &entry.existing {
            Some(found) if found.value != value => self.proclaim(leader.clone(), value).await.map(drop),
            _ => Ok(()),
        }
    }
}

#[async_trait]
impl pb::election_server::Election for EtcdServer {
    type ObserveStream = Pin<Box<dyn Stream<Item = Result<pb::LeaderResponse, Status>> + Send>>;

    /// Responds once the caller is elected. Leadership lasts until its lease expires or it resigns.
    async fn campaign(&self, request: Request<pb::CampaignRequest>) -> RpcResult<pb::CampaignResponse> {
        let (caller, pb::CampaignRequest { name, lease, value }) =
            ImpersonatingKvClient::from_request(self, request);
        let entry = caller.enqueue(&name, lease, value.clone()).await?;
        let cleanup = caller.cleanup_guard(&entry);
        let leader = pb::LeaderKey {
            name: name.clone(),
            key: entry.key.clone(),
            rev: entry.revision,
            lease: entry.lease,
        };
        caller.update_candidate_value(&leader, &entry, value).await?;
        caller.wait_for_predecessors(&name, entry.revision).await?;
        cleanup.cancel();
        Ok(Response::new(pb::CampaignResponse { header: entry.header, leader: Some(leader) }))
    }

    async fn proclaim(&self, request: Request<pb::ProclaimRequest>) -> RpcResult<pb::ProclaimResponse> {
        let (caller, request) = ImpersonatingKvClient::from_request(self, request);
        let header = caller.proclaim(require_leader_key(request.leader)?, request.value).await?;
        Ok(Response::new(pb::ProclaimResponse { header }))
    }

    async fn leader(&self, request: Request<pb::LeaderRequest>) -> RpcResult<pb::LeaderResponse> {
        let (caller, request) = ImpersonatingKvClient::from_request(self, request);
        match caller.first_waiter(&request.name).await? {
            (header, kv @ Some(_)) => Ok(Response::new(pb::LeaderResponse { header, kv })),
            (_, None) => Err(Status::unknown("election: no leader")),
        }
    }

    async fn observe(&self, request: Request<pb::LeaderRequest>) -> RpcResult<Self::ObserveStream> {
        let (caller, request) = ImpersonatingKvClient::from_request(self, request);
        let observer = ElectionObserver { caller, name: request.name, leader_watch: None };
        let responses = futures::stream::try_unfold(observer, |mut observer| async {
            let response = observer.next_response().await?;
            Ok(Some((response, observer)))
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn resign(&self, request: Request<pb::ResignRequest>) -> RpcResult<pb::ResignResponse> {
        let (caller, request) = ImpersonatingKvClient::from_request(self, request);
        let pb::LeaderKey { key, rev, .. } = require_leader_key(request.leader)?;
        let delete = keys::DeleteRangeRequest { key: key.clone(), ..keys::DeleteRangeRequest::default() };
        let (header, _) = caller.if_created(key, rev, Op::RequestDeleteRange(delete)).await?;
        Ok(Response::new(pb::ResignResponse { header }))
    }
}

/// The state of an Observe stream on one election.
struct ElectionObserver {
    caller: ImpersonatingKvClient,
    name: Bytes,
    /// The watch on the current leader's key.
    leader_watch: Option<WatchStream>,
}

impl ElectionObserver {
    /// Waits for the leader's next proclaimed value, or for the next leader.
    async fn next_response(&mut self) -> Result<pb::LeaderResponse, Status> {
        loop {
            match &mut self.leader_watch {
                None => return self.wait_for_leader().await,
                Some(changes) => {
                    let Some(event) = self.caller.next_response(changes).await?.events.pop() else {
                        continue;
                    };
                    match event.kind {
                        EventKind::Put => return Ok(self.leader_response(convert::key_value(event.kv))),
                        EventKind::Delete => self.leader_watch = None,
                    }
                }
            }
        }
    }

    /// Waits until the election has a leader, and starts watching its key.
    async fn wait_for_leader(&mut self) -> Result<pb::LeaderResponse, Status> {
        loop {
            let (header, kv) = self.caller.first_waiter(&self.name).await?;
            let now = header.as_ref().map_or(0, |header| header.revision);
            if let Some(kv) = kv {
                self.leader_watch =
                    Some(self.caller.watch_after(WatchRequest::key(kv.key.clone()), now).await?);
                return Ok(pb::LeaderResponse { header, kv: Some(kv) });
            }
            let mut candidates =
                self.caller.watch_after(WatchRequest::prefix(queue_prefix(&self.name)), now).await?;
            self.caller.next_response(&mut candidates).await?;
        }
    }

    fn leader_response(&self, kv: keys::KeyValue) -> pb::LeaderResponse {
        pb::LeaderResponse { header: self.caller.header(kv.mod_revision), kv: Some(kv) }
    }
}
