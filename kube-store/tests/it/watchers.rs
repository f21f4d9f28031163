//! Tests that a slow watcher receives every event without blocking other watchers.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use kube_store::{DeleteRequest, PutRequest, Revision, Store, StoreExt, TxnRequest};
use test_support::Deadline;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::http_and_tls::get;
use crate::instrumented_store::{InstrumentedStore, connect, serve};
use kube_store::internal::wire::etcdserverpb as pb;
use pb::watch_client::WatchClient;

/// The number of events to write, which is more than the server buffers for any watch.
const EVENTS: usize = 9000;
const VALUE_BYTES: usize = 1000;

/// The maximum number of responses in flight to a client that is not reading: the server's event buffer for
/// its watch plus the transport's buffers.
const MAX_IN_FLIGHT: u64 = 2000;

/// A watch of all test keys, on its own gRPC stream.
struct GrpcWatchClient {
    responses: Streaming<pb::WatchResponse>,
    _requests: tokio::sync::mpsc::Sender<pb::WatchRequest>,
    /// The revisions of the events received.
    revisions: Vec<Revision>,
}

impl GrpcWatchClient {
    async fn start(channel: &Channel) -> Self {
        let create = pb::WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let union = pb::watch_request::RequestUnion::CreateRequest(create);
        let (sender, receiver) = tokio::sync::mpsc::channel(1);
        sender.send(pb::WatchRequest { request_union: Some(union) }).await.unwrap();
        let requests = tokio_stream::wrappers::ReceiverStream::new(receiver);
        let mut responses = WatchClient::new(channel.clone()).watch(requests).await.unwrap().into_inner();
        assert!(responses.message().await.unwrap().unwrap().created);
        Self { responses, _requests: sender, revisions: Vec::new() }
    }

    async fn read(&mut self, events: usize) {
        while self.revisions.len() < events {
            let response = self.responses.message().await.unwrap().unwrap();
            assert!(!response.canceled, "{response:?}");
            for event in &response.events {
                let revision = event.kv.as_ref().unwrap().mod_revision;
                // Every revision has exactly one event here, so a gap fails immediately instead of hanging.
                assert!(
                    self.revisions.last().is_none_or(|last| *last + 1 == revision),
                    "{revision} comes too early"
                );
                self.revisions.push(revision);
            }
        }
    }

    /// Asserts that exactly these revisions were received, once each and in order.
    fn assert_received(&self, revisions: Range<Revision>) {
        assert!(
            self.revisions.iter().copied().eq(revisions),
            "{:?}…",
            &self.revisions[..20.min(self.revisions.len())]
        );
    }
}

