//! Connects to the first of the members that accepts, beginning with the one whose turn it is.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tonic::Status;
use tonic::codegen::http::uri::{Parts, Uri};

use super::EtcdConfig;
use super::batch::batched;
use crate::etcd::dial::{Io, Target};
use crate::{Error, Result};

/// See the module.
#[derive(Clone)]
pub(super) struct Dialer {
    targets: Arc<[(String, Target)]>,
    /// What members are called, whichever it is. etcd only asks who a client is where the scheme speaks of TLS.
    origin: Uri,
    next: Arc<AtomicUsize>,
    patience: Duration,
}

impl Dialer {
    pub(super) fn new(config: &EtcdConfig) -> Result<Self> {
        let tls = config.tls()?;
        let target = |url: &String| Ok((url.clone(), Target::new(url, tls.clone())?));
        let targets: Arc<[_]> = config.endpoints.iter().map(target).collect::<Result<_>>()?;
        let wrong = |reason| Error::Unavailable { reason };
        let (url, first) = targets.first().ok_or_else(|| wrong("no etcd endpoints configured".to_owned()))?;
        let scheme = if url.starts_with("https") || url.starts_with("unixs") { "https" } else { "http" };
        let origin = Uri::try_from(format!("{scheme}://{}", first.authority()));
        let origin = origin.map_err(|error| wrong(format!("{url}: {error}")))?;
        Ok(Self { targets, origin, next: Arc::default(), patience: config.connect_timeout })
    }

    /// How many members there are.
    pub(super) fn count(&self) -> usize {
        self.targets.len()
    }

    /// Begins with the next member from now on.
    pub(super) fn pass(&self) {
        self.next.fetch_add(1, Ordering::Relaxed);
    }

    /// The whole address of a path.
    pub(super) fn address(&self, path: &Uri) -> Result<Uri, Status> {
        let mut parts = Parts::from(self.origin.clone());
        parts.path_and_query = path.path_and_query().cloned();
        Uri::from_parts(parts).map_err(|error| Status::internal(error.to_string()))
    }

    pub(super) async fn connect(self) -> io::Result<Box<dyn Io>> {
        let (first, count) = (self.next.load(Ordering::Relaxed), self.targets.len());
        let mut reasons = Vec::new();
        for at in first..first + count {
            let Some((url, target)) = self.targets.get(at % count) else { break };
            let connected = tokio::time::timeout(self.patience, target.clone().connect()).await;
            match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(connection) => {
                    self.next.store(at % count, Ordering::Relaxed);
                    return Ok(batched(connection));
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
