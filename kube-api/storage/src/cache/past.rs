//! Changes that a cache has left to the store, for a watch that starts in the past.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube_api_schema::error::{Error, Result};
use kube_store::{RangeRequest, Revision, WatchRequest};
use tokio::sync::OwnedSemaphorePermit;

use super::change::Change;
use super::driver::{Cache, READY_WITHIN};
use super::filter::Filter;
use super::state::Start;
use super::watcher::{Delivery, Watcher};

/// Which part of its budget for changes such a cache keeps itself.
pub(super) const AT_HAND: usize = 16;
/// How many watches of one field value may read the store's history at once. Each reads all changes of the resource, and after a restart
/// every kubelet has dozens: the others are told to list again, which the field index makes cheap.
pub(super) const NARROW_REPLAYS: usize = 2;
/// How long the turn of such a watch lasts after it has read all that it may, so that thousands in a row leave the processor to others.
const NARROW_REST: Duration = Duration::from_secs(4);

impl Cache {
    /// Begins a watch after a revision, with what the store knows of the changes that are no longer here.
    pub async fn watch_after(&self, filter: Filter, after: Revision, bookmarks: bool) -> Result<Watcher> {
        let expired = match self.watch(filter.clone(), Start::After(after), bookmarks) {
            Err(expired @ Error::Expired(_)) if self.0.replay_bytes > 0 => expired,
            other => return other,
        };
        if let Some(watcher) = self.unchanged(&filter, after, bookmarks).await {
            return Ok(watcher);
        }
        let Some((room, permit)) = self.room(&filter) else { return Err(expired) };
        let mut watcher = self.watch(filter.clone(), Start::Now, bookmarks)?;
        // A change, since the store tells of nothing else by itself. Those after the watcher's start it gets anyway.
        let last = self.0.state.lock().history.last();
        let Some(last) = last.filter(|last| *last > after) else { return Err(expired) };
        let mut left = room;
        let replayed = tokio::time::timeout(READY_WITHIN, self.replay(&filter, after, last, &mut left)).await;
        if let Some(permit) = permit {
            rest(permit, 1.0 - left as f64 / room as f64);
        }
        let mut missed = replayed.ok().flatten().ok_or(expired)?;
        missed.retain(|delivery| delivery.revision() <= watcher.revision);
        watcher.begin_with(missed);
        Ok(watcher)
    }

    /// Begins a watch of one object that has not changed after a revision, as are most of a kubelet's after a restart.
    async fn unchanged(&self, filter: &Filter, after: Revision, bookmarks: bool) -> Option<Watcher> {
        let (_, name) =
            filter.exact_field().filter(|(field, name)| *field == "metadata.name" && !name.contains('/'))?;
        let key = [&filter.prefix, name.as_bytes()].concat();
        let watcher = self.watch(filter.clone(), Start::Now, bookmarks).ok()?;
        self.entry(&key).filter(|entry| entry.revision() <= after)?;
        // A restored store has compacted the revisions at which the client may have seen something else.
        self.0.store.range(RangeRequest::key(key).at_revision(after).count_only()).await.ok()?;
        Some(watcher)
    }

    /// How many bytes a replay may read; `None` if listing again is cheaper.
    fn room(&self, filter: &Filter) -> Option<(usize, Option<OwnedSemaphorePermit>)> {
        let (held, at_hand) = {
            let state = self.0.state.lock();
            (state.held(), state.history.bytes)
        };
        if held == 0 || filter.exact_field().is_none() {
            return Some((self.0.replay_bytes.max(held), None));
        }
        // It would have to read more than what is at hand.
        let room = Some(self.0.replay_bytes).filter(|room| *room > at_hand)?;
        Some((room, Some(Arc::clone(&self.0.narrow_replays).try_acquire_owned().ok()?)))
    }

    /// The changes after a revision up to `last`; `None` if the store has forgotten them or they take more bytes than `room`.
    async fn replay(
        &self,
        filter: &Filter,
        after: Revision,
        last: Revision,
        room: &mut usize,
    ) -> Option<VecDeque<Delivery>> {
        let request = WatchRequest::prefix(self.0.prefix.clone()).from_revision(after + 1).with_prev();
        let mut stream = self.0.store.watch(request).await.ok()?;
        let (mut missed, mut revision) = (VecDeque::new(), after);
        while revision < last {
            let response = stream.next().await?.ok()?;
            revision = response.revision;
            for event in response.events {
                *room =
                    room.checked_sub(event.prev.as_ref().unwrap_or(&event.kv).bytes().max(event.kv.bytes()))?;
                let change = Change::told_by(event, revision, |kv| self.read(kv)).ok()?;
                let told = change.and_then(|change| Some(change.told(filter.view(&change)?)));
                missed.extend(told.map(Delivery::Change));
            }
        }
        Some(missed)
    }
}

/// Keeps a turn for that part of [`NARROW_REST`]; small replays end theirs at once.
fn rest(permit: OwnedSemaphorePermit, part: f64) {
    if part > 1.0 / AT_HAND as f64 {
        tokio::spawn(async move {
            tokio::time::sleep(NARROW_REST.mul_f64(part)).await;
            drop(permit);
        });
    }
}
