//! Runs CPU-heavy requests off the async worker threads.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use kube_api_http::request::Verb;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::keys;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::call::{ApiRequest, timed_out};
use crate::policy::audit::LatencyTracker;
use crate::registry::Registry;

/// The object size in bytes from which a request counts as CPU-heavy. Decoding, updating, validating and
/// encoding such an object takes milliseconds, and much longer for some patches.
pub(crate) const HEAVY_MIN_BYTES: usize = kube_api_http::body::LARGE_BODY_BYTES;

/// Whether a request may block a thread for long: it has a large body, patches a large object, or fetches an
/// OpenAPI document, which is built from every kind's schema.
pub(super) fn is_heavy(registry: &Registry, call: &ApiRequest, body: usize) -> bool {
    let info = &call.info;
    if body >= HEAVY_MIN_BYTES || info.path.starts_with("/openapi/") {
        return true;
    }
    info.verb == Verb::Patch && {
        let cached = registry.kind(&info.group, &info.version, &info.resource).and_then(|kind| {
            let key = keys::key(&kind, info.object_namespace(), &info.name);
            Ok(registry.cache(&kind)?.object_len(&key))
        });
        cached.is_ok_and(|length| length >= HEAVY_MIN_BYTES)
    }
}

/// Limits concurrent CPU-heavy requests to half the number of CPU cores. The rest wait in a queue.
#[derive(Debug)]
pub(super) struct CpuHeavyRequestPool(Arc<Semaphore>);

impl CpuHeavyRequestPool {
    pub(super) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Arc::new(Semaphore::new(cores.div_ceil(2))))
    }

    /// Runs `work` to completion on a blocking thread, even if the caller is cancelled.
    ///
    /// # Errors
    /// Returns the error of `work`, or a timeout if no thread becomes free within `timeout`.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        timeout: Duration,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let permit = tokio::time::timeout(timeout, Arc::clone(&self.0).acquire_owned()).await;
        let permit = permit.map_err(|_| timed_out())?.map_err(Error::internal)?;
        let runtime = Handle::current();
        let tracker = LatencyTracker::current();
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            runtime.block_on(LatencyTracker::scope(tracker, work))
        });
        done.await.map_err(Error::internal)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn cpu_heavy_request_times_out_when_pool_is_full() {
        let heavy = CpuHeavyRequestPool::new();
        let permits = u32::try_from(heavy.0.available_permits()).unwrap();
        let taken = heavy.0.acquire_many(permits).await.unwrap();
        let late = heavy.run(Duration::from_millis(1), async { Ok(()) }).await.unwrap_err();
        assert_eq!(late.code().as_u16(), 504);
        drop(taken);
        assert_eq!(heavy.run(Duration::from_secs(60), async { Ok(7) }).await.unwrap(), 7);
    }
}
