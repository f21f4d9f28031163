//! A store wrapper with injected bugs, to show that the tests detect them.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;

use crate::{
    Event, EventKind, InvalidRequest, LeaseRequest, LeaseResponse, Metadata, Op, OpResult, PutResponse,
    RangeRequest, RangeResponse, Result, Revision, Store, StoreExt, StoreStatus, TxnRequest, TxnResponse,
    WatchRequest, WatchResponse, WatchStream,
};

/// A bug injected between a store and its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StoreFault {
    /// A watch sends a progress notification before the events up to that revision.
    ProgressAhead,
    /// A watch resends an older response.
    BackInTime,
    /// A watch sends an event twice.
    Twice,
    /// A watch drops buffered responses when its reader is slow.
    LoseWhenSlow,
    /// A watch skips some events.
    SkipEvent,
    /// A watch that starts at the compaction revision omits the deletes of that revision.
    ForgetDeletes,
    /// Compaction removes delete events that a watch has not delivered yet.
    CompactDeletes,
    /// A watch from a future revision starts immediately.
    PastForFuture,
    /// A watch from a future revision sends a progress notification for the current revision.
    ProgressOfNow,
    /// A read returns the state before the latest write.
    StaleRead,
    /// A write is acknowledged but not applied.
    LoseWrite,
    /// A write's response carries the revision of the previous write.
    ReuseRevision,
    /// A read returns the wrong lease ID.
    WrongLease,
    /// The change counter of the metadata records never advances, which hides other writers' changes to them.
    OldRecords,
}

/// Bugs without a specific trigger fire once in this many operations.
const FAULT_PERIOD: u64 = 7;

/// A store wrapper that injects one bug and otherwise delegates to the inner store.
#[derive(Debug)]
pub struct FaultyStore {
    inner: Arc<dyn Store>,
    fault: StoreFault,
    state: Arc<Mutex<FaultInjectionState>>,
}

#[derive(Debug, Default)]
struct FaultInjectionState {
    operations: u64,
    /// The latest compaction revision.
    compacted: Revision,
    /// The revision before the latest write.
    before: Revision,
    newest: Revision,
    records_version: Option<u64>,
}

impl FaultInjectionState {
    /// Counts an operation and returns whether the bug should fire.
    fn should_fire(&mut self) -> bool {
        self.operations += 1;
        self.operations.is_multiple_of(FAULT_PERIOD)
    }
}

impl FaultyStore {
    /// Wraps `inner` and injects the bug `fault`.
    pub fn new(inner: Arc<dyn Store>, fault: StoreFault) -> Self {
        Self { inner, fault, state: Arc::default() }
    }

    /// Acknowledges a put without applying it.
    async fn drop_write(&self, request: &TxnRequest) -> Result<TxnResponse> {
        let revision = self.inner.revision().await? + 1;
        let put = OpResult::Put(PutResponse { revision, ..PutResponse::default() });
        let results = request.success.iter().map(|_| put.clone()).collect();
        Ok(TxnResponse { revision, succeeded: true, results })
    }

    fn inner_metadata(&self) -> Result<&dyn Metadata> {
        Ok(self.inner.metadata().ok_or(InvalidRequest::Unsupported("metadata records"))?)
    }
}

/// Returns whether a transaction consists only of unconditional puts.
fn is_put(request: &TxnRequest) -> bool {
    request.compares.is_empty() && request.success.iter().all(|op| matches!(op, Op::Put(_)))
}

#[async_trait]
impl Store for FaultyStore {
    async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let before = self.state.lock().before;
        let is_current = request.revision().is_none();
        if self.fault == StoreFault::StaleRead && is_current && before > 0 {
            let old = self.inner.range(request.clone().at_revision(before)).await;
            // Return the stale read only if it succeeded, because the old revision may have been compacted.
            if old.is_ok() {
                return old;
            }
        }
        let mut response = self.inner.range(request).await?;
        if self.fault == StoreFault::WrongLease {
            for kv in &mut response.kvs {
                if kv.lease != 0 {
                    kv.lease += 1;
                }
            }
        }
        Ok(response)
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        if self.fault == StoreFault::LoseWrite && is_put(&request) && self.state.lock().should_fire() {
            return self.drop_write(&request).await;
        }
        let mut response = self.inner.txn(request).await?;
        let mut state = self.state.lock();
        if response.revision > state.newest {
            state.before = response.revision - 1;
            state.newest = response.revision;
        }
        if self.fault == StoreFault::ReuseRevision && state.should_fire() {
            response.revision -= 1;
        }
        Ok(response)
    }

    async fn watch(&self, mut request: WatchRequest) -> Result<WatchStream> {
        let current = self.inner.revision().await?;
        let is_future = request.start_revision.is_some_and(|start| start > current + 1);
        if is_future && self.fault == StoreFault::PastForFuture {
            request.start_revision = None;
        }
        let start = request.start_revision;
        let inner = self.inner.watch(request).await?;
        let revision = inner.revision();
        let progress = inner.progress();
        let compacted = self.state.lock().compacted;
        let mut stream = FaultyWatch {
            inner,
            fault: self.fault,
            state: self.state.clone(),
            is_at_compaction: compacted > 0 && start == Some(compacted),
            compacted_at_open: compacted,
            ready: VecDeque::new(),
            recent: VecDeque::new(),
        };
        if is_future && self.fault == StoreFault::ProgressOfNow {
            stream.ready.push_back(Ok(WatchResponse { revision: current, events: Vec::new() }));
        }
        Ok(WatchStream::new(revision, progress, stream))
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        self.inner.compact(revision).await?;
        let mut state = self.state.lock();
        state.compacted = state.compacted.max(revision);
        Ok(())
    }

    async fn lease(&self, request: LeaseRequest) -> Result<LeaseResponse> {
        self.inner.lease(request).await
    }

    fn metadata(&self) -> Option<&dyn Metadata> {
        self.inner.metadata().and(Some(self))
    }

    async fn status(&self) -> Result<StoreStatus> {
        self.inner.status().await
    }
}

