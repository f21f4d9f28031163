//! The `watch` verb, served as a stream of encoded events.
//!
//! A watch first sends its initial events, then the bookmark that ends them if the client asked for one, and then
//! live events until it times out. The stream is pulled by the client's connection, so a slow client only lets its
//! own queue in the watch cache grow.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::Either;
use futures::{Stream, stream};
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
    renderer: ResponseRenderer,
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
    /// The watch sends the objects or changes that existed when it started.
    Initial,
    /// The watch sends changes as they happen.
    Live,
    /// The watch has fallen behind and has sent its error.
    Expired,
}

impl Registry {
    /// Starts a watch. An expired or future resourceVersion yields a stream with a single `ERROR` event.
    pub(crate) async fn watch(
        &self,
        subject: &ResourceRequestContext,
        options: &ListOptions,
        renderer: ResponseRenderer,
        memory: Option<TenantMemory>,
    ) -> Result<impl Stream<Item = Bytes> + Send + 'static> {
        let filter = self.filter(&subject.kind, &subject.namespace, &subject.name, options)?;
        let cache = self.versioned_cache(&subject.kind)?;
        cache.wait_ready().await?;

        let start = wait_for_start(&cache, options).await;
        let send_initial_events_end = options.bookmarks && matches!(start, Ok(WatchStart::Current));
        let started = match start {
            Ok(start) => {
                read_reserved(
                    memory.as_ref(),
                    || self.start_watcher(&cache, filter.clone(), start, options.bookmarks),
                    CacheWatcher::initial_bytes,
                )
                .await
            }
            Err(error) => Err(error),
        };

        let (watcher, reservation) = match started {
            Ok(started) => started,
            Err(error @ (Error::Expired(_) | Error::Timeout { too_large_version: true, .. })) => {
                let event = renderer.format().encode_watch_event("ERROR", &error.status());
                return Ok(Either::Right(stream::iter(event)));
            }
            Err(error) => return Err(error),
        };

        // The stream moves its state for each event, so the session is boxed.
        let session = Box::new(WatchSession {
            kind: Arc::clone(&subject.kind),
            watcher,
            renderer,
            frames: Arc::clone(&self.frames),
            deadline: Box::pin(tokio::time::sleep(self.watch_timeout(options))),
            stage: WatchStage::Initial,
            is_cached: subject.kind.is_cached(),
            send_initial_events_end,
            memory,
            reservation,
        });
        Ok(Either::Left(stream::unfold(session, WatchSession::next_frame)))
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

                // Listing at the watcher's revision leaves no gap between the initial events and the live ones.
                let mut watcher = cache.watch(filter.clone(), WatchStart::Now, bookmarks)?;
                let page = self.list_at(&filter, watcher.revision, None, 0).await?;
                watcher.set_initial(page.entries.into_iter().map(WatchMessage::added).collect());
                Ok(watcher)
            }
            _ => cache.watch(filter, start, bookmarks),
        }
    }

    /// Returns the client's timeout, or else a random one, so that watches that began together do not end together.
    fn watch_timeout(&self, options: &ListOptions) -> Duration {
        if let Some(timeout) = options.timeout {
            return timeout;
        }
        let min = self.config.min_watch_timeout;
        min + Duration::from_secs(self.random_below(min.as_secs()))
    }
}

/// Returns where a watch starts, once the cache is recent enough for it.
async fn wait_for_start(cache: &WatchCache, options: &ListOptions) -> Result<WatchStart> {
    match options.version {
        ResourceVersionMatch::Any => {}
        ResourceVersionMatch::Latest => cache.wait_fresh().await?,
        ResourceVersionMatch::NotOlderThan(revision) | ResourceVersionMatch::Exact(revision) => {
            // A watch resumes from its resourceVersion, unless it asks for initial events. Then that is only the
            // oldest state that the client accepts.
            if options.send_initial != Some(true) {
                return Ok(WatchStart::After(revision));
            }
            cache.wait_for(revision).await?;
        }
    }

    if options.send_initial == Some(false) { Ok(WatchStart::Now) } else { Ok(WatchStart::Current) }
}

