//! Limits the logs and the exec, attach and port-forward sessions that each namespace has open.

use tokio::sync::OwnedSemaphorePermit;

use super::route::KubeletRoute;
use crate::{Config, host::locks::KeyedSemaphores};

/// The buffers of a stream whose client does not read.
const STREAM_BYTES: usize = 256 << 10;
const MIN_STREAMS: usize = 128;

/// Counts a stream until it is dropped. The default counts nothing.
#[derive(Debug, Default)]
pub(super) struct StreamPermit {
    _held: Option<OwnedSemaphorePermit>,
}

/// A namespace has reached its limit.
#[derive(Debug, thiserror::Error)]
#[error("too many {streams} of namespace {namespace} are open on this node")]
pub(super) struct TooManyStreams {
    streams: &'static str,
    namespace: String,
}

/// Logs and sessions have separate limits, so that a log collector cannot keep anybody from `kubectl exec`.
#[derive(Debug)]
pub(super) struct StreamLimits {
    logs: KeyedSemaphores,
    sessions: KeyedSemaphores,
}

impl StreamLimits {
    pub(super) fn new(config: &Config) -> Self {
        let limit = (config.pod_data_limit / STREAM_BYTES).max(MIN_STREAMS);
        Self { logs: KeyedSemaphores::new(limit), sessions: KeyedSemaphores::new(limit) }
    }

    /// Returns the permit for the stream that a request opens, if it opens one.
    pub(super) fn try_acquire(&self, route: &KubeletRoute) -> Result<StreamPermit, TooManyStreams> {
        let (semaphores, streams, namespace) = match route {
            KubeletRoute::Logs(target, _) => (&self.logs, "logs", &target.namespace),
            KubeletRoute::Exec(target, _) => (&self.sessions, "sessions", &target.namespace),
            KubeletRoute::PortForward(target, _) => (&self.sessions, "sessions", &target.namespace),
            _ => return Ok(StreamPermit::default()),
        };
        match semaphores.get(namespace).try_acquire_owned() {
            Ok(permit) => Ok(StreamPermit { _held: Some(permit) }),
            Err(_) => Err(TooManyStreams { streams, namespace: namespace.clone() }),
        }
    }
}
