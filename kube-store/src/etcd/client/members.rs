//! The way to one member of several.

use std::fmt;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tonic::codegen::{Service, http};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::EtcdConfig;
use super::batch::batched;
use crate::etcd::dial::{Io, Target};
use crate::{Error, Result};

/// How often a connection that is waited on is asked whether it is alive, and how long it may take to say so. etcd hangs up on clients that
/// ask more often than every 5 s.
const ALIVE: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(10)];

/// How calls reach the cluster.
#[derive(Debug, Clone)]
pub(in crate::etcd) enum Way {
    /// By a connection that somebody else takes care of.
    Given(Channel),
    /// By one to a member that answers.
    Members(Arc<Members>),
}

/// Members of which one is asked. Who finds that it does not answer [leaves](Way::leave) it, and everybody asks the next from then on.
#[derive(Debug)]
pub(in crate::etcd) struct Members {
    endpoint: Endpoint,
    dialer: Dialer,
    current: Mutex<Member>,
}

/// The member of the moment.
#[derive(Debug, Clone)]
pub(in crate::etcd) struct Member {
    /// How many were left before it.
    turn: u64,
    pub(in crate::etcd) channel: Channel,
}

/// Whether a failure is of the way or of the member, so that another member may answer.
pub(in crate::etcd) fn is_lost(status: &Status) -> bool {
    // What a server says has no cause that is known here.
    status.code() == Code::Unavailable || std::error::Error::source(status).is_some()
}

impl Way {
    /// Connects to the first member that answers.
    pub(in crate::etcd) async fn connect(config: &EtcdConfig) -> Result<Self> {
        let dialer = Dialer::new(config)?;
        let endpoint = dialer.endpoint()?.http2_keep_alive_interval(ALIVE[0]).keep_alive_timeout(ALIVE[1]);
        let channel = endpoint.connect_with_connector(dialer.clone()).await.map_err(unreachable)?;
        let current = Mutex::new(Member { turn: 0, channel });
        Ok(Self::Members(Arc::new(Members { endpoint, dialer, current })))
    }

    /// Whom to ask.
    pub(in crate::etcd) fn member(&self) -> Member {
        match self {
            Self::Given(channel) => Member { turn: 0, channel: channel.clone() },
            Self::Members(members) => members.current.lock().clone(),
        }
    }

    /// How many there are.
    fn count(&self) -> usize {
        if let Self::Members(members) = self { members.dialer.targets.len() } else { 1 }
    }

    /// Asks another member from now on, unless somebody saw to that already.
    pub(in crate::etcd) fn leave(&self, member: &Member) {
        let Self::Members(members) = self else { return };
        let mut current = members.current.lock();
        if current.turn == member.turn && members.dialer.targets.len() > 1 {
            members.dialer.next.fetch_add(1, Ordering::Relaxed);
            let channel = members.endpoint.connect_with_connector_lazy(members.dialer.clone());
            *current = Member { turn: member.turn + 1, channel };
        }
    }

    /// Asks one member after another until one answers: for what changes nothing.
    pub(in crate::etcd) async fn read<T>(
        &self,
        call: impl Fn(Channel) -> BoxFuture<'static, Result<T, Status>> + Send + Sync,
    ) -> Result<T, Status> {
        let mut left = self.count();
        loop {
            let member = self.member();
            match call(member.channel.clone()).await {
                Err(status) if is_lost(&status) => {
                    self.leave(&member);
                    left -= 1;
                    if left == 0 {
                        return Err(status);
                    }
                }
                answer => return answer,
            }
        }
    }

    /// Asks once: nobody knows whether a write that was not answered has happened.
    pub(in crate::etcd) async fn write<T>(
        &self,
        call: impl FnOnce(Channel) -> BoxFuture<'static, Result<T, Status>> + Send,
    ) -> Result<T, Status> {
        let member = self.member();
        let answer = call(member.channel.clone()).await;
        if answer.as_ref().is_err_and(is_lost) {
            self.leave(&member);
        }
        answer
    }
}

/// Connects to the first of the members that accepts, beginning with the one whose turn it is.
#[derive(Clone)]
struct Dialer {
    targets: Arc<[(String, Target)]>,
    next: Arc<AtomicUsize>,
    patience: Duration,
}

impl Dialer {
    fn new(config: &EtcdConfig) -> Result<Self> {
        let tls = config.tls()?;
        let target = |url: &String| Ok((url.clone(), Target::new(url, tls.clone())?));
        let targets: Arc<[_]> = config.endpoints.iter().map(target).collect::<Result<_>>()?;
        Ok(Self { targets, next: Arc::default(), patience: config.connect_timeout })
    }

    /// What members are called, whichever it is. TLS is the dialer's, but etcd only asks who a client is where the scheme speaks of it.
    fn endpoint(&self) -> Result<Endpoint> {
        let none = || Error::Unavailable { reason: "no URL of an etcd server".to_owned() };
        let (url, target) = self.targets.first().ok_or_else(none)?;
        let named = |scheme: &str| format!("{scheme}://{}", target.authority());
        let endpoint = Endpoint::from_shared(named("http")).map_err(unreachable)?;
        let is_secret = url.starts_with("https") || url.starts_with("unixs");
        let origin = named(if is_secret { "https" } else { "http" });
        let origin =
            http::Uri::try_from(origin).map_err(|error| Error::Unavailable { reason: error.to_string() })?;
        Ok(endpoint.origin(origin))
    }

    async fn connect(self) -> io::Result<TokioIo<Box<dyn Io>>> {
        let (first, count) = (self.next.load(Ordering::Relaxed), self.targets.len());
        let mut reasons = Vec::new();
        for at in first..first + count {
            let Some((url, target)) = self.targets.get(at % count) else { break };
            let connected = tokio::time::timeout(self.patience, target.clone().connect()).await;
            match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(connection) => {
                    self.next.store(at % count, Ordering::Relaxed);
                    return Ok(TokioIo::new(batched(connection)));
                }
                Err(error) => reasons.push(format!("{url}: {error}")),
            }
        }
        Err(io::Error::other(reasons.join(", ")))
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.targets.iter().map(|(url, _)| url)).finish()
    }
}

impl Service<http::Uri> for Dialer {
    type Response = TokioIo<Box<dyn Io>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        Box::pin(self.clone().connect())
    }
}

/// An error with its causes: the first says only that there is no connection.
fn unreachable(error: impl std::error::Error) -> Error {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    let reason = format!("{error}{}", causes.map(|cause| format!(": {cause}")).collect::<String>());
    Error::Unavailable { reason }
}
