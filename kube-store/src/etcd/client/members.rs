//! The way to one member of several.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use tonic::{Code, Status};

use super::dialer::Dialer;
use super::line::Line;
use super::{Channel, EtcdConfig};
use crate::{Error, Result};

/// How calls reach the cluster.
#[derive(Debug, Clone)]
pub(in crate::etcd) enum Way {
    /// By a connection that somebody else takes care of.
    Given(tonic::transport::Channel),
    /// By one to a member that answers. Who finds that it does not [leaves](Way::leave) it, and everybody asks the next from then on.
    Members(Arc<Mutex<Arc<Line>>>),
}

/// Whether a failure is of the way or of the member, so that another member may answer.
pub(in crate::etcd) fn is_lost(status: &Status) -> bool {
    // What a server says has no cause that is known here.
    status.code() == Code::Unavailable || std::error::Error::source(status).is_some()
}

impl Way {
    /// Connects to the first member that answers.
    pub(in crate::etcd) async fn connect(config: &EtcdConfig) -> Result<Self> {
        let line = Line::new(Dialer::new(config)?);
        line.connected()
            .await
            .map_err(|status| Error::Unavailable { reason: status.message().to_owned() })?;
        Ok(Self::Members(Arc::new(Mutex::new(Arc::new(line)))))
    }

    /// Whom to ask.
    pub(in crate::etcd) fn member(&self) -> Channel {
        match self {
            Self::Given(channel) => Channel::Given(channel.clone()),
            Self::Members(current) => Channel::Own(Arc::clone(&current.lock())),
        }
    }

    /// How many there are.
    fn count(&self) -> usize {
        if let Self::Members(current) = self { current.lock().dialer.count() } else { 1 }
    }

    /// Asks another member from now on, unless somebody saw to that already.
    pub(in crate::etcd) fn leave(&self, member: &Channel) {
        let (Self::Members(current), Channel::Own(left)) = (self, member) else { return };
        let mut current = current.lock();
        if Arc::ptr_eq(&current, left) && left.dialer.count() > 1 {
            left.dialer.pass();
            *current = Arc::new(Line::new(left.dialer.clone()));
        }
    }

    /// Asks one member after another until one answers: for what changes nothing.
    pub(in crate::etcd) async fn read<A: Message + Default>(
        &self,
        path: &'static str,
        message: Bytes,
    ) -> Result<A, Status> {
        let mut left = self.count();
        loop {
            left -= 1;
            match self.write(|member| member.ask(path, message.clone())).await {
                Err(status) if is_lost(&status) && left > 0 => {}
                answer => return answer,
            }
        }
    }

    /// Asks once: nobody knows whether a write that was not answered has happened.
    pub(in crate::etcd) async fn write<T, F: Future<Output = Result<T, Status>>>(
        &self,
        call: impl FnOnce(Channel) -> F,
    ) -> Result<T, Status> {
        let member = self.member();
        let answer = call(member.clone()).await;
        if answer.as_ref().is_err_and(is_lost) {
            self.leave(&member);
        }
        answer
    }
}