#[async_trait]
impl Metadata for FaultyStore {
    async fn records(&self) -> Result<BTreeMap<Bytes, Bytes>> {
        self.inner_metadata()?.records().await
    }

    async fn write_records(&self, changes: Vec<(Bytes, Option<Bytes>)>) -> Result<()> {
        self.inner_metadata()?.write_records(changes).await
    }

    async fn swap_records(
        &self,
        expected: (Bytes, Option<Bytes>),
        changes: Vec<(Bytes, Option<Bytes>)>,
    ) -> Result<bool> {
        self.inner_metadata()?.swap_records(expected, changes).await
    }

    fn records_version(&self) -> u64 {
        let version = self.inner.metadata().map_or(0, Metadata::records_version);
        match self.fault {
            StoreFault::OldRecords => *self.state.lock().records_version.get_or_insert(version),
            _ => version,
        }
    }

    async fn sub_revisions(&self, revision: Revision) -> Result<BTreeMap<Bytes, u32>> {
        self.inner_metadata()?.sub_revisions(revision).await
    }
}

/// A watch stream with an injected bug.
struct FaultyWatch {
    inner: WatchStream,
    fault: StoreFault,
    state: Arc<Mutex<FaultInjectionState>>,
    /// Whether the watch starts at the revision that was last compacted when it was opened.
    is_at_compaction: bool,
    /// The compaction revision when the watch was opened.
    compacted_at_open: Revision,
    ready: VecDeque<Result<WatchResponse>>,
    /// The most recently sent responses.
    recent: VecDeque<WatchResponse>,
}

/// The number of responses buffered for a slow reader before some are dropped.
const MAX_BUFFERED: usize = 3;

impl FaultyWatch {
    /// Queues a response, altered by the injected bug.
    fn push_response(&mut self, mut response: WatchResponse) {
        if response.events.is_empty() {
            return self.ready.push_back(Ok(response));
        }
        let (compacted, should_fire) = {
            let mut state = self.state.lock();
            (state.compacted, state.should_fire())
        };
        let revision = response.revision;
        match self.fault {
            StoreFault::ProgressAhead if should_fire => {
                self.ready.push_back(Ok(WatchResponse { revision, events: Vec::new() }));
            }
            StoreFault::Twice if should_fire => response.events.extend_from_within(..1),
            StoreFault::SkipEvent if should_fire => return,
            StoreFault::ForgetDeletes if self.is_at_compaction && revision == compacted => {
                drop_deletes(&mut response.events)
            }
            StoreFault::CompactDeletes if compacted > self.compacted_at_open && revision == compacted => {
                drop_deletes(&mut response.events);
            }
            _ => {}
        }
        self.recent.push_back(response.clone());
        if !response.events.is_empty() {
            self.ready.push_back(Ok(response));
        }
        if self.recent.len() > MAX_BUFFERED
            && let Some(old) = self.recent.pop_front()
            && self.fault == StoreFault::BackInTime
            && should_fire
        {
            self.ready.push_back(Ok(old));
        }
    }
}

fn drop_deletes(events: &mut Vec<Event>) {
    events.retain(|event| event.kind != EventKind::Delete);
}

impl Stream for FaultyWatch {
    type Item = Result<WatchResponse>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = &mut *self;

        // To lose responses, the watch reads all that are available and then drops those that overflow its buffer.
        let reads_ahead = this.fault == StoreFault::LoseWhenSlow;
        while this.ready.is_empty() || reads_ahead {
            match this.inner.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(response))) => this.push_response(response),
                Poll::Ready(last) if this.ready.is_empty() => return Poll::Ready(last),
                Poll::Pending if this.ready.is_empty() => return Poll::Pending,
                Poll::Ready(_) | Poll::Pending => break,
            }
        }
        if reads_ahead {
            this.ready.truncate(MAX_BUFFERED);
        }
        Poll::Ready(this.ready.pop_front())
    }
}
