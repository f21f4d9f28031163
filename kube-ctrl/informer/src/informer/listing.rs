//! A list while it comes: its pages are decoded side by side, which is most of what a start takes.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::cache::Cache;
use super::object::Object;
use crate::follower::Follower;
use crate::{Head, ReadError, Unreadable};

/// The most pages that are decoded while the next one comes; each holds its text meanwhile. They come one after the other, so that more would only wait.
const AT_ONCE: usize = 4;

/// Makes an object of its text.
pub(super) type Read = Arc<dyn Fn(&str) -> Result<Arc<dyn Object>, ReadError> + Send + Sync>;

/// What a list has named so far. Each object has a place of its own: a list of the objects themselves would need the memory of all of them
/// once more.
pub(super) struct Listing {
    pub(super) items: Vec<Arc<dyn Object>>,
    pub(super) unreadable: Vec<Arc<Unreadable>>,
    pages: VecDeque<AbortOnDropHandle<Decoded>>,
    decoders: Handle,
}

/// A page that has been read.
struct Decoded {
    text: String,
    items: Vec<Arc<dyn Object>>,
    unreadable: Vec<(Range<usize>, ReadError)>,
}

impl Listing {
    pub(super) fn new(decoders: Handle) -> Self {
        Self { items: Vec::new(), unreadable: Vec::new(), pages: VecDeque::new(), decoders }
    }

    /// Takes the page that has come, of which `first` was told. Returns when no page waits for a thread.
    pub(super) async fn add(
        &mut self,
        cache: &Arc<Cache>,
        read: &Read,
        follower: &mut Follower,
        first: Range<usize>,
    ) {
        let (text, rest) = follower.take_page();
        let page = decode(cache.clone(), Arc::clone(read), text, std::iter::once(first).chain(rest));
        self.pages.push_back(AbortOnDropHandle::new(self.decoders.spawn(page)));
        self.leave(self.decoders.metrics().num_workers().min(AT_ONCE), follower).await;
    }

    /// Waits until no more than so many pages are being decoded.
    pub(super) async fn leave(&mut self, count: usize, follower: &mut Follower) {
        while self.pages.len() > count
            && let Some(page) = self.pages.pop_front()
        {
            let Decoded { text, items, unreadable } = match page.await {
                Ok(page) => page,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime ends. Without this page its objects would count as gone.
                Err(_) => std::future::pending().await,
            };
            self.items.extend(items);
            follower.return_page(text);
            self.unreadable
                .extend(unreadable.iter().map(|(at, error)| Arc::new(follower.unreadable(at, &**error))));
        }
    }
}

/// Every list but the first has mostly versions that are known.
async fn decode(
    cache: Arc<Cache>,
    read: Read,
    text: String,
    places: impl Iterator<Item = Range<usize>>,
) -> Decoded {
    let (mut items, mut unreadable) = (Vec::new(), Vec::new());
    for at in places {
        // A page takes long, and others have something to do too.
        tokio::task::coop::consume_budget().await;
        let object = text.get(at.clone()).unwrap_or_default();
        let known = cache.is_synced().then(|| cache.covering(&Head::of(object))).flatten();
        match known.map_or_else(|| read(object), Ok) {
            Ok(object) => items.push(object),
            Err(error) => unreadable.push((at, error)),
        }
    }
    Decoded { text, items, unreadable }
}
