//! Runs CPU-heavy requests off the async worker threads.

use std::future::Future;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use kube_api_http::request::{RequestInfo, Verb};
use kube_api_schema::error::{Error, Result};
use kube_api_storage::keys;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::call::{ApiRequest, timed_out};
use crate::policy::audit::LatencyTracker;
use crate::registry::Registry;

/// The object size in bytes from which a request counts as CPU-heavy. Decoding, updating, validating and
/// encoding such an object takes milliseconds, and much longer for some patches.
pub(crate) const HEAVY_MIN_BYTES: usize = kube_api_http::body::LARGE_BODY_BYTES;

/// Returns the size of the object that a request decodes: its body, or the largest that a patch may lead to.
pub(super) fn object_bytes(registry: &Registry, call: &ApiRequest, body: &[u8]) -> usize {
    if call.info.verb != Verb::Patch {
        return body.len();
    }
    let bytes = cached_object_bytes(registry, &call.info).max(body.len());
    size_after_copies(bytes, body, registry.config.max_body_bytes)
}

/// Returns the size of the requested object in the watch cache, or 0. The handler reports an unknown resource.
fn cached_object_bytes(registry: &Registry, info: &RequestInfo) -> usize {
    let Ok(kind) = registry.kind(&info.group, &info.version, &info.resource) else { return 0 };
    let Ok(cache) = registry.cache(&kind) else { return 0 };
    cache.object_len(&keys::key(&kind, info.object_namespace(), &info.name))
}

/// Returns the largest size that `patch` may give an object of `bytes`. Each `copy` operation of a JSON patch may
/// double the object, so a tiny patch can be a heavy one.
fn size_after_copies(bytes: usize, patch: &[u8], limit: usize) -> usize {
    // The other patch types are objects.
    if !patch.trim_ascii_start().starts_with(b"[") {
        return bytes;
    }
    let copies = patch.array_windows().filter(|text| *text == b"\"copy\"").count();
    let factor = 2_usize.saturating_pow(u32::try_from(copies).unwrap_or(u32::MAX));
    bytes.saturating_mul(factor).min(limit).max(bytes)
}

/// Whether a request may block a thread for long: it decodes a large object, or fetches an OpenAPI document, which is
/// built from every kind's schema.
pub(super) fn is_heavy(call: &ApiRequest, object_bytes: usize) -> bool {
    object_bytes >= HEAVY_MIN_BYTES || call.info.path.starts_with("/openapi/")
}

/// Limits the CPU-heavy requests that compute at the same time to half the number of CPU cores.
#[derive(Debug)]
pub(super) struct CpuHeavyRequestPool(Arc<Semaphore>);

impl CpuHeavyRequestPool {
    pub(super) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Arc::new(Semaphore::new(cores.div_ceil(2))))
    }

    /// Runs `work` to completion on blocking threads, even if the caller is cancelled.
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

        // A new task does not inherit the request's latency tracker.
        let work = Box::pin(LatencyTracker::scope(LatencyTracker::current(), work));
        tokio::spawn(poll_on_blocking_threads(work, permit)).await.map_err(Error::internal)?
    }
}

/// Takes a permit and a thread for each poll. With `block_on`, a request would keep both while it waits for a webhook.
async fn poll_on_blocking_threads<T: Send + 'static>(
    mut work: BoxFuture<'static, Result<T>>,
    mut permit: OwnedSemaphorePermit,
) -> Result<T> {
    let semaphore = Arc::clone(permit.semaphore());
    let woken = Arc::new(WakeSignal(Notify::new()));
    loop {
        // The future moves to the blocking thread, and comes back with the result of the poll.
        let waker = Waker::from(Arc::clone(&woken));
        let thread = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let poll = work.as_mut().poll(&mut Context::from_waker(&waker));
            (poll, work)
        });
        work = match thread.await.map_err(Error::internal)? {
            (Poll::Ready(result), _) => return result,
            (Poll::Pending, work) => work,
        };

        // `Notify` remembers a wakeup that came during the poll.
        woken.0.notified().await;
        permit = Arc::clone(&semaphore).acquire_owned().await.map_err(Error::internal)?;
    }
}

/// A waker whose wakeups a task can await.
struct WakeSignal(Notify);

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_patch_with_copies_counts_as_its_largest_result() {
        let patch = |op, count| serde_json::json!(vec![serde_json::json!({"op": op}); count]).to_string();
        for (patch, expected) in [
            (patch("add", 100), 1000),
            (patch("copy", 2), 4000),
            (patch("copy", 100), 1 << 20),
            (r#"{"data": {"op": "copy"}}"#.to_owned(), 1000),
        ] {
            assert_eq!(size_after_copies(1000, patch.as_bytes(), 1 << 20), expected, "{patch}");
        }
    }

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

    #[tokio::test]
    async fn cpu_heavy_request_holds_no_permit_while_it_waits() {
        let heavy = CpuHeavyRequestPool(Arc::new(Semaphore::new(1)));
        let timeout = Duration::from_secs(10);
        let (answer, webhook) = tokio::sync::oneshot::channel();
        let waiting = heavy.run(timeout, async { webhook.await.map_err(Error::internal) });
        let answering = heavy.run(timeout, async { Ok(answer.send(7)) });

        let (waited, answered) = tokio::join!(biased; waiting, answering);
        assert_eq!((waited.unwrap(), answered.unwrap()), (7, Ok(())));
    }
}
