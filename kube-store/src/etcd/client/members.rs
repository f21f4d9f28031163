//! Failover between the members of an etcd cluster.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use tonic::{Code, Status};

use super::connection::ReconnectingConnection;
use super::dialer::Dialer;
use super::{EtcdConfig, MemberChannel};
use crate::{Error, Result};

/// Routes requests to a member of the etcd cluster.
#[derive(Debug, Clone)]
pub(in crate::etcd) enum MemberRouter {
    /// A tonic channel that the caller provides and manages.
    External(tonic::transport::Channel),
    /// A shared connection to the current member. A request that finds it unavailable [fails
    /// over](MemberRouter::fail_over) to the next member for all requests.
    Members(Arc<Mutex<Arc<ReconnectingConnection>>>),
}

/// Whether the error is a transport failure or an unavailable member, so that another member may succeed.
pub(in crate::etcd) fn should_fail_over(status: &Status) -> bool {
    // Only transport errors have a source; a status from the server has none.
    status.code() == Code::Unavailable || std::error::Error::source(status).is_some()
}

impl MemberRouter {
    /// Connects to the first reachable member.
    pub(in crate::etcd) async fn connect(config: &EtcdConfig) -> Result<Self> {
        let connection = ReconnectingConnection::new(Dialer::new(config)?);
        connection
            .connected()
            .await
            .map_err(|status| Error::Unavailable { reason: status.message().to_owned() })?;
        Ok(Self::Members(Arc::new(Mutex::new(Arc::new(connection)))))
    }

    /// Returns a channel to the current member.
    pub(in crate::etcd) fn channel(&self) -> MemberChannel {
        match self {
            Self::External(channel) => MemberChannel::External(channel.clone()),
            Self::Members(current) => MemberChannel::Managed(Arc::clone(&current.lock())),
        }
    }

    /// Returns the number of members.
    fn member_count(&self) -> usize {
        if let Self::Members(current) = self { current.lock().dialer.endpoint_count() } else { 1 }
    }

    /// Switches from `member` to the next member, unless another request has already done so.
    pub(in crate::etcd) fn fail_over(&self, member: &MemberChannel) {
        let (Self::Members(current), MemberChannel::Managed(failed)) = (self, member) else { return };
        let mut current = current.lock();
        if Arc::ptr_eq(&current, failed) && failed.dialer.endpoint_count() > 1 {
            tracing::debug!("the etcd member is unavailable, failing over to the next endpoint");
            failed.dialer.rotate();
            *current = Arc::new(ReconnectingConnection::new(failed.dialer.clone()));
        }
    }

    /// Sends a read-only request, retrying on each member in turn until one responds.
    pub(in crate::etcd) async fn read<A: Message + Default>(
        &self,
        path: &'static str,
        message: Bytes,
    ) -> Result<A, Status> {
        let mut remaining = self.member_count();
        loop {
            remaining -= 1;
            match self.write(|member| member.unary(path, message.clone())).await {
                Err(status) if should_fail_over(&status) && remaining > 0 => {}
                result => return result,
            }
        }
    }

    /// Sends a request without retrying, because an unanswered write may have been applied.
    pub(in crate::etcd) async fn write<T, F: Future<Output = Result<T, Status>>>(
        &self,
        call: impl FnOnce(MemberChannel) -> F,
    ) -> Result<T, Status> {
        let member = self.channel();
        let result = call(member.clone()).await;
        if result.as_ref().is_err_and(should_fail_over) {
            self.fail_over(&member);
        }
        result
    }
}