async fn metric(address: &str, name: &str) -> i64 {
    let (_, page) = get(address, "/metrics").await;
    let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_watcher_gets_all_events_without_blocking_others() {
    let store = Arc::new(InstrumentedStore::default());
    let address = serve(store.clone()).await;
    let shared = connect(&address).await;
    let other = connect(&address).await;
    let mut slow = GrpcWatchClient::start(&shared).await;
    let mut same_connection = GrpcWatchClient::start(&shared).await;
    let mut other_connection = GrpcWatchClient::start(&other).await;
    assert_eq!(metric(&address, "etcd_debugging_mvcc_watcher_total").await, 3);
    let first = store.inner.revision().await.unwrap() + 1;
    let all = first..first + Revision::try_from(EVENTS).unwrap();
    for n in 0..EVENTS {
        store.inner.put(format!("k{}", n % 100), vec![0; VALUE_BYTES]).await.unwrap();
        // Keep reading the other watchers, so that only one falls behind.
        if n % 100 == 99 {
            same_connection.read(n + 1).await;
            other_connection.read(n + 1).await;
        }
    }
    same_connection.assert_received(all.clone());
    other_connection.assert_received(all.clone());

    assert_eq!(
        store.pulled_responses.load(Ordering::Relaxed),
        0,
        "nothing is fetched for one that does not read"
    );
    // The slow watcher needs events that the server's shared event buffer evicted long ago.
    while metric(&address, "etcd_debugging_mvcc_slow_watcher_total").await == 0 {
        let next = slow.revisions.len() + 1;
        slow.read(next).await;
        let ahead = store.pulled_responses.load(Ordering::Relaxed);
        assert!(ahead <= MAX_IN_FLIGHT, "{ahead} responses for one that has read {}", slow.revisions.len());
    }
    assert!(slow.revisions.len() < EVENTS);
    for part in (slow.revisions.len()..EVENTS).step_by(500) {
        slow.read(part).await;
        let ahead =
            store.pulled_responses.load(Ordering::Relaxed).saturating_sub(slow.revisions.len() as u64);
        assert!(ahead <= MAX_IN_FLIGHT, "{ahead} responses more than were read");
    }
    slow.read(EVENTS).await;
    slow.assert_received(all.clone());

    let deadline = Deadline::start();
    // The slow watcher rejoins the server's shared event buffer and continues without a gap.
    while metric(&address, "etcd_debugging_mvcc_slow_watcher_total").await > 0 {
        deadline.yield_now().await;
    }
    for _ in 0..10 {
        store.inner.put("k", "last").await.unwrap();
    }
    for watcher in [&mut slow, &mut same_connection, &mut other_connection] {
        watcher.read(EVENTS + 10).await;
        watcher.assert_received(first..all.end + 10);
    }
    assert_eq!(metric(&address, "etcd_debugging_mvcc_watcher_total").await, 3);
}

/// Writes continue while one watcher repeatedly falls behind and catches up, so that it switches between the
/// shared event buffer and its own under load.
#[tokio::test(flavor = "multi_thread")]
async fn watcher_falling_behind_and_catching_up_under_load_misses_no_events() {
    let store = Arc::new(InstrumentedStore::default());
    let address = serve(store.clone()).await;
    let channel = connect(&address).await;
    let mut fast = GrpcWatchClient::start(&channel).await;
    let mut slow = GrpcWatchClient::start(&channel).await;
    let first = store.inner.revision().await.unwrap() + 1;
    let mut written = 0;
    for _ in 0..3 {
        for _ in 0..6000 {
            store.inner.put("k", vec![0; VALUE_BYTES]).await.unwrap();
            written += 1;
            if written % 100 == 0 {
                fast.read(written).await;
            }
        }
        let writing = {
            let store = store.clone();
            tokio::spawn(async move {
                for _ in 0..1000 {
                    store.inner.put("k", vec![0; VALUE_BYTES]).await.unwrap();
                }
            })
        };
        written += 1000;
        tokio::join!(slow.read(written), fast.read(written));
        writing.await.unwrap();
    }
    let all = first..first + Revision::try_from(written).unwrap();
    slow.assert_received(all.clone());
    fast.assert_received(all);
}

/// Creates a watch, and returns its responses up to the one with the event of revision `last`.
async fn read_history(
    channel: &Channel,
    create: pb::WatchCreateRequest,
    last: Revision,
) -> Vec<pb::WatchResponse> {
    let union = pb::watch_request::RequestUnion::CreateRequest(create);
    let request = pb::WatchRequest { request_union: Some(union) };
    let requests = futures::StreamExt::chain(futures::stream::iter([request]), futures::stream::pending());
    let mut client = WatchClient::new(channel.clone()).max_decoding_message_size(64 << 20);
    let mut responses = client.watch(requests).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    let mut all = Vec::new();
    loop {
        let response = responses.message().await.unwrap().unwrap();
        let is_last = response.events.last().is_some_and(|event| revision_of(event) == last);
        all.push(response);
        if is_last {
            return all;
        }
    }
}

fn revision_of(event: &pb::Event) -> Revision {
    event.kv.as_ref().unwrap().mod_revision
}

/// Returns a request to watch all keys with the prefix `k`.
fn keys_from(start_revision: Revision) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { key: "k".into(), range_end: "l".into(), start_revision, ..Default::default() }
}

/// As in etcd, a response holds up to 1000 revisions, and a revision is never split across responses.
#[tokio::test]
async fn watch_history_is_batched_into_few_responses() {
    let store = Arc::new(InstrumentedStore::default());
    let channel = connect(&serve(store.clone()).await).await;
    let first = store.inner.revision().await.unwrap() + 1;
    for n in 0..1250 {
        let both = [PutRequest::new("k/a", format!("{n}")).into(), DeleteRequest::key("k/b").into()];
        store.inner.txn(TxnRequest::of(both)).await.unwrap();
        store.inner.put("k/b", "").await.unwrap();
        store.inner.put("other", "").await.unwrap();
    }
    let last = first + 3 * 1250 - 2;
    let create = keys_from(first);
    let all = read_history(&channel, create.clone(), last).await;
    let shape: Vec<_> = all.iter().map(|response| (response.events.len(), response.fragment)).collect();
    // The first transaction has no delete event, since the key does not exist yet.
    assert_eq!(shape, [(1499, false), (1500, false), (750, false)]);
    for response in &all {
        let newest = response.events.last().map_or(0, revision_of);
        assert_eq!(response.header.unwrap().revision, newest);
        assert!(response.events.is_sorted_by_key(revision_of));
    }
    let total: usize = all.iter().map(|response| response.events.len()).sum();
    assert_eq!(total, 2 * 1250 + 1249);
    // A watch that starts partway through gets only the remaining events.
    let create = pb::WatchCreateRequest { start_revision: last - 2, ..create };
    let all = read_history(&channel, create, last).await;
    assert_eq!(all.iter().map(|response| response.events.len()).collect::<Vec<_>>(), [3]);
}

