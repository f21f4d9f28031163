//! A workload of continuous writers, readers and one watcher that records everything they observe.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube_store::internal::simulation::{History, RecordedWatch, RecordedWatchResponse};
use kube_store::{EtcdStore, KeyRange, RangeRequest, Revision, Store, StoreExt, WatchRequest};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::checker::{AcknowledgedWrite, ClientObservations, ObservedRead, OperationTimeSpan};
use super::cluster::REQUEST_TIMEOUT;

const WRITERS: usize = 6;
const READERS: usize = 2;

/// The number of consecutive empty watches after which the watcher gives up, once all writes are done.
const MAX_EMPTY_WATCHES: usize = 8;

pub(super) struct ReadWriteWatchWorkload {
    clients: Vec<JoinHandle<Vec<CompletedOperation>>>,
    watcher: JoinHandle<Vec<RecordedWatch>>,
    acknowledged: watch::Sender<usize>,
    /// The revision that the watcher must reach before it stops.
    target_revision: watch::Sender<Option<Revision>>,
    stop: watch::Sender<bool>,
}

/// Whether a workload client writes or reads.
#[derive(Clone, Copy)]
enum ClientOperationKind {
    /// Writes a sequence of keys, each exactly once.
    Write(usize),
    /// Reads the most recently written key.
    Read(usize),
}

/// A completed client operation.
enum CompletedOperation {
    Write(AcknowledgedWrite),
    Read(ObservedRead),
}

/// The state shared by all workload clients.
#[derive(Clone)]
struct WorkloadClient {
    endpoints: Arc<[String]>,
    started_at: Instant,
    /// The most recently written key.
    last_key: Arc<Mutex<String>>,
    acknowledged: watch::Sender<usize>,
    stop: watch::Receiver<bool>,
}

impl ReadWriteWatchWorkload {
    pub(super) fn start(endpoints: Vec<String>) -> Self {
        let acknowledged = watch::Sender::new(0);
        let stop = watch::Sender::new(false);
        let target_revision = watch::Sender::new(None);
        let client = WorkloadClient {
            endpoints: endpoints.into(),
            started_at: Instant::now(),
            last_key: Arc::new(Mutex::new("/load/none".into())),
            acknowledged: acknowledged.clone(),
            stop: stop.subscribe(),
        };
        let roles =
            (0..WRITERS).map(ClientOperationKind::Write).chain((0..READERS).map(ClientOperationKind::Read));
        let clients = roles.map(|role| tokio::spawn(client.clone().run(role))).collect();
        let watcher = tokio::spawn(run_watcher(client.endpoints, target_revision.subscribe()));
        Self { clients, watcher, acknowledged, target_revision, stop }
    }

    /// Waits until `writes` more writes are acknowledged, the last of which began after this call.
    pub(super) async fn wait_for_writes(&self, writes: usize) {
        let mut acknowledged = self.acknowledged.subscribe();
        let target = *acknowledged.borrow() + writes + WRITERS;
        acknowledged.wait_for(|count| *count >= target).await.unwrap();
    }

    pub(super) async fn stop(self) -> ClientObservations {
        self.stop.send_replace(true);
        let mut observations = ClientObservations::default();
        for client in self.clients {
            for operation in client.await.unwrap() {
                match operation {
                    CompletedOperation::Write(write) => observations.writes.push(write),
                    CompletedOperation::Read(read) => observations.reads.push(read),
                }
            }
        }
        self.target_revision.send_replace(observations.writes.iter().map(|write| write.revision).max());
        observations.watches = self.watcher.await.unwrap();
        assert!(!observations.reads.is_empty(), "nothing was read");
        observations
    }
}

