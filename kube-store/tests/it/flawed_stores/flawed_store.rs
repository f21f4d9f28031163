//! An in-memory store with one flaw of a store over SQLite, PostgreSQL, MySQL, Redis or DynamoDB.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt;
use kube_store::testing::Database;
use kube_store::{
    Error, EventKind, KeyRange, LeaseRequest, LeaseResponse, MemoryStore, Op, OpResult, Precondition,
    RangeRequest, RangeResponse, Result, Revision, Store, StoreExt, StoreStatus, TxnRequest, TxnResponse,
    WatchProgress, WatchRequest, WatchResponse, WatchStream,
};
use parking_lot::Mutex;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flaw {
    None,
    /// A `BLOB` column holds 65,535 bytes.
    TruncatesValues,
    /// A `TEXT` column holds UTF-8.
    ValuesAreText,
    /// The key is a `VARCHAR(255)`.
    TruncatesKeys,
    /// `ORDER BY` ignores case.
    SortsByCollation,
    /// A prefix goes into `LIKE` without escapes.
    PrefixIsPattern,
    /// Only the first page of a query is read.
    LimitsRows,
    /// `count` is the number of returned rows.
    CountsPage,
    /// Statements run in autocommit mode.
    CommitsEachOperation,
    /// Comparisons are read before the write begins, as under `READ COMMITTED`.
    ComparesBeforeLocking,
    /// The change feed has only new rows.
    OmitsPrevKv,
    /// A watch selects the rows after its start, whichever are left.
    WatchesPastCompaction,
    /// A broadcast channel overflows, and its error is ignored.
    DropsEventsOfSlowReader,
    /// Compaction deletes all rows before its revision.
    CompactsCurrentKeys,
    /// Numbers are floating-point, as in Lua.
    RoundsLeaseIds,
    /// A watch sends only events.
    IgnoresProgress,
    /// A lease is the database's own TTL, which writes no event.
    ExpiresWithoutEvents,
    /// The revision is `MAX(mod_revision)`.
    RevisionFromKeys,
    /// The compacted revision is kept in memory.
    CompactionPerHandle,
    /// Leases are kept in memory.
    LeasesPerHandle,
    /// The revision is read once, and then counted in memory.
    RevisionPerHandle,
    /// Writes reach watchers through a channel in memory.
    WatchPerHandle,
    /// Only a mutex in memory keeps transactions apart.
    LockPerHandle,
}

pub(super) struct FlawedDatabase {
    data: Arc<MemoryStore>,
    flaw: Flaw,
}

impl FlawedDatabase {
    pub(super) fn new(flaw: Flaw) -> Self {
        Self { data: Arc::default(), flaw }
    }

    pub(super) fn handle(&self) -> FlawedStore {
        FlawedStore {
            data: self.data.clone(),
            flaw: self.flaw,
            own: Arc::default(),
            lock: Default::default(),
        }
    }
}

impl Database for FlawedDatabase {
    type Store = FlawedStore;

    async fn open(&self) -> Result<FlawedStore> {
        Ok(self.handle())
    }
}

#[derive(Debug)]
pub(super) struct FlawedStore {
    data: Arc<MemoryStore>,
    flaw: Flaw,
    own: Arc<Mutex<HandleState>>,
    lock: tokio::sync::Mutex<()>,
}

/// The changes that were made through one handle.
#[derive(Debug, Default)]
struct HandleState {
    revisions: BTreeSet<Revision>,
    leases: BTreeSet<i64>,
    compacted: Revision,
}

impl FlawedStore {
    async fn compare_then_write(&self, request: TxnRequest) -> Result<TxnResponse> {
        let TxnRequest { compares, success, failure } = request;
        let succeeded = self.data.txn(TxnRequest { compares, ..TxnRequest::default() }).await?.succeeded;
        tokio::task::yield_now().await;
        let response = self.data.txn(TxnRequest::of(if succeeded { success } else { failure })).await?;
        Ok(TxnResponse { succeeded, ..response })
    }

    async fn commit_each(&self, ops: Vec<Op>) -> Result<TxnResponse> {
        let mut all = TxnResponse { succeeded: true, ..TxnResponse::default() };
        for op in ops {
            let response = self.data.txn(TxnRequest::of([op])).await?;
            all.revision = response.revision;
            all.results.extend(response.results);
        }
        Ok(all)
    }
}

