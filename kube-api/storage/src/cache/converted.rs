//! The objects of a watch cache in another version, for kinds whose versions only a converter knows.
//!
//! A task follows the first cache. What changed goes to the converter together, in the order in which it changed, and shows when it comes back;
//! the first cache goes on meanwhile, and forgets this one if it stays too far behind. As long as the converter fails, whoever waits for news gets its
//! error, and makes the task try again at once. An object that did not change is not converted again.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kube_api_kinds::convert;
use kube_api_kinds::convert::Converter;
use kube_api_kinds::kinds::Kind;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::nesting;
use kube_api_schema::object;
use kube_api_schema::selector::{FieldSelector, LabelSelector};
use kube_store::Revision;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::sync::mpsc::error::TryRecvError;
use tokio_util::sync::CancellationToken;

use super::change::{Change, ChangeKind};
use super::driver::{Cache, Shared};
use super::entry::Entry;
use super::filter::Filter;
use super::state::Start;
use super::watcher::{Delivery, Watcher};
use crate::config::Config;
use crate::services::Services;

/// How long a reader waits for what is being converted: somewhat longer than a converter may take.
const CONVERTED_WITHIN: Duration = Duration::from_secs(35);
/// How long to wait after a failure if nobody asks, and at most if it goes on like that.
const RETRY: Duration = Duration::from_millis(200);
const LAST_RETRY: Duration = Duration::from_secs(10);
/// How many objects are decoded at the same time.
const TOGETHER: usize = 500;

/// What such a cache is made of.
#[derive(Debug)]
pub(super) struct Source {
    cache: Cache,
    converter: Arc<dyn Converter>,
    services: Arc<Services>,
    /// Somebody waits for what could not be converted.
    again: Notify,
}

/// An object that changed, and how.
type Changed = (ChangeKind, Arc<Entry>);

impl Cache {
    /// Begins to show these objects in the version of `kind`, until `stop`.
    pub fn converted(
        &self,
        kind: &Kind,
        (converter, services): (Arc<dyn Converter>, Arc<Services>),
        config: &Config,
        stop: CancellationToken,
    ) -> Self {
        // With the same index, so that what is the same in both versions is kept once.
        let kind = Arc::new(Kind { fields: self.kind().fields.clone(), ..kind.clone() });
        let source = Source { cache: self.clone(), converter, services, again: Notify::new() };
        let (prefix, store) = (self.0.prefix.clone(), Arc::clone(&self.0.store));
        let shared = Arc::new(Shared::new(kind, prefix, store, config, stop.clone(), Some(source)));
        let task = Arc::clone(&shared);
        tokio::spawn(async move {
            if let Some(source) = &task.source {
                stop.run_until_cancelled(task.follow_source(source)).await;
            }
        });
        Self(shared)
    }
}

impl Source {
    /// Waits until everything up to a revision is converted, or could not be.
    pub(super) async fn wait_for(&self, shared: &Shared, revision: Revision) -> Result<()> {
        // Boxed, since one cache waits for another.
        Box::pin(async move {
            self.cache.wait_ready().await?;
            self.cache.wait_for(revision).await
        })
        .await?;
        let shows = shared.shows(revision);
        self.again.notify_one();
        let shown = tokio::time::timeout(CONVERTED_WITHIN, shows).await;
        shown.unwrap_or_else(|_| {
            let kind = &shared.kind;
            let reason = format!("conversion to {}, Kind={} takes too long", kind.api_version(), kind.kind);
            Err(Error::Conversion(reason))
        })
    }
}

impl Shared {
    async fn follow_source(&self, source: &Source) {
        let mut pause = RETRY;
        loop {
            match self.begin(source).await {
                Ok(()) => pause = RETRY,
                Err(error) => {
                    tracing::warn!(kind = %self.kind.kind, version = %self.kind.version, %error, "watch cache conversion failed");
                    self.trouble.send_replace(Some(error));
                    // An error says that the time is over, and nobody has asked.
                    _ = tokio::time::timeout(pause, source.again.notified()).await;
                    pause = (pause * 2).min(LAST_RETRY);
                }
            }
        }
    }

    /// Converts what there is, and then what comes, until changes may have been missed.
    async fn begin(&self, source: &Source) -> Result<()> {
        source.cache.wait_ready().await?;
        let everything = Filter {
            kind: Arc::clone(source.cache.kind()),
            prefix: self.prefix.clone(),
            labels: LabelSelector::default(),
            fields: FieldSelector::default(),
        };
        let mut watcher = source.cache.watch(everything, Start::Current, false)?;
        let initial: Vec<Changed> = std::iter::from_fn(|| watcher.initial()).filter_map(changed).collect();
        let entries = self.convert_new(source, initial).await?;
        let revision = watcher.revision.max(1);
        self.state.lock().reset(revision, entries);
        self.announce(revision);
        self.go_on(source, watcher).await
    }

