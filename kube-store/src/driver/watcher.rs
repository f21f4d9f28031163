//! The event stream of a single watch.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::Stream;

use super::MvccDriverState;
use super::watcher_registry::WatcherPollResult;
use crate::mvcc::MvccState;
use crate::{Error, Event, Result, Revision, WatchProgress, WatchRequest, WatchResponse, WatchStream};

/// Registers a watcher and returns its stream.
pub(super) fn start(shared: &Arc<MvccDriverState>, request: WatchRequest) -> Result<WatchStream> {
    // The state stays locked until the watcher is registered, so that no revision is published in between.
    let state = shared.state.read();
    let visible = state.visible();
    let start = request.start_revision.filter(|revision| *revision > 0).unwrap_or(visible + 1);
    let compacted_at_start = state.compacted();
    if start < compacted_at_start {
        return Err(Error::Compacted { compacted: compacted_at_start });
    }
    let id = shared.watchers.lock().add(&request, start, visible);
    drop(state);

    if request.progress_notify {
        shared.wake_maintenance.notify_one();
    }

    let weak = Arc::downgrade(shared);
    let progress = WatchProgress::new(move || {
        let Some(shared) = weak.upgrade() else { return };
        let waker = shared.watchers.lock().request_progress(id);
        if let Some(waker) = waker {
            waker.wake();
        }
    });
    let watcher = WatcherStream {
        shared: shared.clone(),
        id,
        request,
        compacted_at_start,
        ready: VecDeque::new(),
        ended: false,
    };
    Ok(WatchStream::new(visible, progress, watcher))
}

/// The `Stream` implementation behind a `WatchStream`.
struct WatcherStream {
    shared: Arc<MvccDriverState>,
    id: u64,
    request: WatchRequest,
    /// The compaction revision when the watch started. Events at this revision get no previous value, even
    /// though it may remain in memory until the store is reopened.
    compacted_at_start: Revision,
    /// Responses read from the history but not yet yielded.
    ready: VecDeque<WatchResponse>,
    ended: bool,
}

impl WatcherStream {
    fn fill_buffer(&mut self, waker: &Waker) -> Result<Poll<()>> {
        // Hold the state lock while querying the watcher registry, so that the store's current revision stays
        // consistent with the watcher's pending revision.
        let shared = self.shared.clone();
        let state = shared.state.read();
        let work = shared.watchers.lock().take_pending(self.id, waker, state.visible());
        match work {
            WatcherPollResult::Nothing => return Ok(Poll::Pending),
            WatcherPollResult::Closed => return Err(Error::closed()),
            WatcherPollResult::Progress => {
                self.ready.push_back(WatchResponse { revision: state.visible(), events: Vec::new() })
            }
            WatcherPollResult::Backlog(responses) => {
                for WatchResponse { revision, events } in responses {
                    let events: Vec<_> = events.iter().filter_map(|event| self.filter_event(event)).collect();
                    if !events.is_empty() {
                        self.ready.push_back(WatchResponse { revision, events });
                    }
                }
            }
            WatcherPollResult::Events(from) => {
                if let Some(rest) = self.collect_events(&state, from)? {
                    shared.watchers.lock().requeue(self.id, rest);
                }
            }
        }
        Ok(Poll::Ready(()))
    }

    /// Buffers the events starting at revision `from`. Returns the revision to resume from if a batch limit
    /// was reached.
    fn collect_events(&mut self, state: &MvccState, from: Revision) -> Result<Option<Revision>> {
        /// The maximum number of revisions scanned per call, whether or not they match.
        const MAX_SCANNED_REVISIONS: i64 = 4096;
        if from < state.compacted() {
            return Err(Error::Compacted { compacted: state.compacted() });
        }
        let mut bytes = 0;
        for revision in from..=state.visible() {
            if bytes >= self.shared.config.watch_batch_bytes || revision - from >= MAX_SCANNED_REVISIONS {
                return Ok(Some(revision));
            }
            if !state.touches(revision, &self.request.range) {
                continue;
            }
            let all = state.events(revision).unwrap_or_default();
            let events: Vec<_> = all.iter().filter_map(|event| self.filter_event(event)).collect();
            if !events.is_empty() {
                bytes += events.iter().map(event_size).sum::<usize>();
                self.ready.push_back(WatchResponse { revision, events });
            }
        }
        Ok(None)
    }

    fn filter_event(&self, event: &Event) -> Option<Event> {
        if !self.request.filter.admits(event.kind) || !self.request.range.contains(&event.kv.key) {
            return None;
        }
        let include_prev = self.request.prev_kv && event.kv.mod_revision > self.compacted_at_start;
        let prev = if include_prev { event.prev.clone() } else { None };
        Some(Event { kind: event.kind, kv: event.kv.clone(), prev })
    }
}

pub(super) fn event_size(event: &Event) -> usize {
    event.kv.bytes() + event.prev.as_ref().map_or(0, |kv| kv.bytes()) + size_of::<Event>()
}

impl Stream for WatcherStream {
    type Item = Result<WatchResponse>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            if let Some(response) = self.ready.pop_front() {
                return Poll::Ready(Some(Ok(response)));
            }
            if self.ended {
                return Poll::Ready(None);
            }
            match self.fill_buffer(cx.waker()) {
                Ok(Poll::Ready(())) => {}
                Ok(Poll::Pending) => return Poll::Pending,
                Err(error) => {
                    self.ended = true;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}

impl Drop for WatcherStream {
    fn drop(&mut self) {
        self.shared.watchers.lock().remove(self.id);
    }
}
