//! etcd's `Cluster` gRPC service, which manages members.

use tonic::{Request, Response, Status, async_trait};

use super::etcd_server::{EtcdServer, RpcResult};
use crate::etcd::r#gen::etcdserverpb as pb;

/// The URL schemes allowed in a member's peer URLs.
const SCHEMES: [&str; 4] = ["http", "https", "unix", "unixs"];

/// Validates a new member's peer URLs and sorts them, as etcd does.
fn sorted_urls(urls: &[String]) -> Result<Vec<String>, Status> {
    let mut urls: Vec<_> = urls.iter().map(|url| url.trim().to_owned()).collect();
    urls.sort_unstable();
    check_urls(&urls)?;
    Ok(urls)
}

fn check_urls(urls: &[String]) -> Result<(), Status> {
    if urls.is_empty() || !urls.iter().all(|url| is_peer_url(url)) {
        return Err(Status::invalid_argument("etcdserver: given member URLs are invalid"));
    }
    Ok(())
}

/// Whether `url` has the form `scheme://host:port`, with an allowed scheme.
fn is_peer_url(url: &str) -> bool {
    let Some((scheme, address)) = url.split_once("://") else { return false };
    let Some((host, port)) = address.rsplit_once(':') else { return false };
    SCHEMES.contains(&scheme) && !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok()
}

impl EtcdServer {
    /// Returns the response header for the `Cluster` service, which has no revision, as in etcd.
    fn member_header(&self) -> Option<pb::ResponseHeader> {
        self.group.header_fields().header(0)
    }
}

#[async_trait]
impl pb::cluster_server::Cluster for EtcdServer {
    async fn member_add(&self, request: Request<pb::MemberAddRequest>) -> RpcResult<pb::MemberAddResponse> {
        let request = self.authorize_admin(request).await?;
        let urls = sorted_urls(&request.peer_ur_ls)?;
        let member = Some(self.group.add(urls, request.is_learner).await?);
        let header = self.member_header();
        let members = self.group.members();
        Ok(Response::new(pb::MemberAddResponse { header, member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> RpcResult<pb::MemberRemoveResponse> {
        let request = self.authorize_admin(request).await?;
        self.group.remove(request.id).await?;
        let header = self.member_header();
        let members = self.group.members();
        Ok(Response::new(pb::MemberRemoveResponse { header, members }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> RpcResult<pb::MemberUpdateResponse> {
        let request = self.authorize_admin(request).await?;
        check_urls(&request.peer_ur_ls)?;
        self.group.update(request.id, request.peer_ur_ls).await?;
        let header = self.member_header();
        let members = self.group.members();
        Ok(Response::new(pb::MemberUpdateResponse { header, members }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> RpcResult<pb::MemberListResponse> {
        self.caller(&request).await?.require_user()?;
        let members = if request.into_inner().linearizable {
            self.group.members_linearizable().await.map_err(super::convert::status)?
        } else {
            self.group.members()
        };
        Ok(Response::new(pb::MemberListResponse { header: self.member_header(), members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> RpcResult<pb::MemberPromoteResponse> {
        let request = self.authorize_admin(request).await?;
        self.group.promote(request.id).await?;
        self.metrics.promoted.add(1);
        let header = self.member_header();
        let members = self.group.members();
        Ok(Response::new(pb::MemberPromoteResponse { header, members }))
    }
}