impl WorkloadClient {
    fn now(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_nanos()).unwrap()
    }

    /// Issues requests until stopped, failing over to the next member after an error or timeout. A request
    /// without a response may still have been applied.
    async fn run(self, role: ClientOperationKind) -> Vec<CompletedOperation> {
        let (ClientOperationKind::Write(mut endpoint_index) | ClientOperationKind::Read(mut endpoint_index)) =
            role;
        let mut connected = None;
        let mut operations = Vec::new();
        for n in 0u64.. {
            if *self.stop.borrow() {
                break;
            }
            let attempt = async {
                let store = match connected.take() {
                    Some(store) => store,
                    None => EtcdStore::connect(&self.endpoints[endpoint_index % self.endpoints.len()])
                        .await
                        .ok()?,
                };
                let operation = match role {
                    ClientOperationKind::Write(writer) => {
                        self.write(&store, writer, n).await.map(CompletedOperation::Write)?
                    }
                    ClientOperationKind::Read(_) => self.read(&store).await.map(CompletedOperation::Read)?,
                };
                Some((store, operation))
            };
            match timeout(REQUEST_TIMEOUT, attempt).await.ok().flatten() {
                Some((store, operation)) => {
                    connected = Some(store);
                    operations.push(operation);
                }
                None => {
                    endpoint_index += 1;
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
        operations
    }

    async fn write(&self, store: &EtcdStore, writer: usize, n: u64) -> Option<AcknowledgedWrite> {
        let key = format!("/load/{writer}/{n}");
        let start = self.now();
        let revision = store.put(key.clone(), key.clone()).await.ok()?;
        let span = OperationTimeSpan { start, end: self.now() };
        self.last_key.lock().clone_from(&key);
        self.acknowledged.send_modify(|count| *count += 1);
        Some(AcknowledgedWrite { key, revision, span })
    }

    async fn read(&self, store: &EtcdStore) -> Option<ObservedRead> {
        let (key, start) = (self.last_key.lock().clone(), self.now());
        let response = store.range(RangeRequest::key(key.clone())).await.ok()?;
        let mod_revision = response.kvs.first().map(|kv| kv.mod_revision);
        let span = OperationTimeSpan { start, end: self.now() };
        // Throttles reads so that they do not starve the writers.
        tokio::time::sleep(Duration::from_millis(5)).await;
        Some(ObservedRead { key, revision: response.revision, mod_revision, span })
    }
}

/// Watches all keys from revision 1 like a caching client, resuming on the next member whenever a watch stays
/// silent until the timeout.
async fn run_watcher(
    endpoints: Arc<[String]>,
    target_revision: watch::Receiver<Option<Revision>>,
) -> Vec<RecordedWatch> {
    let mut watches = Vec::new();
    let mut next = 1;
    let mut empty_watches = 0;
    let is_done =
        |next: Revision| target_revision.borrow().is_some_and(|target_revision| next > target_revision);
    for endpoint in endpoints.iter().cycle() {
        if is_done(next) || empty_watches >= MAX_EMPTY_WATCHES {
            break;
        }
        let request = WatchRequest::new(KeyRange::All).from_revision(next);
        let open = async { EtcdStore::connect(endpoint).await.ok()?.watch(request.clone()).await.ok() };
        let Some(mut stream) = timeout(REQUEST_TIMEOUT, open).await.ok().flatten() else { continue };
        let mut watched =
            RecordedWatch { request: request.clone(), opened: stream.revision(), told: Vec::new() };
        while !is_done(next) {
            let Ok(Some(Ok(response))) = timeout(REQUEST_TIMEOUT, stream.next()).await else { break };
            next = response.events.last().map_or(next, |event| event.kv.mod_revision + 1);
            watched.told.push(if response.events.is_empty() {
                RecordedWatchResponse::Progress(response.revision)
            } else {
                RecordedWatchResponse::Events(response.events)
            });
        }
        empty_watches =
            if watched.told.is_empty() && target_revision.borrow().is_some() { empty_watches + 1 } else { 0 };
        watches.push(watched);
    }
    watches
}

/// Reads a member's complete event history through a watch.
pub(super) async fn read_history(endpoint: &str) -> History {
    let store = EtcdStore::connect(endpoint).await.unwrap();
    // A sentinel write marks the end of the history.
    let last = store.put("/last", "x").await.unwrap();
    let mut stream = store.watch(WatchRequest::new(KeyRange::All).from_revision(1)).await.unwrap();
    let mut history = History::default();
    while history.newest() < last {
        let response = stream.next().await.unwrap().unwrap();
        history.add(response.revision, response.events);
    }
    history
}

/// Reads the event history of each endpoint.
pub(super) async fn read_histories(endpoints: &[String]) -> Vec<History> {
    let mut all = Vec::new();
    for endpoint in endpoints {
        all.push(read_history(endpoint).await);
    }
    all
}