/// As in etcd, a large response is fragmented only if the client asked for that, and is otherwise split only
/// between revisions.
#[tokio::test]
async fn large_watch_history_is_fragmented_only_on_request() {
    let store = Arc::new(InstrumentedStore::default());
    let channel = connect(&serve(store.clone()).await).await;
    let first = store.inner.revision().await.unwrap() + 1;
    for n in 0..20 {
        store.inner.put(format!("k/{n}"), vec![b'x'; 1 << 20]).await.unwrap();
    }
    let create = keys_from(first);
    let whole = read_history(&channel, create.clone(), first + 19).await;
    let shape: Vec<_> = whole.iter().map(|response| (response.events.len(), response.fragment)).collect();
    assert_eq!(shape, [(16, false), (4, false)]);
    let parts = read_history(&channel, pb::WatchCreateRequest { fragment: true, ..create }, first + 19).await;
    assert!(parts.iter().all(|part| part.events.len() == 1), "two are more than 2 MiB");
    let more: Vec<_> = parts.iter().map(|part| part.fragment).collect();
    assert_eq!(more, [[true; 15].as_slice(), &[false], &[true; 3], &[false]].concat());
}

/// A watcher counts as slow only while it still has history to read.
#[tokio::test]
async fn caught_up_watcher_is_not_counted_as_slow() {
    let store = Arc::new(InstrumentedStore::default());
    let address = serve(store.clone()).await;
    let channel = connect(&address).await;
    let first = store.inner.revision().await.unwrap() + 1;
    for _ in 0..10 {
        store.inner.put("k", "").await.unwrap();
    }
    let create =
        |start_revision| pb::WatchCreateRequest { key: "k".into(), start_revision, ..Default::default() };
    let mut streams = Vec::new();
    for start in [first, first + 1000] {
        let union = pb::watch_request::RequestUnion::CreateRequest(create(start));
        let request = pb::WatchRequest { request_union: Some(union) };
        let requests =
            futures::StreamExt::chain(futures::stream::iter([request]), futures::stream::pending());
        let mut responses = WatchClient::new(channel.clone()).watch(requests).await.unwrap().into_inner();
        assert!(responses.message().await.unwrap().unwrap().created);
        streams.push(responses);
    }
    assert_eq!(streams[0].message().await.unwrap().unwrap().events.len(), 10);
    let deadline = Deadline::start();
    while metric(&address, "etcd_debugging_mvcc_slow_watcher_total").await > 0 {
        deadline.yield_now().await;
    }
    assert_eq!(metric(&address, "etcd_debugging_mvcc_watcher_total").await, 2);
    let watch_labels =
        "{grpc_method=\"Watch\",grpc_service=\"etcdserverpb.Watch\",grpc_type=\"bidi_stream\"}";
    assert_eq!(metric(&address, &format!("grpc_server_msg_received_total{watch_labels}")).await, 2);
    assert_eq!(metric(&address, &format!("grpc_server_msg_sent_total{watch_labels}")).await, 3);
}

/// Stream message metrics also cover streams other than watches.
#[tokio::test]
async fn grpc_stream_messages_are_counted_in_metrics() {
    let store = Arc::new(InstrumentedStore::default());
    let address = serve(store).await;
    let channel = connect(&address).await;
    let mut leases = pb::lease_client::LeaseClient::new(channel.clone());
    let requests = futures::stream::iter((1..=3).map(|id| pb::LeaseKeepAliveRequest { id }));
    let mut responses = leases.lease_keep_alive(requests).await.unwrap().into_inner();
    for _ in 0..3 {
        responses.message().await.unwrap().unwrap();
    }
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(channel);
    let mut parts = maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    let mut count = 0;
    while parts.message().await.unwrap().is_some() {
        count += 1;
    }
    let labels = |method: &str, service: &str, kind: &str| {
        format!("{{grpc_method=\"{method}\",grpc_service=\"etcdserverpb.{service}\",grpc_type=\"{kind}\"}}")
    };
    let keep_alive = labels("LeaseKeepAlive", "Lease", "bidi_stream");
    let snapshot = labels("Snapshot", "Maintenance", "server_stream");
    for (name, expected) in [
        (format!("grpc_server_msg_received_total{keep_alive}"), 3),
        (format!("grpc_server_msg_sent_total{keep_alive}"), 3),
        (format!("grpc_server_msg_received_total{snapshot}"), 1),
        (format!("grpc_server_msg_sent_total{snapshot}"), count),
    ] {
        assert_eq!(metric(&address, &name).await, expected, "{name}");
    }
}
