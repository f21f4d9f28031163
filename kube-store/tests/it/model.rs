//! Property tests that compare random operations against a trivial model: one map per revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{FutureExt, StreamExt};
use kube_store::internal::MemoryEngine;
use kube_store::{
    Compare, Config, DeleteRequest, EmbeddedStore, Error, EventKind, KeyRange, KeyValue, MemoryStore, Op,
    PutRequest, RangeRequest, Store, StoreExt, TxnRequest, WatchRequest, WatchStream,
};
use proptest::prelude::*;

type KeyValueMap = BTreeMap<Bytes, KeyValue>;
/// The kind, key, value and version of a watch event.
type EventSummary = (EventKind, Bytes, Bytes, i64);

#[derive(Debug, Clone)]
enum StoreOperation {
    Put(u8, u8),
    Delete(KeyRange),
    /// If the first key exists, puts the second and deletes the third; otherwise the reverse.
    Txn(u8, u8, u8),
    Range {
        back: i64,
        range: KeyRange,
        limit: usize,
    },
    Compact {
        back: i64,
    },
    Watch {
        back: i64,
        range: KeyRange,
    },
    ReadWatch(usize),
    Reopen,
}

fn key(n: u8) -> Bytes {
    format!("/{}/{}", n % 2, n / 2).into()
}

fn ranges() -> impl Strategy<Value = KeyRange> {
    let n = || 0..8u8;
    prop_oneof![
        4 => n().prop_map(|n| KeyRange::Key(key(n))),
        2 => (0..2u8).prop_map(|n| KeyRange::Prefix(format!("/{n}/").into())),
        1 => (n(), n()).prop_map(|(a, b)| KeyRange::Range(key(a), key(b))),
        1 => n().prop_map(|n| KeyRange::From(key(n))),
        1 => Just(KeyRange::All),
    ]
}

fn steps() -> impl Strategy<Value = Vec<StoreOperation>> {
    let step = prop_oneof![
        8 => (0..8u8, any::<u8>()).prop_map(|(k, v)| StoreOperation::Put(k, v)),
        3 => ranges().prop_map(StoreOperation::Delete),
        3 => (0..8u8, 0..4u8, 4..8u8).prop_map(|(a, b, c)| StoreOperation::Txn(a, b, c)),
        4 => (0..20i64, ranges(), 0..4usize).prop_map(|(back, range, limit)| StoreOperation::Range { back, range, limit }),
        1 => (0..10i64).prop_map(|back| StoreOperation::Compact { back }),
        2 => (-2..8i64, ranges()).prop_map(|(back, range)| StoreOperation::Watch { back, range }),
        2 => any::<usize>().prop_map(StoreOperation::ReadWatch),
        1 => Just(StoreOperation::Reopen),
    ];
    prop::collection::vec(step, 1..80)
}

/// The reference model: all keys and events of every revision.
struct ReferenceStoreModel {
    snapshots: Vec<KeyValueMap>,
    events: Vec<Vec<EventSummary>>,
    compacted: i64,
}

impl ReferenceStoreModel {
    fn new() -> Self {
        // Revisions 0 and 1 are empty.
        Self { snapshots: vec![KeyValueMap::new(); 2], events: vec![Vec::new(); 2], compacted: 0 }
    }

    fn revision(&self) -> i64 {
        self.snapshots.len() as i64 - 1
    }

    fn current(&self) -> &KeyValueMap {
        self.snapshots.last().unwrap()
    }

    fn commit(&mut self, puts: &[(Bytes, Bytes)], deletes: &[&KeyRange]) {
        let revision = self.revision() + 1;
        let mut keys = self.current().clone();
        let mut events = Vec::new();
        for (key, value) in puts {
            let kv = keys
                .entry(key.clone())
                .or_insert_with(|| KeyValue { create_revision: revision, ..Default::default() });
            kv.key = key.clone();
            kv.value = value.clone();
            kv.mod_revision = revision;
            kv.version += 1;
            events.push((EventKind::Put, key.clone(), value.clone(), kv.version));
        }
        for range in deletes {
            let gone: Vec<_> = keys.keys().filter(|key| range.contains(key)).cloned().collect();
            for key in gone {
                keys.remove(&key);
                events.push((EventKind::Delete, key, Bytes::new(), 0));
            }
        }
        if !events.is_empty() {
            self.snapshots.push(keys);
            self.events.push(events);
        }
    }
}

