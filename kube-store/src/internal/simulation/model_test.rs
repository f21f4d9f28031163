//! A randomized model-based test for any store: one writer and many readers and watchers, whose results are
//! checked against a model.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use fastrand::Rng;
use futures::{FutureExt, StreamExt};

use super::rule::{Invariant, InvariantResult};
use super::watch_check::{History, RecordedWatch, RecordedWatchResponse};
use crate::{
    Compare, DeleteRequest, Error, Event, EventFilter, EventKind, KeyRange, KeyValue, LeaseRequest,
    PutRequest, RangeRequest, Revision, Store, StoreExt, TxnRequest, WatchRequest, WatchStream,
};

/// The number of keys, kept small so that writes collide. They are split over two prefixes for prefix watches.
const KEYS: usize = 8;
/// The maximum number of concurrent watches.
const MAX_WATCHES: usize = 12;
/// How many revisions in the future a watch may start.
const MAX_FUTURE_REVISIONS: i64 = 10;
/// The ID of a lease that some keys are attached to and that does not expire during the test.
const LEASE_ID: i64 = 7;
/// A slow watcher reads a response in one of this many steps.
const SLOW_READ_ONE_IN: u8 = 6;

/// The environment of the randomized model-based test (`exercise`). It supplies the handles to the store and
/// may inject faults.
///
/// This environment defragments the store between all operations:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use kube_store::internal::simulation::{ModelTestEnvironment, exercise};
/// use kube_store::{MemoryStore, Store, async_trait};
///
/// struct Defragmenting(Arc<dyn Store>);
///
/// #[async_trait]
/// impl ModelTestEnvironment for Defragmenting {
///     async fn step(&mut self) -> Vec<Arc<dyn Store>> {
///         self.0.maintenance().unwrap().defragment().await.unwrap();
///         vec![self.0.clone()]
///     }
///
///     async fn idle(&mut self) -> bool {
///         false // This store delivers watch responses at once.
///     }
/// }
///
/// let mut environment = Defragmenting(Arc::new(MemoryStore::new()));
/// let report = exercise(7, 100, &mut environment).await.unwrap();
/// assert!(report.reads > 0);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait ModelTestEnvironment: Send {
    /// Runs before each step and may inject a fault. Returns the available handles, which all refer to the
    /// same logical store.
    async fn step(&mut self) -> Vec<Arc<dyn Store>>;

    /// Waits for watch responses to arrive. Returns `false` on timeout.
    async fn idle(&mut self) -> bool;
}

/// An environment with a single store that delivers watch responses without delay.
#[derive(Debug)]
pub struct SingleStoreEnvironment(pub Arc<dyn Store>);

#[async_trait]
impl ModelTestEnvironment for SingleStoreEnvironment {
    async fn step(&mut self) -> Vec<Arc<dyn Store>> {
        vec![self.0.clone()]
    }

    async fn idle(&mut self) -> bool {
        false
    }
}

/// Statistics of a run of the randomized model-based test (`exercise`) that upheld all invariants.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ModelTestReport {
    /// The final revision.
    pub revisions: Revision,
    /// The number of reads checked.
    pub reads: usize,
    /// The number of watches checked.
    pub watches: usize,
    /// The number of watches that ended because of compaction.
    pub cut: usize,
    /// The number of watch responses received.
    pub told: usize,
}

/// Runs `steps` random operations and checks their results. The store must be empty and have no other writer.
///
/// # Errors
/// Returns the first invariant violation.
pub async fn exercise(
    seed: u64,
    steps: usize,
    env: &mut impl ModelTestEnvironment,
) -> InvariantResult<ModelTestReport> {
    let mut run = ModelTest {
        rng: Rng::with_seed(seed),
        stores: env.step().await,
        model: BTreeMap::new(),
        history: History::default(),
        revision: 1,
        compacted: 0,
        values: 0,
        watches: Vec::new(),
        report: ModelTestReport::default(),
    };
    run.grant().await?;
    for _ in 0..steps {
        run.stores = env.step().await;
        run.step().await?;
    }
    run.finish(env).await
}

