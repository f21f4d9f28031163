//! Watches as streams of bytes.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::cache::{Cache, Delivery, Filter, Start, Told, Watcher};
use kube_api_storage::encode::Frames;
use kube_api_storage::request::{ListOptions, VersionMatch};
use tokio::time::Sleep;

use super::{Registry, Subject};
use crate::server::present::Presenter;

/// A watch in progress.
#[derive(Debug)]
struct Session {
    kind: Arc<Kind>,
    watcher: Watcher,
    presenter: Presenter,
    frames: Arc<Frames>,
    deadline: Pin<Box<Sleep>>,
    stage: Stage,
    mark_initial: bool,
    /// What the kind says, which is too slow to ask for each event of each watcher.
    is_cached: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Initial,
    Live,
}

impl Registry {
    /// Starts a watch. A start revision that is forgotten gives a stream of one `ERROR` event.
    pub(crate) async fn watch(
        &self,
        subject: &Subject,
        options: &ListOptions,
        presenter: Presenter,
    ) -> Result<impl Stream<Item = Bytes> + Send + 'static> {
        let filter = self.filter(&subject.kind, &subject.namespace, &subject.name, options)?;
        let cache = self.shown(&subject.kind)?;
        cache.wait_ready().await?;
        let initial = options.send_initial;
        let start = match (options.version, initial) {
            (VersionMatch::Latest, Some(false)) => {
                cache.wait_fresh().await?;
                Start::Now
            }
            (VersionMatch::Latest, _) => {
                cache.wait_fresh().await?;
                Start::Current
            }
            (VersionMatch::Any, Some(false)) => Start::Now,
            (VersionMatch::Any, _) => Start::Current,
            (VersionMatch::NotOlderThan(revision) | VersionMatch::Exact(revision), Some(true)) => {
                cache.wait_for(revision).await?;
                Start::Current
            }
            (VersionMatch::NotOlderThan(revision) | VersionMatch::Exact(revision), _) => {
                Start::After(revision)
            }
        };
        let watcher = self.watcher(&cache, filter, start, options.bookmarks).await;
        let format = presenter.format();
        let session = watcher.map(|watcher| Session {
            kind: Arc::clone(&subject.kind),
            watcher,
            presenter,
            frames: Arc::clone(&self.frames),
            deadline: Box::pin(tokio::time::sleep(self.watch_timeout(options))),
            stage: Stage::Initial,
            is_cached: subject.kind.is_cached(),
            mark_initial: initial == Some(true) && options.bookmarks,
        });
        Ok(match session {
            Ok(session) => {
                futures::future::Either::Left(futures::stream::unfold(Box::new(session), Session::step))
            }
            Err(error @ Error::Expired(_)) => {
                let event = format.event("ERROR", &error.status());
                futures::future::Either::Right(futures::stream::iter(event))
            }
            Err(error) => return Err(error),
        })
    }

    /// Begins a watch, with the help of the store where the cache lacks what it begins with.
    async fn watcher(&self, cache: &Cache, filter: Filter, start: Start, bookmarks: bool) -> Result<Watcher> {
        match start {
            Start::After(revision) => cache.watch_after(filter, revision, bookmarks).await,
            Start::Current if cache.is_hollow() => {
                // The store may have forgotten the revision of a cache that had nothing to do.
                cache.wait_fresh().await?;
                let mut watcher = cache.watch(filter.clone(), Start::Now, bookmarks)?;
                let entries = self.list_at(&filter, watcher.revision, None, 0).await?.entries;
                watcher.begin_with(entries.into_iter().map(Delivery::added).collect());
                Ok(watcher)
            }
            _ => cache.watch(filter, start, bookmarks),
        }
    }

    fn watch_timeout(&self, options: &ListOptions) -> Duration {
        let least = self.config.min_watch_timeout;
        options.timeout.unwrap_or_else(|| least + Duration::from_secs(self.random_below(least.as_secs())))
    }
}

impl Session {
    async fn step(mut self: Box<Self>) -> Option<(Bytes, Box<Self>)> {
        loop {
            let delivery = match (self.stage, self.watcher.initial()) {
                (_, Some(delivery)) => delivery,
                (Stage::Live, None) => self.live().await?,
                (Stage::Initial, None) => {
                    self.stage = Stage::Live;
                    if !self.mark_initial {
                        continue;
                    }
                    let mark = self.presenter.bookmark(&self.kind, self.watcher.revision, true);
                    return Some((self.presenter.format().event("BOOKMARK", &mark)?, self));
                }
            };
            if let Some(bytes) = self.bytes(&delivery) {
                return Some((bytes, self));
            }
        }
    }

    /// What comes next; `None`: the watch is over.
    async fn live(&mut self) -> Option<Delivery> {
        if let Ok(delivery) = self.watcher.waiting() {
            return (!self.deadline.is_elapsed()).then_some(delivery);
        }
        self.watcher.rest().await;
        tokio::select! {
            biased;
            () = &mut self.deadline => None,
            delivery = self.watcher.next() => delivery,
        }
    }

    fn bytes(&mut self, delivery: &Delivery) -> Option<Bytes> {
        match delivery {
            Delivery::Bookmark(revision) => {
                let mark = self.presenter.bookmark(&self.kind, *revision, false);
                self.presenter.format().event("BOOKMARK", &mark)
            }
            Delivery::Change(told) => self.change(told),
        }
    }

    fn change(&mut self, told: &Told) -> Option<Bytes> {
        let live = (self.stage == Stage::Live).then_some(&*self.frames);
        if self.is_cached {
            return self.presenter.change(&self.kind, told, live);
        }
        self.presenter.change(&self.kind, &Told::new(told.kind, told.entry.served(&self.kind).ok()?), live)
    }
}
