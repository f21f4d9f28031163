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
    endpoints: Arc<[Endpoint]>,
    /// The URI origin used for all members. etcd checks the client's certificate identity only if the scheme
    /// is `https`.
    origin: Uri,
    /// The index of the endpoint that is tried first, modulo the number of endpoints.
    preferred: Arc<AtomicUsize>,
    connect_timeout: Duration,
}

struct Endpoint {
    url: String,
    target: DialTarget,
}

/// The failure of one connection attempt.
#[derive(Debug)]
struct EndpointFailure {
    url: String,
    error: io::Error,
}

/// No endpoint has accepted a connection. The message lists all failures, because none is the only cause.
#[derive(Debug)]
struct AllEndpointsFailed(Vec<EndpointFailure>);

impl fmt::Display for AllEndpointsFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, EndpointFailure { url, error }) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str(", ")?;
            }
            write!(f, "{url}: {error}")?;
        }
        Ok(())
    }
}

impl std::error::Error for AllEndpointsFailed {}

impl Dialer {
    pub(super) fn new(config: &EtcdConfig) -> Result<Self> {
        let tls = config.tls()?;
        let mut endpoints = Vec::with_capacity(config.endpoints.len());
        for url in &config.endpoints {
            let target = DialTarget::new(url, tls.clone())?.with_dialer(config.dialer.clone());
            endpoints.push(Endpoint { url: url.clone(), target });
        }

        let Some(Endpoint { url, target }) = endpoints.first() else {
            return Err(Error::Unavailable { reason: "no etcd endpoints configured".to_owned() });
        };
        let scheme = if url.starts_with("https") || url.starts_with("unixs") { "https" } else { "http" };
        let origin = Uri::try_from(format!("{scheme}://{}", target.authority()))
            .map_err(|error| Error::Unavailable { reason: format!("{url}: {error}") })?;

        Ok(Self {
            endpoints: endpoints.into(),
            origin,
            preferred: Arc::default(),
            connect_timeout: config.connect_timeout,
        })
    }

    /// Returns the number of endpoints.
    pub(super) fn endpoint_count(&self) -> usize {
        self.endpoints.len()
    }

    /// Makes the next endpoint the preferred one.
    pub(super) fn rotate(&self) {
        self.preferred.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the absolute URI for a request path.
    pub(super) fn absolute_uri(&self, path: &Uri) -> Result<Uri, Status> {
        let mut parts = Parts::from(self.origin.clone());
        parts.path_and_query = path.path_and_query().cloned();
        Uri::from_parts(parts).map_err(|error| Status::internal(error.to_string()))
    }

    /// Tries each endpoint once, and prefers the one that accepts from then on. The error lists all failures.
    pub(super) async fn connect(self) -> io::Result<Box<dyn AsyncByteStream>> {
        let first = self.preferred.load(Ordering::Relaxed);
        let count = self.endpoints.len();
        let mut failures = Vec::new();
        for attempt in 0..count {
            let index = (first + attempt) % count;
            let Endpoint { url, target } = &self.endpoints[index];
            let connected = tokio::time::timeout(self.connect_timeout, target.clone().connect()).await;
            match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(connection) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(coalesce_writes(connection));
                }
                Err(error) => failures.push(EndpointFailure { url: url.clone(), error }),
            }
        }
        Err(io::Error::other(AllEndpointsFailed(failures)))
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.endpoints.iter().map(|endpoint| &endpoint.url)).finish()
    }
}
