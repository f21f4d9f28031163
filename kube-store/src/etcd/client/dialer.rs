//! Dials the etcd endpoints round-robin until one accepts.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tonic::Status;
use tonic::codegen::http::uri::{Parts, Uri};

use super::EtcdConfig;
use super::batch::coalesce_writes;
use crate::net::byte_stream::AsyncByteStream;
use crate::net::dial::DialTarget;
use crate::{Error, Result};

/// Connects to the first reachable endpoint, starting with the preferred one. Clones share that preference.
#[derive(Clone)]
pub(super) struct Dialer {
    targets: Arc<[(String, DialTarget)]>,
    /// The URI origin used for all members. etcd checks the client's certificate identity only if the scheme
    /// is `https`.
    origin: Uri,
    next: Arc<AtomicUsize>,
    connect_timeout: Duration,
}

impl Dialer {
    pub(super) fn new(config: &EtcdConfig) -> Result<Self> {
        let tls = config.tls()?;
        let mut targets = Vec::with_capacity(config.endpoints.len());
        for url in &config.endpoints {
            let target = DialTarget::new(url, tls.clone())?.with_dialer(config.dialer.clone());
            targets.push((url.clone(), target));
        }

        let Some((url, first)) = targets.first() else {
            return Err(Error::Unavailable { reason: "no etcd endpoints configured".to_owned() });
        };
        let scheme = if url.starts_with("https") || url.starts_with("unixs") { "https" } else { "http" };
        let origin = Uri::try_from(format!("{scheme}://{}", first.authority()))
            .map_err(|error| Error::Unavailable { reason: format!("{url}: {error}") })?;

        Ok(Self {
            targets: targets.into(),
            origin,
            next: Arc::default(),
            connect_timeout: config.connect_timeout,
        })
    }

    /// Returns the number of endpoints.
    pub(super) fn endpoint_count(&self) -> usize {
        self.targets.len()
    }

    /// Makes the next endpoint the preferred one.
    pub(super) fn rotate(&self) {
        self.next.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the absolute URI for a request path.
    pub(super) fn absolute_uri(&self, path: &Uri) -> Result<Uri, Status> {
        let mut parts = Parts::from(self.origin.clone());
        parts.path_and_query = path.path_and_query().cloned();
        Uri::from_parts(parts).map_err(|error| Status::internal(error.to_string()))
    }

    /// Tries each endpoint once, and prefers the one that accepts from then on. The error lists all failures.
    pub(super) async fn connect(self) -> io::Result<Box<dyn AsyncByteStream>> {
        let first = self.next.load(Ordering::Relaxed);
        let count = self.targets.len();
        let mut reasons = Vec::new();
        for at in first..first + count {
            let Some((url, target)) = self.targets.get(at % count) else { break };
            let connected = tokio::time::timeout(self.connect_timeout, target.clone().connect()).await;
            match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(connection) => {
                    self.next.store(at % count, Ordering::Relaxed);
                    return Ok(coalesce_writes(connection));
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