struct ModelCheckedWatch {
    stream: WatchStream,
    range: KeyRange,
    /// The next revision that the watch must deliver.
    next: i64,
}

impl ModelCheckedWatch {
    /// Reads and checks all events up to the model's revision. Returns whether the watch is still open.
    async fn read(&mut self, model: &ReferenceStoreModel) -> bool {
        if self.next > model.revision() + 1 {
            // A watch from a future revision sends nothing until that revision is near.
            assert!(self.stream.next().now_or_never().is_none());
            return true;
        }
        self.stream.progress().request();
        let mut received = Vec::new();
        loop {
            match self.stream.next().await.unwrap() {
                Ok(response) if response.events.is_empty() => {
                    if response.revision >= model.revision() {
                        break;
                    }
                }
                Ok(response) => received.push((response.revision, response.events)),
                Err(Error::Compacted { compacted }) => {
                    assert!(compacted > self.next, "cut although nothing was lost");
                    assert_eq!(compacted, model.compacted);
                    return false;
                }
                Err(error) => panic!("{error}"),
            }
        }
        let received: Vec<(i64, Vec<EventSummary>)> = received
            .into_iter()
            .map(|(revision, events)| {
                let seen = events.into_iter().map(|e| (e.kind, e.kv.key, e.kv.value, e.kv.version));
                (revision, seen.collect())
            })
            .collect();
        let expected: Vec<(i64, Vec<EventSummary>)> = (self.next..=model.revision())
            .filter_map(|revision| {
                let events =
                    model.events[revision as usize].iter().filter(|event| self.range.contains(&event.1));
                let events: Vec<_> = events.cloned().collect();
                (!events.is_empty()).then_some((revision, events))
            })
            .collect();
        assert_eq!(received, expected, "watching {:?} from {}", self.range, self.next);
        self.next = self.next.max(model.revision() + 1);
        true
    }
}

struct ModelTest<S> {
    store: S,
    model: ReferenceStoreModel,
    watchers: Vec<ModelCheckedWatch>,
}

impl<S: Store> ModelTest<S> {
    async fn step(&mut self, step: StoreOperation) {
        match step {
            StoreOperation::Put(k, v) => {
                self.store.put(key(k), vec![v]).await.unwrap();
                self.model.commit(&[(key(k), vec![v].into())], &[]);
            }
            StoreOperation::Delete(range) => {
                let expected = self.model.current().keys().filter(|key| range.contains(key)).count() as u64;
                let response = self.store.delete_with(DeleteRequest::new(range.clone())).await.unwrap();
                assert_eq!(response.deleted, expected);
                self.model.commit(&[], &[&range]);
            }
            StoreOperation::Txn(guard, a, b) => self.txn(key(guard), key(a), key(b)).await,
            StoreOperation::Range { back, range, limit } => {
                self.range(self.model.revision() - back, range, limit).await
            }
            StoreOperation::Compact { back } => self.compact(self.model.revision() - back).await,
            StoreOperation::Watch { back, range } => self.watch(self.model.revision() - back, range).await,
            StoreOperation::ReadWatch(n) if !self.watchers.is_empty() => {
                let n = n % self.watchers.len();
                if !self.watchers[n].read(&self.model).await {
                    self.watchers.remove(n);
                }
            }
            StoreOperation::ReadWatch(_) | StoreOperation::Reopen => {}
        }
        assert_eq!(self.store.revision().await.unwrap(), self.model.revision());
    }