struct ModelTest {
    rng: Rng,
    stores: Vec<Arc<dyn Store>>,
    model: BTreeMap<Bytes, KeyValue>,
    history: History,
    revision: Revision,
    compacted: Revision,
    values: u64,
    watches: Vec<OpenWatch>,
    report: ModelTestReport,
}

/// An open watch and the responses received so far.
struct OpenWatch {
    recorded: RecordedWatch,
    stream: WatchStream,
    /// Whether the watcher reads only an occasional response instead of all available ones.
    is_slow: bool,
}

/// Turns a store error into a violation, since no request should fail in this test.
fn unexpected_error(error: Error) -> super::InvariantViolation {
    Invariant::Runs.violation(error.to_string())
}

/// Returns the request that produces a put event.
fn put_request(event: &Event) -> PutRequest {
    PutRequest::new(event.kv.key.clone(), event.kv.value.clone()).with_lease(event.kv.lease)
}

/// Returns the event for the deletion of `kv` at `revision`.
fn delete_event(kv: &KeyValue, revision: Revision) -> Event {
    Event {
        kind: EventKind::Delete,
        kv: KeyValue { key: kv.key.clone(), mod_revision: revision, ..KeyValue::default() },
        prev: Some(kv.clone()),
    }
}

impl ModelTest {
    /// Returns a random one of the available handles.
    fn store(&mut self) -> Arc<dyn Store> {
        let at = self.rng.usize(..self.stores.len().max(1));
        self.stores.get(at).cloned().unwrap_or_else(|| Arc::new(crate::MemoryStore::new()))
    }

    fn key(&mut self) -> Bytes {
        let n = self.rng.usize(..KEYS);
        Bytes::from(format!("/{}/{n}", if n.is_multiple_of(2) { "even" } else { "odd" }))
    }

    fn value(&mut self) -> Bytes {
        self.values += 1;
        self.values.to_string().into()
    }

    async fn grant(&mut self) -> InvariantResult {
        let ttl = Duration::from_secs(1 << 20);
        let granted = self.store().lease(LeaseRequest::Grant { id: LEASE_ID, ttl }).await;
        granted.map(drop).map_err(unexpected_error)
    }

    async fn step(&mut self) -> InvariantResult {
        match self.rng.u8(..20) {
            0..9 => self.write().await?,
            9..13 => self.read().await?,
            13 => self.compact().await?,
            14..17 => self.open_watch().await?,
            17 => self.close_watch()?,
            18 => {
                if let Some(watch) = self.rng.choice(&self.watches) {
                    watch.stream.progress().request();
                }
            }
            _ => {}
        }
        self.poll_watches()
    }

    /// Returns the event that a put of `key` would produce.
    fn put_event(&mut self, key: Bytes) -> Event {
        let old = self.model.get(&key).cloned();
        let kv = KeyValue {
            value: self.value(),
            create_revision: old.as_ref().map_or(self.revision + 1, |old| old.create_revision),
            mod_revision: self.revision + 1,
            version: old.as_ref().map_or(1, |old| old.version + 1),
            lease: if self.rng.u8(..4) == 0 { LEASE_ID } else { 0 },
            key,
        };
        Event { kind: EventKind::Put, kv, prev: old }
    }

    /// Returns the events that deleting `range` would produce.
    fn delete_events(&self, range: &KeyRange) -> Vec<Event> {
        let matching = self.model.values().filter(|kv| range.contains(&kv.key));
        matching.map(|kv| delete_event(kv, self.revision + 1)).collect()
    }

    async fn write(&mut self) -> InvariantResult {
        let (txn, events) = self.random_txn();
        let response = self.store().txn(txn).await.map_err(unexpected_error)?;
        self.record_write(response.revision, events)
    }

