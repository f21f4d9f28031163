//! Keeps a cache in sync with a source's list and watch events.

use super::cache::{CacheSyncStatus, SharedInformerCache};
use super::listing::{DecodeFn, PendingList};
use super::state::revision;
use crate::Source;
use crate::panics::catch_in_decoder;
use crate::reflector::{RawEvent, Reflector};
use futures::future::BoxFuture;
use std::ops::Range;
use std::sync::Arc;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The number of objects from which a list is applied on a blocking thread. Indexing 150,000 pods and calling
/// their handlers takes seconds, and an API server may share the runtime.
const MIN_BLOCKING_LIST_LEN: usize = 2_000;

impl SharedInformerCache {
    pub(super) fn run(self: &Arc<Self>, source: Source, read: DecodeFn) -> BoxFuture<'_, ()> {
        // An async function is compiled in every crate that polls it. Boxing compiles it once, here.
        Box::pin(self.follow(source, read))
    }

    async fn follow(self: &Arc<Self>, source: Source, read: DecodeFn) {
        let decoders = source.decoders();
        let mut reflector = Reflector::new(source);
        let mut list = None::<PendingList>;
        loop {
            match (reflector.next().await, &mut list) {
                (RawEvent::ListStarted, list) => *list = Some(PendingList::new(decoders.clone())),
                (RawEvent::Applied(at), Some(list)) => list.add_page(self, &read, &mut reflector, at).await,
                (RawEvent::Applied(at), None) => self.apply_watch_event(&mut reflector, &at, &read),
                (RawEvent::Deleted(at), _) => self.apply_deletion(&reflector.advance_past_deleted(&at)),
                (RawEvent::Listed(version), list) => {
                    let Some(mut list) = list.take() else { continue };
                    list.drain_to(0, &mut reflector).await;
                    self.finish_list(list, revision(Some(&version))).await;
                }
                (RawEvent::Bookmark(version), _) => self.progress(revision(Some(&version))),
                // Keep the cached objects: a starting API server may not serve all its kinds yet.
                (RawEvent::Absent, _) => self.mark_absent(),
            }
        }
    }

    async fn finish_list(self: &Arc<Self>, list: PendingList, revision: u64) {
        let PendingList { items, unreadable, .. } = list;

        // A current-thread runtime stays deterministic.
        let is_blocking = items.len() >= MIN_BLOCKING_LIST_LEN
            && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        if !is_blocking {
            self.apply_list(items, &unreadable, revision);
            return;
        }

        let cache = Arc::clone(self);
        if let Err(error) =
            tokio::task::spawn_blocking(move || cache.apply_list(items, &unreadable, revision)).await
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
    }

    /// Applies an object from the watch, without decoding it if a write response has already cached that version.
    fn apply_watch_event(&self, reflector: &mut Reflector, at: &Range<usize>, read: &DecodeFn) {
        let head = reflector.advance_past(at);
        if self.get_if_current(&head).is_some() {
            self.state.write().forget_unreadable(|| head.key());
            self.progress(revision(Some(&head.version)));
            return;
        }

        match catch_in_decoder(|| read(reflector.text(at))) {
            Ok(object) => self.apply(object),
            Err(error) => self.mark_unreadable(Arc::new(reflector.unreadable(at, &*error))),
        }
    }

    /// Records that the API server does not serve the kind, unless the cache has already synced.
    fn mark_absent(&self) {
        self.progress.send_if_modified(|progress| {
            let is_waiting = *progress == CacheSyncStatus::Waiting;
            if is_waiting {
                *progress = CacheSyncStatus::Absent;
            }
            is_waiting
        });
    }
}