#[async_trait]
impl Store for FlawedStore {
    async fn range(&self, mut request: RangeRequest) -> Result<RangeResponse> {
        match (self.flaw, &mut request.range) {
            (Flaw::PrefixIsPattern, KeyRange::Prefix(prefix)) if prefix.ends_with(b"%") => {
                prefix.truncate(prefix.len() - 1);
            }
            (Flaw::CompactionPerHandle, _) if self.own.lock().compacted == 0 => {
                return Ok(self.data.range(request).await.unwrap_or_default());
            }
            _ => {}
        }

        let mut response = self.data.range(request).await?;
        match self.flaw {
            Flaw::SortsByCollation => response.kvs.sort_by_key(|kv| kv.key.to_ascii_lowercase()),
            Flaw::LimitsRows => response.kvs.truncate(1000),
            Flaw::CountsPage => response.count = response.kvs.len() as u64,
            Flaw::CompactsCurrentKeys => {
                response.kvs.retain(|kv| kv.mod_revision >= self.own.lock().compacted)
            }
            _ => {}
        }
        Ok(response)
    }

    async fn txn(&self, mut request: TxnRequest) -> Result<TxnResponse> {
        for op in &mut request.success {
            let Op::Put(put) = op else { continue };
            match self.flaw {
                Flaw::TruncatesValues => put.value.truncate(65535),
                Flaw::ValuesAreText => put.value = String::from_utf8_lossy(&put.value).into_owned().into(),
                Flaw::TruncatesKeys => put.key.truncate(255),
                _ => {}
            }
        }

        let mut response = match self.flaw {
            Flaw::CommitsEachOperation => self.commit_each(request.success).await?,
            Flaw::ComparesBeforeLocking => self.compare_then_write(request).await?,
            Flaw::LockPerHandle => {
                let _guard = self.lock.lock().await;
                self.compare_then_write(request).await?
            }
            _ => self.data.txn(request).await?,
        };

        let mut own = self.own.lock();
        own.revisions.insert(response.revision);
        if let (Flaw::RevisionPerHandle, [OpResult::Put(put)]) = (self.flaw, &mut response.results[..]) {
            put.revision = 1 + own.revisions.len() as i64;
        }
        Ok(response)
    }

    async fn watch(&self, mut request: WatchRequest) -> Result<WatchStream> {
        match self.flaw {
            Flaw::OmitsPrevKv => request.prev_kv = false,
            Flaw::WatchesPastCompaction => {
                request.start_revision =
                    request.start_revision.map(|start| start.max(self.own.lock().compacted));
            }
            _ => {}
        }

        let watch = self.data.watch(request).await?;
        let revision = watch.revision();
        let progress =
            if self.flaw == Flaw::IgnoresProgress { WatchProgress::new(|| {}) } else { watch.progress() };
        let (flaw, own) = (self.flaw, self.own.clone());
        let delivered = watch.filter(move |response| {
            ready(response.as_ref().map_or(true, |response| is_delivered(flaw, &own.lock(), response)))
        });
        Ok(WatchStream::new(revision, progress, delivered))
    }

    async fn compact(&self, revision: Revision) -> Result<()> {
        if self.flaw != Flaw::DropsEventsOfSlowReader {
            self.data.compact(revision).await?;
        }
        self.own.lock().compacted = revision;
        Ok(())
    }

    async fn lease(&self, mut request: LeaseRequest) -> Result<LeaseResponse> {
        match (self.flaw, &mut request) {
            (Flaw::RoundsLeaseIds, LeaseRequest::Grant { id, .. }) => *id = *id as f64 as i64,
            (Flaw::LeasesPerHandle, LeaseRequest::Revoke { id } | LeaseRequest::TimeToLive { id })
                if !self.own.lock().leases.contains(id) =>
            {
                return Err(Error::Precondition(Precondition::LeaseNotFound(*id)));
            }
            _ => {}
        }

        let response = self.data.lease(request).await?;
        if let LeaseResponse::Granted { id, .. } = response {
            self.own.lock().leases.insert(id);
        }
        Ok(response)
    }

    async fn status(&self) -> Result<StoreStatus> {
        let mut status = self.data.status().await?;
        if self.flaw == Flaw::RevisionFromKeys {
            status.revision =
                self.data.list("").await?.kvs.iter().map(|kv| kv.mod_revision).max().unwrap_or(1);
        }
        Ok(status)
    }
}

fn is_delivered(flaw: Flaw, own: &HandleState, response: &WatchResponse) -> bool {
    let is_own = own.revisions.contains(&response.revision);
    match flaw {
        Flaw::WatchPerHandle => is_own,
        Flaw::ExpiresWithoutEvents => {
            is_own || response.events.iter().all(|event| event.kind == EventKind::Put)
        }
        Flaw::DropsEventsOfSlowReader => own.revisions.range(response.revision..).count() <= 256,
        _ => true,
    }
}
