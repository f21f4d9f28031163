//! etcd's `Lease` gRPC service.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use tonic::{Request, Response, Status, Streaming, async_trait};

use super::alarm::SpaceUsage;
use super::auth::{KeyAccess, StreamCredentials};
use super::convert;
use super::etcd_server::{EtcdServer, RpcResult, no_leader, response_mismatch};
use super::group::ClusterMembership;
use crate::etcd::r#gen::etcdserverpb as pb;
use crate::{Error, LeaseRequest, LeaseResponse, Precondition};

/// The minimum lease TTL in seconds, which etcd derives from its default election timeout.
const MIN_TTL: u64 = 2;

impl EtcdServer {
    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse, Status> {
        self.store.lease(request).await.map_err(convert::status)
    }

    async fn keep_alive(&self, id: i64) -> Result<pb::LeaseKeepAliveResponse, Status> {
        let header = self.header().await?;
        let ttl = match self.store.lease(LeaseRequest::KeepAlive { id }).await {
            Ok(LeaseResponse::KeptAlive { ttl, .. }) => {
                self.metrics.leases_renewed.add(1);
                seconds(ttl)
            }
            // etcd reports a missing lease with a TTL of 0.
            Err(Error::Precondition(Precondition::LeaseNotFound(_))) => 0,
            Ok(_) => return Err(response_mismatch()),
            Err(error) => return Err(convert::status(error)),
        };
        Ok(pb::LeaseKeepAliveResponse { header, id, ttl })
    }
}

type KeepAliveStream = Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

/// Wraps a keep-alive stream so that it fails once the cluster has had no leader for some time.
fn until_leaderless(
    group: ClusterMembership,
    responses: impl Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send + 'static,
) -> KeepAliveStream {
    let lost = stream::once(async move {
        group.wait_until_leaderless().await;
        Some(Err(no_leader()))
    });

    // `select` ends only when both streams have ended. So `None` marks the end of the responses, and `scan`
    // stops there.
    let responses = responses.map(Some).chain(stream::iter([None]));
    Box::pin(stream::select(responses, lost).scan((), |(), response| std::future::ready(response)))
}

/// Converts a duration to a TTL in whole seconds.
pub(super) fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

#[async_trait]
impl pb::lease_server::Lease for EtcdServer {
    type LeaseKeepAliveStream = KeepAliveStream;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> RpcResult<pb::LeaseGrantResponse> {
        self.caller(&request).await?.require_user()?;
        self.alarms.check(SpaceUsage::Grows).await?;

        let request = request.into_inner();
        // A TTL below the minimum is raised to it, as in etcd.
        let ttl = Duration::from_secs(u64::try_from(request.ttl).unwrap_or(0).max(MIN_TTL));
        match self.lease(LeaseRequest::Grant { id: request.id, ttl }).await? {
            LeaseResponse::Granted { id, ttl } => {
                self.metrics.leases_granted.add(1);
                self.metrics.lease_ttls.observe(u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX));
                let header = self.header().await?;
                let ttl = seconds(ttl);
                Ok(Response::new(pb::LeaseGrantResponse { header, id, ttl, error: String::new() }))
            }
            _ => Err(response_mismatch()),
        }
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> RpcResult<pb::LeaseRevokeResponse> {
        let caller = self.caller(&request).await?;
        let id = request.into_inner().id;
        self.auth.require_lease(&caller, KeyAccess::Write, id).await?;
        match self.lease(LeaseRequest::Revoke { id }).await? {
            LeaseResponse::Revoked { revision } => {
                self.metrics.leases_revoked.add(1);
                Ok(Response::new(pb::LeaseRevokeResponse {
                    header: self.group.header_fields().header(revision),
                }))
            }
            _ => Err(response_mismatch()),
        }
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> RpcResult<Self::LeaseKeepAliveStream> {
        let credentials = StreamCredentials::new(self, &request);
        let caller = Arc::new(credentials.caller().await?);
        caller.require_user()?;

        let server = self.clone();
        let requires_leader = credentials.requires_leader();
        let responses = request.into_inner().then(move |request| {
            let server = server.clone();
            let credentials = credentials.clone();
            let caller = caller.clone();
            async move {
                // The user may have been deleted since the stream was opened.
                credentials.refresh_caller(&caller).await?.require_user()?;
                if requires_leader && !server.group.has_leader() {
                    return Err(no_leader());
                }
                server.keep_alive(request?.id).await
            }
        });

        let responses = responses.take_until(self.shutdown.clone().cancelled_owned());
        if requires_leader {
            Ok(Response::new(until_leaderless(self.group.clone(), responses)))
        } else {
            Ok(Response::new(Box::pin(responses)))
        }
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> RpcResult<pb::LeaseTimeToLiveResponse> {
        let caller = self.caller(&request).await?;
        caller.require_user()?;
        let request = request.into_inner();
        if request.keys {
            self.auth.require_lease(&caller, KeyAccess::Read, request.id).await?;
        }
        let header = self.header().await?;
        let mut response =
            pb::LeaseTimeToLiveResponse { header, id: request.id, ttl: -1, ..Default::default() };
        match self.store.lease(LeaseRequest::TimeToLive { id: request.id }).await {
            Ok(LeaseResponse::TimeToLive { granted, remaining, keys, .. }) => {
                response.ttl = seconds(remaining);
                response.granted_ttl = seconds(granted);
                response.keys = if request.keys { keys } else { Vec::new() };
            }
            // etcd reports a missing lease with a TTL of -1.
            Err(Error::Precondition(Precondition::LeaseNotFound(_))) => {}
            Ok(_) => return Err(response_mismatch()),
            Err(error) => return Err(convert::status(error)),
        }
        Ok(Response::new(response))
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> RpcResult<pb::LeaseLeasesResponse> {
        self.caller(&request).await?.require_user()?;
        match self.lease(LeaseRequest::List).await? {
            LeaseResponse::Leases(ids) => {
                let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
                Ok(Response::new(pb::LeaseLeasesResponse { header: self.header().await?, leases }))
            }
            _ => Err(response_mismatch()),
        }
    }
}