    /// Returns a random transaction, and the events that the model predicts for it.
    fn random_txn(&mut self) -> (TxnRequest, Vec<Event>) {
        let key = self.key();
        match self.rng.u8(..10) {
            0..5 => {
                let event = self.put_event(key);
                (TxnRequest::of([put_request(&event).into()]), vec![event])
            }
            5..7 => {
                let range = KeyRange::Key(key.clone());
                (TxnRequest::of([DeleteRequest::key(key).into()]), self.delete_events(&range))
            }
            7 => {
                let range = KeyRange::Prefix("/even/".into());
                (TxnRequest::of([DeleteRequest::prefix("/even/").into()]), self.delete_events(&range))
            }
            8 => {
                // Comparing with the store's revision fails, unless the key was the last one written.
                let mod_revision = self.model.get(&key).map_or(0, |kv| kv.mod_revision);
                let compared = if self.rng.bool() { self.revision } else { mod_revision };

                let event = self.put_event(key.clone());
                let txn = TxnRequest::of([put_request(&event).into()])
                    .when(Compare::mod_revision_eq(key, compared));
                let events = if compared == mod_revision { vec![event] } else { Vec::new() };
                (txn, events)
            }
            _ => {
                // A transaction must not change a key twice.
                let mut keys: Vec<Bytes> = (0..3).map(|_| self.key()).collect();
                keys.sort_unstable();
                keys.dedup();

                let events: Vec<Event> = keys.into_iter().map(|key| self.put_event(key)).collect();
                let txn = TxnRequest::of(events.iter().map(|event| put_request(event).into()));
                (txn, events)
            }
        }
    }

    /// Checks the revision of a write's response, and applies the write's events to the model.
    fn record_write(&mut self, revision: Revision, events: Vec<Event>) -> InvariantResult {
        // A write that changes nothing takes no revision.
        let expected = if events.is_empty() { self.revision } else { self.revision + 1 };
        if revision != expected {
            return Invariant::Revisions
                .broken(format!("a write was answered with {revision}, expected {expected}"));
        }
        for event in &events {
            match event.kind {
                EventKind::Put => self.model.insert(event.kv.key.clone(), event.kv.clone()),
                EventKind::Delete => self.model.remove(&event.kv.key),
            };
        }
        if !events.is_empty() {
            self.history.add(revision, events);
        }
        self.revision = revision;
        Ok(())
    }

    async fn read(&mut self) -> InvariantResult {
        self.report.reads += 1;
        let store = self.store();
        let key = self.key();
        let is_old = self.rng.u8(..4) == 0;
        let at = if is_old { self.rng.i64(self.compacted.max(1)..=self.revision) } else { self.revision };
        let mut request = RangeRequest::key(key.clone());
        if is_old {
            request = request.at_revision(at);
        }
        let response = store.range(request).await.map_err(unexpected_error)?;
        let expected = self.history.at(&key, at);
        if response.kvs.first() != expected || response.revision != self.revision {
            let actual = (response.revision, response.kvs);
            let rule = if is_old { Invariant::Reads } else { Invariant::Linearizable };
            return rule
                .broken(format!("a read at {at} of {} gave {actual:?} and not {expected:?}", self.revision));
        }
        Ok(())
    }

    /// Compacts to a random revision, often the latest one, which may be a delete.
    async fn compact(&mut self) -> InvariantResult {
        if self.compacted == self.revision {
            return Ok(());
        }
        let at =
            if self.rng.bool() { self.revision } else { self.rng.i64(self.compacted + 1..=self.revision) };
        self.compacted = at;
        self.store().compact(at).await.map_err(unexpected_error)
    }

    async fn open_watch(&mut self) -> InvariantResult {
        if self.watches.len() >= MAX_WATCHES {
            return Ok(());
        }
        let range = match self.rng.u8(..4) {
            0 => KeyRange::Key(self.key()),
            1 => KeyRange::Prefix("/odd/".into()),
            _ => KeyRange::All,
        };
        let mut request = WatchRequest { prev_kv: self.rng.bool(), ..WatchRequest::new(range) };
        request.start_revision = match self.rng.u8(..5) {
            0 => None,
            1 => Some(self.revision + self.rng.i64(1..=MAX_FUTURE_REVISIONS)),
            2 => Some(self.compacted.max(1)),
            _ => Some(self.rng.i64(self.compacted.max(1)..=self.revision)),
        };
        request.filter = self
            .rng
            .choice([EventFilter::All, EventFilter::All, EventFilter::DeletesOnly])
            .unwrap_or_default();
        let stream = self.store().watch(request.clone()).await.map_err(unexpected_error)?;
        let recorded = RecordedWatch { request, opened: stream.revision(), told: Vec::new() };
        self.watches.push(OpenWatch { recorded, stream, is_slow: self.rng.u8(..3) == 0 });
        Ok(())
    }

