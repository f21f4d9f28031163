//! The `watch` verb, served as a stream of encoded events.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use kube_api_http::request::{ListOptions, ResourceVersionMatch};
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::{
    CacheWatcher, ObjectFilter, SharedWatchEvent, WatchCache, WatchMessage, WatchStart,
};
use kube_api_storage::encode::WatchFrameCache;
use tokio::time::Sleep;

use super::present::ResponseRenderer;
use super::{Registry, ResourceRequestContext};
use crate::net::tenant_memory::{MIN_RESERVED_READ_BYTES, Reservation, TenantMemory, read_reserved};

/// The state of one open watch request.
#[derive(Debug)]
struct WatchSession {
    kind: Arc<Kind>,
    watcher: CacheWatcher,
    presenter: ResponseRenderer,
    frames: Arc<WatchFrameCache>,
    deadline: Pin<Box<Sleep>>,
    stage: WatchStage,
    send_initial_events_end: bool,
    /// A copy of `Kind::is_cached`, which is too slow to call for every event of every watcher.
    is_cached: bool,
    /// `None` for an in-process component.
    memory: Option<TenantMemory>,
    /// The memory of the initial events while they last, and then of the live event that is being sent.
    reservation: Option<Reservation>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WatchStage {
    Initial,
    Live,
    Expired,
}

impl Registry {
    /// Starts a watch. An expired or future resourceVersion yields a stream with a single `ERROR` event.
    pub(crate) async fn watch(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
        presenter: ResponseRenderer,
        memory: Option<TenantMemory>,
    ) -> Result<impl Stream<Item = Bytes> + Send + 'static> {
        let filter = self.filter(&subject.kind, &subject.namespace, &subject.name, options)?;
        let cache = self.versioned_cache(&subject.kind)?;
        cache.wait_ready().await?;

        let start = wait_for_start(&cache, options).await;
        let send_initial_events_end = options.bookmarks && matches!(start, Ok(WatchStart::Current));
        let watcher = match start {
            Ok(start) => {
                let begin = || self.start_watcher(&cache, filter.clone(), start, options.bookmarks);
                read_reserved(memory.as_ref(), begin, CacheWatcher::initial_bytes).await
            }
            Err(error) => Err(error),
        };

        let format = presenter.format();
        let session = watcher.map(|(watcher, reservation)| WatchSession {
            kind: Arc::clone(&subject.kind),
            watcher,
            presenter,
            frames: Arc::clone(&self.frames),
            deadline: Box::pin(tokio::time::sleep(self.watch_timeout(options))),
            stage: WatchStage::Initial,
            is_cached: subject.kind.is_cached(),
            send_initial_events_end,
            memory,
            reservation,
        });
        Ok(match session {
            Ok(session) => futures::future::Either::Left(futures::stream::unfold(
                Box::new(session),
                WatchSession::next_frame,
            )),
            Err(error @ (Error::Expired(_) | Error::Timeout { too_large_version: true, .. })) => {
                let event = format.encode_watch_event("ERROR", &error.status());
                futures::future::Either::Right(futures::stream::iter(event))
            }
            Err(error) => return Err(error),
        })
    }

    /// Creates the watcher, reading from the store if the cache lacks the initial objects or events.
    async fn start_watcher(
        &self,
        cache: &WatchCache,
        filter: ObjectFilter,
        start: WatchStart,
        bookmarks: bool,
    ) -> Result<CacheWatcher> {
        match start {
            WatchStart::After(revision) => cache.watch_after(filter, revision, bookmarks).await,
            WatchStart::Current if cache.is_history_only() => {
                // Let the watch cache catch up first, because the store may have compacted the revision of an
                // idle cache.
                cache.wait_fresh().await?;
                let mut watcher = cache.watch(filter.clone(), WatchStart::Now, bookmarks)?;
                let entries = self.list_at(&filter, watcher.revision, None, 0).await?.entries;
                watcher.set_initial(entries.into_iter().map(WatchMessage::added).collect());
                Ok(watcher)
            }
            _ => cache.watch(filter, start, bookmarks),
        }
    }

    fn watch_timeout(&self, options: &ListOptions) -> Duration {
        let min = self.config.min_watch_timeout;
        options.timeout.unwrap_or_else(|| min + Duration::from_secs(self.random_below(min.as_secs())))
    }
}