    async fn txn(&mut self, guard: Bytes, a: Bytes, b: Bytes) {
        let ops = |put: &Bytes, delete: &Bytes| -> Vec<Op> {
            vec![PutRequest::new(put.clone(), "txn").into(), DeleteRequest::key(delete.clone()).into()]
        };
        let txn = TxnRequest {
            compares: vec![Compare::exists(guard.clone())],
            success: ops(&a, &b),
            failure: ops(&b, &a),
        };
        let response = self.store.txn(txn).await.unwrap();
        let exists = self.model.current().contains_key(&guard);
        assert_eq!(response.succeeded, exists);
        let (put, delete) = if exists { (a, b) } else { (b, a) };
        self.model.commit(&[(put, "txn".into())], &[&KeyRange::Key(delete)]);
        assert_eq!(response.revision, self.model.revision());
    }

    async fn range(&mut self, revision: i64, range: KeyRange, limit: usize) {
        let request = RangeRequest::new(range.clone()).at_revision(revision).with_limit(limit);
        let response = self.store.range(request).await;
        if revision > 0 && revision < self.model.compacted {
            assert!(
                matches!(response, Err(Error::Compacted { compacted }) if compacted == self.model.compacted)
            );
            return;
        }
        let response = response.unwrap();
        let keys = if revision > 0 { &self.model.snapshots[revision as usize] } else { self.model.current() };
        let expected: Vec<_> = keys.values().filter(|kv| range.contains(&kv.key)).cloned().collect();
        assert_eq!(response.count, expected.len() as u64);
        assert_eq!(response.more, limit > 0 && expected.len() > limit);
        let cut = if limit > 0 { limit.min(expected.len()) } else { expected.len() };
        assert_eq!(response.kvs, expected[..cut], "{range:?} at {revision}");
    }

    async fn compact(&mut self, revision: i64) {
        let outcome = self.store.compact(revision).await;
        if revision <= self.model.compacted {
            assert!(matches!(outcome, Err(Error::Compacted { .. })));
        } else {
            outcome.unwrap();
            self.model.compacted = revision;
        }
    }

    async fn watch(&mut self, start: i64, range: KeyRange) {
        let opened = self.store.watch(WatchRequest::new(range.clone()).from_revision(start)).await;
        let next = if start > 0 { start } else { self.model.revision() + 1 };
        match opened {
            Err(Error::Compacted { compacted }) => {
                assert!(compacted == self.model.compacted && next < compacted)
            }
            Err(error) => panic!("{error}"),
            Ok(stream) => {
                assert!(next >= self.model.compacted);
                self.watchers.push(ModelCheckedWatch { stream, range, next });
            }
        }
    }

    async fn finish(mut self) -> (S, ReferenceStoreModel) {
        for mut watcher in self.watchers.drain(..) {
            watcher.read(&self.model).await;
        }
        for revision in 1..=self.model.revision() {
            self.range(revision, KeyRange::All, 0).await;
        }
        (self.store, self.model)
    }
}

fn block_on(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn memory_store_matches_model(steps in steps()) {
        block_on(async {
            let mut run = ModelTest { store: MemoryStore::new(), model: ReferenceStoreModel::new(), watchers: Vec::new() };
            for step in steps {
                run.step(step).await;
            }
            run.finish().await;
        });
    }

    #[test]
    fn embedded_store_matches_model_across_reopens(steps in steps()) {
        block_on(async {
            let engine = MemoryEngine::default();
            let open = || EmbeddedStore::with_engine(engine.clone(), Config::default());
            let mut run = ModelTest { store: open().await.unwrap(), model: ReferenceStoreModel::new(), watchers: Vec::new() };
            for step in steps {
                if let StoreOperation::Reopen = step {
                    let (store, model) = run.finish().await;
                    drop(store);
                    run = ModelTest { store: open().await.unwrap(), model, watchers: Vec::new() };
                }
                run.step(step).await;
            }
            let (store, model) = run.finish().await;
            drop(store);
            ModelTest { store: open().await.unwrap(), model, watchers: Vec::new() }.finish().await;
        });
    }
}