    /// Closes a random watch and checks its responses.
    fn close_watch(&mut self) -> InvariantResult {
        if self.watches.is_empty() {
            return Ok(());
        }
        let at = self.rng.usize(..self.watches.len());
        let watch = self.watches.swap_remove(at);
        self.check_watch(&watch.recorded)
    }

    fn check_watch(&mut self, recorded: &RecordedWatch) -> InvariantResult {
        self.report.watches += 1;
        self.report.told += recorded.told.len();
        if let Some(RecordedWatchResponse::Compacted(_)) = recorded.told.last() {
            self.report.cut += 1;
        }
        recorded.check(&self.history)
    }

    /// Polls every open watch, and checks those that have ended.
    fn poll_watches(&mut self) -> InvariantResult {
        // Going backwards keeps `swap_remove` from moving a watch that has not been polled yet.
        let mut ended = Vec::new();
        for index in (0..self.watches.len()).rev() {
            let watch = &mut self.watches[index];
            if watch.is_slow && self.rng.u8(..SLOW_READ_ONE_IN) != 0 {
                continue;
            }

            let limit = if watch.is_slow { 1 } else { usize::MAX };
            let is_open = watch.read_available(limit)?;
            if !is_open {
                ended.push(self.watches.swap_remove(index));
            }
        }

        for watch in &ended {
            self.check_watch(&watch.recorded)?;
        }
        Ok(())
    }

    /// Drains all open watches up to the final revision and checks them.
    async fn finish(mut self, env: &mut impl ModelTestEnvironment) -> InvariantResult<ModelTestReport> {
        self.stores = env.step().await;

        // A watch from a future revision reports nothing until the store gets there.
        let latest_start = self.watches.iter().map(|watch| watch.recorded.start()).max().unwrap_or(0);
        while self.revision <= latest_start {
            let event = self.put_event("/odd/1".into());
            let response = self.store().put_with(put_request(&event)).await.map_err(unexpected_error)?;
            self.record_write(response.revision, vec![event])?;
        }

        for mut watch in std::mem::take(&mut self.watches) {
            watch.stream.progress().request();
            while watch.read_available(usize::MAX)? && !watch.recorded.is_done(self.revision) {
                if !env.idle().await {
                    // Report a wrong response first, as it is more informative than a missing one.
                    watch.recorded.check(&self.history)?;
                    return Invariant::WatchGap
                        .broken(format!("{:?} is not told {}", watch.recorded, self.revision));
                }
                // A lagging member may have reported an old revision, so request progress again.
                watch.stream.progress().request();
            }
            self.check_watch(&watch.recorded)?;
        }
        Ok(ModelTestReport { revisions: self.revision, ..self.report })
    }
}

impl OpenWatch {
    /// Reads up to `limit` available responses. Returns whether the watch is still open.
    fn read_available(&mut self, limit: usize) -> InvariantResult<bool> {
        for _ in 0..limit {
            let actual = match self.stream.next().now_or_never() {
                None => return Ok(true),
                Some(Some(Ok(response))) if response.events.is_empty() => {
                    RecordedWatchResponse::Progress(response.revision)
                }
                Some(Some(Ok(response))) => RecordedWatchResponse::Events(response.events),
                Some(Some(Err(Error::Compacted { compacted }))) => {
                    self.recorded.told.push(RecordedWatchResponse::Compacted(compacted));
                    return Ok(false);
                }
                // From the client's point of view, the member is down.
                Some(None | Some(Err(Error::Unavailable { .. }))) => return Ok(false),
                Some(Some(Err(error))) => return Err(unexpected_error(error)),
            };
            self.recorded.told.push(actual);
        }
        Ok(true)
    }
}
