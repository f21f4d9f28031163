//! The task that follows the store.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryFutureExt};
use kube_api_schema::error::{Error, Result};
use kube_store::{
    KeyValue, RangeContent, RangeRequest, RangeResponse, Revision, WatchRequest, WatchResponse, WatchStream,
};
use tokio::time::Instant;

use super::change::Change;
use super::driver::Shared;
use super::entry::Entry;

/// How long to wait before the store is asked again, at first and at most.
const RETRY: Duration = Duration::from_millis(100);
const LAST_RETRY: Duration = Duration::from_secs(1);

impl Shared {
    pub(super) async fn follow(&self) {
        let (mut pause, mut spent, mut told) = (RETRY, 0, String::new());
        loop {
            let followed = self.follow_once(&mut spent).await;
            if self.state.lock().lose() {
                (pause, told) = (RETRY, String::new());
            }
            if let Err(error) = followed {
                self.complain(error, &mut told);
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(LAST_RETRY);
        }
    }

    /// Names an error in the log unless it is the one that was `told` last, and to readers if waiting does not help.
    fn complain(&self, error: Error, told: &mut String) {
        if std::mem::replace(told, error.to_string()) != *told {
            tracing::warn!(kind = %self.kind.kind, %error, "watch cache lost its connection to the store, retrying");
        }
        if matches!(error, Error::Unreadable(_)) {
            self.trouble.send_replace(Some(error));
        }
    }

    /// `spent` is the revision that was resumed from last. That is done once, since what the watch has ended with may come again.
    async fn follow_once(&self, spent: &mut Revision) -> Result<()> {
        let revision = self.state.lock().revision;
        let resumed = if revision == *spent { None } else { self.resume(revision).await? };
        *spent = revision;
        let (stream, known) = match resumed {
            Some(stream) => (stream, revision),
            None => self.list().await?,
        };
        *self.progress.lock() = Some(stream.progress());
        let revision = self.state.lock().revision;
        self.revision.send_replace(revision);
        self.read(stream, known).await
    }

    fn watching(&self) -> WatchRequest {
        WatchRequest { prev_kv: self.is_hollow, ..WatchRequest::prefix(self.prefix.clone()).with_progress() }
    }

    /// Reads from the store. One that is behind what this server has written was restored from a backup, and those writes are gone.
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let written = self.state.lock().ahead.last();
        let range = self.store.range(request).await?;
        if range.revision < written {
            self.state.lock().ahead.forget(range.revision);
        }
        Ok(range)
    }

    /// Goes on where the last watch ended, so that no client has to list again. `None`: the store has forgotten that revision, or had other
    /// objects then, as one that was restored from a backup.
    async fn resume(&self, revision: Revision) -> Result<Option<WatchStream>> {
        let all = RangeRequest::prefix(self.prefix.clone());
        let then = RangeRequest { revision: Some(revision), content: RangeContent::KeysOnly, ..all };
        match self.range(then).await {
            Ok(then) if self.state.lock().has_just(&then.kvs) => {
                let stream = self.store.watch(self.watching().from_revision(revision + 1)).await?;
                self.state.lock().follow();
                Ok(Some(stream))
            }
            Err(error @ Error::Unavailable(_)) => Err(error),
            _ => Ok(None),
        }
    }

    /// Begins anew: a watch, and the revision of the list.
    async fn list(&self) -> Result<(WatchStream, Revision)> {
        // Both at once, since a start waits for many of them: what the list has already is skipped in the watch.
        let (list, watch) =
            (self.range(RangeRequest::prefix(self.prefix.clone())), self.store.watch(self.watching()));
        let (range, mut stream) = tokio::try_join!(list, watch.map_err(Error::from))?;
        if range.revision < stream.revision() {
            stream = self.store.watch(self.watching().from_revision(range.revision + 1)).await?;
        }
        self.undecodable.lock().clear();
        let entries: Vec<Arc<Entry>> = range.kvs.into_iter().filter_map(|kv| self.entry(kv)).collect();
        // The revision of an empty store is 0 in some stores; the readers' "ready" is 1.
        self.state.lock().reset(range.revision.max(1), entries);
        Ok((stream, range.revision))
    }

    async fn read(&self, mut stream: WatchStream, listed: Revision) -> Result<()> {
        let mut bookmarks = tokio::time::interval(self.bookmark_interval);
        let progress = stream.progress();
        let mut due = false;
        loop {
            tokio::select! {
                response = stream.next() => match response {
                    Some(response) => {
                        let response = response?;
                        if response.revision > listed || response.events.is_empty() {
                            self.take(response, &mut due)?;
                        }
                    }
                    None => return Ok(()),
                },
                _ = bookmarks.tick() => {
                    due = true;
                    self.state.lock().age(Instant::now());
                    progress.request();
                }
            }
        }
    }

    fn take(&self, response: WatchResponse, due: &mut bool) -> Result<()> {
        let mut state = self.state.lock();
        for event in response.events {
            self.undecodable.lock().remove(&event.kv.key);
            let change = match self.is_hollow {
                true => Change::told_by(event, response.revision, |kv| self.entry(kv))?,
                false => {
                    let previous = state.get(&event.kv.key).cloned();
                    Change::of(event, response.revision, previous, |kv| self.entry(kv))
                }
            };
            change.into_iter().for_each(|change| state.apply(change, self.ring_bytes));
        }
        state.progress(response.revision);
        if std::mem::take(due) {
            state.bookmark();
        }
        let revision = state.revision;
        drop(state);
        self.announce(revision);
        Ok(())
    }

    fn entry(&self, KeyValue { key, value, mod_revision, .. }: KeyValue) -> Option<Arc<Entry>> {
        let entry = Entry::new(&self.kind, key.clone(), value, mod_revision).map(Arc::new);
        if let Err(error) = &entry {
            tracing::error!(?key, %error, "failed to decode stored object");
            self.undecodable.lock().insert(key);
        }
        entry.ok()
    }
}
