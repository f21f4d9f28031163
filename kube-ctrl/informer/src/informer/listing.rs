//! Collects a paginated list and decodes its pages in parallel. Decoding dominates startup time.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::cache::SharedInformerCache;
use super::object::CachedObject;
use crate::panics::catch_in_decoder;
use crate::reflector::Reflector;
use crate::{ObjectIdentity, ReadError, UndecodableObject};

/// The maximum number of list pages that are decoded while the next page is fetched; each keeps its JSON in
/// memory meanwhile. Pages arrive sequentially, so a higher limit would not help.
const MAX_PARALLEL_PAGES: usize = 4;

/// Decodes an object from its JSON.
pub(super) type DecodeFn = Arc<dyn Fn(&str) -> Result<Arc<dyn CachedObject>, ReadError> + Send + Sync>;

/// The objects of a list received so far. Each is allocated separately, since a `Vec` of the objects
/// themselves would double the memory use.
pub(super) struct PendingList {
    pub(super) items: Vec<Arc<dyn CachedObject>>,
    pub(super) unreadable: Vec<Arc<UndecodableObject>>,
    pages: VecDeque<AbortOnDropHandle<DecodedPage>>,
    decoders: Handle,
}

/// A decoded list page.
struct DecodedPage {
    text: String,
    items: Vec<Arc<dyn CachedObject>>,
    unreadable: Vec<(Range<usize>, ReadError)>,
}

impl PendingList {
    pub(super) fn new(decoders: Handle) -> Self {
        Self { items: Vec::new(), unreadable: Vec::new(), pages: VecDeque::new(), decoders }
    }

    /// Starts decoding the current list page, whose first item is at the byte range `first`. Returns once no
    /// page is waiting for a decoder thread.
    pub(super) async fn add_page(
        &mut self,
        cache: &Arc<SharedInformerCache>,
        read: &DecodeFn,
        reflector: &mut Reflector,
        first: Range<usize>,
    ) {
        let (text, rest) = reflector.take_page();
        let page = decode_page(cache.clone(), Arc::clone(read), text, std::iter::once(first).chain(rest));
        self.pages.push_back(AbortOnDropHandle::new(self.decoders.spawn(page)));
        self.drain_to(self.decoders.metrics().num_workers().min(MAX_PARALLEL_PAGES), reflector).await;
    }

    /// Waits until at most `count` pages are being decoded.
    pub(super) async fn drain_to(&mut self, count: usize, reflector: &mut Reflector) {
        while self.pages.len() > count
            && let Some(page) = self.pages.pop_front()
        {
            let DecodedPage { text, items, unreadable } = match page.await {
                Ok(page) => page,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down. Never complete the list, or this page's objects would count
                // as deleted.
                Err(_) => std::future::pending().await,
            };
            self.items.extend(items);
            reflector.return_page(text);
            self.unreadable
                .extend(unreadable.iter().map(|(at, error)| Arc::new(reflector.unreadable(at, &**error))));
        }
    }
}

/// Decodes a page, reusing cached objects. On a relist most versions are already cached.
async fn decode_page(
    cache: Arc<SharedInformerCache>,
    read: DecodeFn,
    text: String,
    ranges: impl Iterator<Item = Range<usize>>,
) -> DecodedPage {
    let mut items = Vec::new();
    let mut unreadable = Vec::new();
    for at in ranges {
        // Decoding a page takes long, so yield to other tasks.
        tokio::task::coop::consume_budget().await;
        let object = text.get(at.clone()).unwrap_or_default();
        if cache.is_synced()
            && let Some(cached) = cache.get_if_current(&ObjectIdentity::of(object))
        {
            items.push(cached);
            continue;
        }

        match catch_in_decoder(|| read(object)) {
            Ok(object) => items.push(object),
            Err(error) => unreadable.push((at, error)),
        }
    }
    DecodedPage { text, items, unreadable }
}