impl WatchSession {
    /// Returns the next encoded event and the session to continue with, or `None` when the watch has ended.
    async fn next_frame(mut self: Box<Self>) -> Option<(Bytes, Box<Self>)> {
        loop {
            let message = match self.stage {
                WatchStage::Initial => {
                    let Some(message) = self.watcher.next_initial() else {
                        self.stage = WatchStage::Live;
                        if self.send_initial_events_end {
                            return self.initial_events_end_frame();
                        }
                        continue;
                    };
                    message
                }
                WatchStage::Live => {
                    // An idle watch holds no memory.
                    self.reservation = None;
                    let Some(message) = self.next_live_event().await else { return self.last_frame() };

                    if let Some(memory) = &self.memory
                        && message.size() >= MIN_RESERVED_READ_BYTES
                    {
                        let reserved = Box::pin(memory.wait_and_reserve(message.size())).await;
                        match reserved {
                            Ok(reservation) => self.reservation = Some(reservation),
                            Err(error) => {
                                // The client can resume the watch later.
                                tracing::debug!(%error, "ending a watch whose tenant's memory stays exhausted");
                                return None;
                            }
                        }
                    }
                    message
                }
                WatchStage::Expired => return None,
            };

            let Some(mut frame) = self.encode_message(&message) else { continue };

            // A large frame counts against its tenant for as long as it waits in the connection's buffer.
            if let Some(reservation) = &self.reservation
                && frame.len() >= MIN_RESERVED_READ_BYTES
            {
                frame = reservation.attach_to(frame);
            }
            return Some((frame, self));
        }
    }

    /// Returns the bookmark that follows the initial events.
    fn initial_events_end_frame(self: Box<Self>) -> Option<(Bytes, Box<Self>)> {
        let bookmark = self.renderer.initial_events_end(&self.kind, self.watcher.revision);
        let frame = self.renderer.format().encode_watch_event("BOOKMARK", &bookmark)?;
        Some((frame, self))
    }

    /// Returns the error for a watcher whose changes were dropped. Any other watch just ends, and can be resumed.
    fn last_frame(mut self: Box<Self>) -> Option<(Bytes, Box<Self>)> {
        if !self.watcher.is_expired() {
            return None;
        }
        tracing::debug!(resource = %self.kind.plural, "ending a watch that fell too far behind");
        self.stage = WatchStage::Expired;

        let message = "too old resource version: the watch fell too far behind for the server's memory";
        let status = Error::Expired(message.to_owned()).status();
        let frame = self.renderer.format().encode_watch_event("ERROR", &status)?;
        Some((frame, self))
    }

    /// Returns the next live event, or `None` when the watch has ended.
    async fn next_live_event(&mut self) -> Option<WatchMessage> {
        // Queued events belong to the current batch, so they are sent without a delay.
        if let Ok(message) = self.watcher.try_next() {
            return if self.deadline.is_elapsed() { None } else { Some(message) };
        }

        self.watcher.batching_delay().await;
        tokio::select! {
            biased;
            () = &mut self.deadline => None,
            message = self.watcher.next() => message,
        }
    }

    /// Encodes a change or a bookmark. Returns `None` for an object that cannot be converted or encoded, which the
    /// watch skips.
    fn encode_message(&mut self, message: &WatchMessage) -> Option<Bytes> {
        match message {
            WatchMessage::Bookmark(revision) => {
                let bookmark = self.renderer.bookmark(&self.kind, *revision);
                self.renderer.format().encode_watch_event("BOOKMARK", &bookmark)
            }
            WatchMessage::Change(event) => self.encode_change(event),
        }
    }

    fn encode_change(&mut self, event: &SharedWatchEvent) -> Option<Bytes> {
        // Only live events reach many watchers at the same time, so only their encodings are worth sharing.
        let frames = if self.stage == WatchStage::Live { Some(&*self.frames) } else { None };
        if self.is_cached {
            return self.renderer.encode_event(&self.kind, event, frames);
        }

        let entry = match event.entry.in_version_of(&self.kind) {
            Ok(entry) => entry,
            Err(error) => {
                tracing::debug!(key = ?event.entry.key, %error, "skipping a watch event that cannot be converted");
                return None;
            }
        };
        self.renderer.encode_event(&self.kind, &SharedWatchEvent::new(event.kind, entry), frames)
    }
}