/// Returns where a watch starts, once the cache is recent enough for it.
async fn wait_for_start(cache: &WatchCache, options: &ListOptions) -> Result<WatchStart> {
    Ok(match (options.version, options.send_initial) {
        (ResourceVersionMatch::Latest, Some(false)) => {
            cache.wait_fresh().await?;
            WatchStart::Now
        }
        (ResourceVersionMatch::Latest, _) => {
            cache.wait_fresh().await?;
            WatchStart::Current
        }
        (ResourceVersionMatch::Any, Some(false)) => WatchStart::Now,
        (ResourceVersionMatch::Any, _) => WatchStart::Current,
        (
            ResourceVersionMatch::NotOlderThan(revision) | ResourceVersionMatch::Exact(revision),
            Some(true),
        ) => {
            cache.wait_for(revision).await?;
            WatchStart::Current
        }
        (ResourceVersionMatch::NotOlderThan(revision) | ResourceVersionMatch::Exact(revision), _) => {
            WatchStart::After(revision)
        }
    })
}

impl WatchSession {
    async fn next_frame(mut self: Box<Self>) -> Option<(Bytes, Box<Self>)> {
        loop {
            let delivery = match (self.stage, self.watcher.next_initial()) {
                (_, Some(delivery)) => delivery,
                (WatchStage::Live, None) => {
                    self.reservation = None;
                    let Some(delivery) = self.next_live_event().await else { return self.last_frame() };
                    if let Some(memory) = &self.memory
                        && delivery.size() >= MIN_RESERVED_READ_BYTES
                    {
                        self.reservation =
                            Some(Box::pin(memory.wait_and_reserve(delivery.size())).await.ok()?);
                    }
                    delivery
                }
                (WatchStage::Expired, None) => return None,
                (WatchStage::Initial, None) => {
                    self.stage = WatchStage::Live;
                    if !self.send_initial_events_end {
                        continue;
                    }
                    let bookmark = self.presenter.bookmark(&self.kind, self.watcher.revision, true);
                    return Some((self.presenter.format().encode_watch_event("BOOKMARK", &bookmark)?, self));
                }
            };
            if let Some(mut bytes) = self.encode_delivery(&delivery) {
                if let Some(reservation) = &self.reservation
                    && bytes.len() >= MIN_RESERVED_READ_BYTES
                {
                    bytes = reservation.attach_to(bytes);
                }
                return Some((bytes, self));
            }
        }
    }

    /// Returns the error for a watcher whose changes were dropped. Any other watch just ends, and can be resumed.
    fn last_frame(mut self: Box<Self>) -> Option<(Bytes, Box<Self>)> {
        if !self.watcher.is_expired() {
            return None;
        }
        self.stage = WatchStage::Expired;
        let message = "too old resource version: the watch fell too far behind for the server's memory";
        let status = Error::Expired(message.to_owned()).status();
        Some((self.presenter.format().encode_watch_event("ERROR", &status)?, self))
    }

    /// Returns the next live event, or `None` when the watch has ended.
    async fn next_live_event(&mut self) -> Option<WatchMessage> {
        if let Ok(delivery) = self.watcher.try_next() {
            return (!self.deadline.is_elapsed()).then_some(delivery);
        }
        self.watcher.batching_delay().await;
        tokio::select! {
            biased;
            () = &mut self.deadline => None,
            delivery = self.watcher.next() => delivery,
        }
    }

    fn encode_delivery(&mut self, delivery: &WatchMessage) -> Option<Bytes> {
        match delivery {
            WatchMessage::Bookmark(revision) => {
                let bookmark = self.presenter.bookmark(&self.kind, *revision, false);
                self.presenter.format().encode_watch_event("BOOKMARK", &bookmark)
            }
            WatchMessage::Change(event) => self.encode_change(event),
        }
    }

    fn encode_change(&mut self, event: &SharedWatchEvent) -> Option<Bytes> {
        let live = (self.stage == WatchStage::Live).then_some(&*self.frames);
        if self.is_cached {
            return self.presenter.encode_event(&self.kind, event, live);
        }
        self.presenter.encode_event(
            &self.kind,
            &SharedWatchEvent::new(event.kind, event.entry.in_version_of(&self.kind).ok()?),
            live,
        )
    }
}
