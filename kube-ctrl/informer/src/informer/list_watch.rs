//! Keeps a cache in sync with a source's list and watch events.
//!
//! The objects of a list are collected first, and replace the cache's content in one step when the list is complete.
//! So a reader never sees half a list. Watch events are applied as they arrive.

use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::spawn_blocking;

use super::cache::{CacheSyncStatus, SharedInformerCache};
use super::listing::{DecodeFn, PendingList};
use super::state::revision;
use crate::Source;
use crate::panics::catch_in_decoder;
use crate::reflector::{RawEvent, Reflector};

/// The number of objects from which a list is applied on a blocking thread. Indexing 150,000 pods and calling
/// their handlers takes seconds, and an API server may share the runtime.
const MIN_BLOCKING_LIST_LEN: usize = 2_000;

impl SharedInformerCache {
    /// Lists and watches `source`, and applies its events to this cache. The future never completes.
    pub(super) fn run(self: &Arc<Self>, source: Source, decode: DecodeFn) -> BoxFuture<'_, ()> {
        // An async function is compiled in every crate that polls it. Boxing compiles it once, here.
        Box::pin(ListWatch::new(self, source, decode).run())
    }
}

/// The loop that carries a reflector's events into a cache.
struct ListWatch<'a> {
    cache: &'a Arc<SharedInformerCache>,
    reflector: Reflector,
    decode: DecodeFn,
    /// The runtime that decodes the pages of a list.
    decoders: Handle,
    /// The list that is being received, or `None` during a watch.
    pending_list: Option<PendingList>,
}

impl<'a> ListWatch<'a> {
    fn new(cache: &'a Arc<SharedInformerCache>, source: Source, decode: DecodeFn) -> Self {
        let decoders = source.decoders();
        Self { cache, reflector: Reflector::new(source), decode, decoders, pending_list: None }
    }

    async fn run(mut self) {
        loop {
            match self.reflector.next().await {
                RawEvent::ListStarted => self.start_list(),
                RawEvent::Applied(range) => match &mut self.pending_list {
                    // The first object of a page stands for the whole page, which is decoded in the background.
                    Some(list) => list.add_page(self.cache, &self.decode, &mut self.reflector, range).await,
                    None => self.apply_update(&range),
                },
                RawEvent::Deleted(range) => self.apply_deletion(&range),
                RawEvent::Listed(version) => self.finish_list(&version).await,
                RawEvent::Bookmark(version) => self.advance_to(&version),
                RawEvent::Absent => self.mark_absent(),
            }
        }
    }

    /// Begins a list, and discards any earlier one that was interrupted.
    fn start_list(&mut self) {
        self.pending_list = Some(PendingList::new(self.decoders.clone()));
    }

    /// Waits until all pages are decoded, and replaces the cache's content with them.
    async fn finish_list(&mut self, resource_version: &str) {
        let Some(mut list) = self.pending_list.take() else { return };
        list.drain_to(0, &mut self.reflector).await;

        let PendingList { items, unreadable, .. } = list;
        let revision = revision(Some(resource_version));
        if !needs_blocking_thread(items.len()) {
            self.cache.apply_list(items, &unreadable, revision);
            return;
        }

        // A panic in a handler reaches the caller either way. A cancellation means that the runtime is shutting down.
        let cache = Arc::clone(self.cache);
        let applied = spawn_blocking(move || cache.apply_list(items, &unreadable, revision)).await;
        if let Err(error) = applied
            && error.is_panic()
        {
            resume_unwind(error.into_panic());
        }
    }

    /// Applies an object that the watch reports as added or modified. `range` locates it in the reflector's text.
    fn apply_update(&mut self, range: &Range<usize>) {
        let identity = self.reflector.advance_past(range);

        // The response to a write may have cached this version already, which saves decoding it.
        if self.cache.get_if_current(&identity).is_some() {
            self.cache.state.write().forget_unreadable(|| identity.key());
            self.cache.progress(revision(Some(&identity.version)));
            return;
        }

        let json = self.reflector.text(range);
        match catch_in_decoder(|| (self.decode)(json)) {
            Ok(object) => self.cache.apply(object),
            Err(error) => {
                let unreadable = self.reflector.unreadable(range, &*error);
                self.cache.mark_unreadable(Arc::new(unreadable));
            }
        }
    }

    fn apply_deletion(&mut self, range: &Range<usize>) {
        let deleted = self.reflector.advance_past_deleted(range);
        self.cache.apply_deletion(&deleted);
    }

    /// Records that the cache has seen all changes up to a resourceVersion.
    fn advance_to(&self, resource_version: &str) {
        self.cache.progress(revision(Some(resource_version)));
    }

    /// Records that the API server does not serve the kind.
    ///
    /// A cache that has synced keeps its status and its objects: a starting API server may not serve all kinds yet.
    fn mark_absent(&self) {
        self.cache.progress.send_if_modified(|status| {
            if *status != CacheSyncStatus::Waiting {
                return false;
            }
            *status = CacheSyncStatus::Absent;
            true
        });
    }
}

/// Returns whether a list of `len` objects is applied on a blocking thread.
fn needs_blocking_thread(len: usize) -> bool {
    // A current-thread runtime stays deterministic.
    len >= MIN_BLOCKING_LIST_LEN && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
}