    /// Converts what is not here already.
    async fn convert_new(&self, source: &Source, entries: Vec<Changed>) -> Result<Vec<Arc<Entry>>> {
        let known = |(_, entry): &Changed| {
            self.state.lock().get(&entry.key).filter(|known| known.revision() == entry.revision()).cloned()
        };
        let known: Vec<Option<Arc<Entry>>> = entries.iter().map(known).collect();
        let new = entries.into_iter().zip(&known).filter(|(_, known)| known.is_none());
        let new: Vec<Changed> = new.map(|(entry, _)| entry).collect();
        let mut converted = self.convert(source, &new).await?.into_iter();
        Ok(known.into_iter().filter_map(|known| known.or_else(|| converted.next())).collect())
    }

    async fn go_on(&self, source: &Source, mut watcher: Watcher) -> Result<()> {
        let mut revisions = source.cache.0.revision.subscribe();
        let mut bookmarks = tokio::time::interval(self.bookmark_interval);
        let (mut waiting, mut is_due) = (VecDeque::new(), false);
        loop {
            // What changed up to this revision is in the queue by now, and complete.
            let revision = *revisions.borrow_and_update();
            if !take(&mut watcher, &mut waiting) {
                return Ok(());
            }
            let complete = waiting.partition_point(|(_, entry): &Changed| entry.revision() <= revision);
            let changes: Vec<Changed> = waiting.drain(..complete).collect();
            self.show(source, changes, revision).await?;
            if std::mem::take(&mut is_due) {
                self.state.lock().bookmark();
            }
            tokio::select! {
                changed = revisions.changed() => changed.map_err(Error::internal)?,
                _ = bookmarks.tick() => {
                    is_due = true;
                    self.state.lock().age(tokio::time::Instant::now());
                    source.cache.0.request_progress();
                }
            }
        }
    }

    /// Shows changes as soon as all of them are converted.
    async fn show(&self, source: &Source, changes: Vec<Changed>, revision: Revision) -> Result<()> {
        let goes = |(change, _): &&Changed| *change == ChangeKind::Deleted;
        let new: Vec<Changed> = changes.iter().filter(|change| !goes(change)).cloned().collect();
        let mut converted = self.convert(source, &new).await?.into_iter();
        let mut state = self.state.lock();
        for (kind, entry) in changes {
            let previous = state.get(&entry.key).cloned();
            let next = match (kind, &previous) {
                (ChangeKind::Deleted, Some(last)) => Some(Arc::new(last.redated(entry.revision()))),
                (ChangeKind::Deleted, None) => None,
                _ => converted.next(),
            };
            if let Some(next) = next {
                let change = Change { revision: entry.revision(), kind, entry: next, previous };
                state.apply(change, self.ring_bytes);
            }
        }
        state.progress(revision);
        drop(state);
        self.announce(revision);
        Ok(())
    }

    async fn convert(&self, source: &Source, entries: &[Changed]) -> Result<Vec<Arc<Entry>>> {
        let version = self.kind.api_version();
        let mut converted = Vec::with_capacity(entries.len());
        for some in entries.chunks(TOGETHER) {
            let decode = |(_, entry): &Changed| nesting::parse(&entry.bytes()).map_err(Error::internal);
            let objects: Vec<Value> = some.iter().map(decode).collect::<Result<_>>()?;
            let objects = convert::all(&*source.converter, objects, &version, &*source.services).await?;
            for ((_, entry), object) in some.iter().zip(&objects) {
                converted.push(self.entry_of(entry, object::encode(object)?)?);
            }
        }
        Ok(converted)
    }

    fn entry_of(&self, entry: &Arc<Entry>, converted: Bytes) -> Result<Arc<Entry>> {
        if converted == entry.object().stored {
            return Ok(Arc::clone(entry));
        }
        Entry::new(&self.kind, entry.key.clone(), converted, entry.revision()).map(Arc::new)
    }
}

fn changed(delivery: Delivery) -> Option<Changed> {
    match delivery {
        Delivery::Change(told) => Some((told.kind, Arc::clone(&told.entry))),
        Delivery::Bookmark(_) => None,
    }
}

/// Takes over what has come; `false` when there may be more that is lost.
fn take(watcher: &mut Watcher, waiting: &mut VecDeque<Changed>) -> bool {
    loop {
        match watcher.waiting() {
            Ok(delivery) => waiting.extend(changed(delivery)),
            Err(error) => return error == TryRecvError::Empty,
        }
    }
}
