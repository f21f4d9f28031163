//! Reads a resource's past changes from the store.

use std::time::Duration;

use futures::StreamExt;
use kube_api_schema::error::{Error, Result};
use kube_store::{RangeRequest, Revision, WatchProgress, WatchRequest, WatchResponse, WatchStream};

use crate::cache::change::ObjectChange;
use crate::cache::handle::WatchCache;

/// The interval between progress requests. etcd ignores them until a watch has caught up.
const PROGRESS_RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl WatchCache {
    /// Visits the changes after `after` up to `through`, and subtracts their bytes from `budget`. Fails
    /// if they exceed it, or if any of them may be missing.
    pub(super) async fn read_changes(
        &self,
        after: Revision,
        through: Revision,
        budget: &mut usize,
        mut visit: impl FnMut(ObjectChange),
    ) -> Result<()> {
        let request = WatchRequest::prefix(self.0.prefix.clone()).from_revision(after + 1).with_prev();
        let mut stream = self.0.store.watch(request).await?;

        // Without a change at or after `through`, only a progress notification marks the end.
        let last_change = self.0.state.lock().history.last_revision();
        let progress =
            if last_change.is_none_or(|last| last < through) { Some(stream.progress()) } else { None };
        if progress.as_ref().is_some_and(|progress| !progress.is_exact) {
            return Err(expired("the store's progress notifications are not exact"));
        }

        let mut revision = after;
        while revision < through {
            let response = next_response(&mut stream, progress.as_ref()).await?;
            revision = response.revision;
            if revision < through && response.events.is_empty() {
                // The store's member is behind, and would repeat its answer.
                tokio::time::sleep(PROGRESS_RETRY_INTERVAL).await;
            } else if revision <= through {
                self.visit_events(response, budget, &mut visit)?;
            }
        }

        // A watch may start at the compaction revision itself, whose deletions can be gone.
        self.check_revision(after).await.map_err(Error::from)
    }

    /// Fails if the store has compacted `revision` or has not reached it.
    pub(super) async fn check_revision(&self, revision: Revision) -> kube_store::Result<()> {
        let request = RangeRequest::key(self.0.prefix.clone()).at_revision(revision).count_only();
        self.0.store.range(request).await.map(drop)
    }

    fn visit_events(
        &self,
        response: WatchResponse,
        budget: &mut usize,
        visit: &mut impl FnMut(ObjectChange),
    ) -> Result<()> {
        for event in response.events {
            let bytes = event.prev.as_ref().unwrap_or(&event.kv).bytes().max(event.kv.bytes());
            *budget =
                budget.checked_sub(bytes).ok_or_else(|| expired("the changes exceed the size limit"))?;

            let change =
                ObjectChange::from_event_with_prev(event, response.revision, |kv| self.intern_entry(kv));
            if let Some(change) = change? {
                visit(change);
            }
        }
        Ok(())
    }
}

/// Returns the next response, and requests `progress` while there is none.
async fn next_response(stream: &mut WatchStream, progress: Option<&WatchProgress>) -> Result<WatchResponse> {
    // A built-in store always has its history ready, so nothing else would yield during a long replay.
    tokio::task::coop::consume_budget().await;

    loop {
        let request_progress = async {
            if let Some(progress) = progress {
                progress.request();
            }
            tokio::time::sleep(PROGRESS_RETRY_INTERVAL).await;
        };
        tokio::select! {
            biased;
            response = stream.next() => {
                let response = response.ok_or_else(|| expired("the store's watch has ended"))?;
                return response.map_err(Error::from);
            }
            () = request_progress => {}
        }
    }
}

pub(super) fn expired(cause: &str) -> Error {
    Error::Expired(cause.to_owned())
}
