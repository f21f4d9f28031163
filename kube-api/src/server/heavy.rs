//! Work that takes long, away from the threads that serve everybody.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use kube_api_schema::error::{Error, Result};
use kube_api_storage::keys;
use kube_api_storage::request::Verb;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::call::{Call, timed_out};
use crate::registry::Registry;

/// From this size on, in bytes, an object is heavy: to decode, change, check and encode it takes milliseconds, and for some patches much
/// longer.
pub(crate) const FROM: usize = kube_api_storage::body::HEAVY;

/// Whether a request may keep a thread for long: its body is large, it changes a large object, or it asks for a document that is made from
/// every kind's schema.
pub(super) fn is_heavy(registry: &Registry, call: &Call, body: usize) -> bool {
    let info = &call.info;
    if body >= FROM || info.path.starts_with("/openapi/") {
        return true;
    }
    info.verb == Verb::Patch && {
        let cached = registry.kind(&info.group, &info.version, &info.resource).and_then(|kind| {
            let key = keys::key(&kind, info.object_namespace(), &info.name);
            Ok(registry.cache(&kind)?.length(&key))
        });
        cached.is_ok_and(|length| length >= FROM)
    }
}

/// Threads for heavy requests: half as many as the machine has cores. The others wait in line.
#[derive(Debug)]
pub(super) struct Heavy(Arc<Semaphore>);

impl Heavy {
    pub(super) fn new() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Arc::new(Semaphore::new(cores.div_ceil(2))))
    }

    /// Runs `work` to its end on a thread of its own, also when nobody waits for it any more.
    ///
    /// # Errors
    /// Those of `work`, and a timeout when no thread is free within `patience`.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        patience: Duration,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let place = tokio::time::timeout(patience, Arc::clone(&self.0).acquire_owned()).await;
        let place = place.map_err(|_| timed_out())?.map_err(Error::internal)?;
        let runtime = Handle::current();
        let done = tokio::task::spawn_blocking(move || {
            let _place = place;
            runtime.block_on(work)
        });
        done.await.map_err(Error::internal)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nobody_waits_for_ever() {
        let heavy = Heavy::new();
        let places = u32::try_from(heavy.0.available_permits()).unwrap();
        let taken = heavy.0.acquire_many(places).await.unwrap();
        let late = heavy.run(Duration::from_millis(1), async { Ok(()) }).await.unwrap_err();
        assert_eq!(late.code().as_u16(), 504);
        drop(taken);
        assert_eq!(heavy.run(Duration::from_secs(60), async { Ok(7) }).await.unwrap(), 7);
    }
}
