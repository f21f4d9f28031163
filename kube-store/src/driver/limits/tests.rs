use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;

use super::{Limits, STANDALONE, record_name};
use crate::engine::{Batch, Engine, Fault, MemoryEngine, ScanCallback};
use crate::mvcc::MvccState;
use crate::raft::{LocalNetwork, MemberChange, MemberInfo, RaftConfig, RaftStore};
use crate::{
    AutoCompaction, Config, EmbeddedStore, Error, MemoryStore, Metadata, PutRequest, Store, StoreExt,
    TxnRequest, WatchRequest,
};

const MEMORY: u64 = 10 << 20;
const QUOTA: u64 = MEMORY / 10;
const HISTORY: u64 = MEMORY / 16;
const LARGE: usize = 50_000;

fn machine(memory_bytes: u64) -> Config {
    Config {
        memory_bytes,
        max_history_bytes: memory_bytes / 16,
        watch_batch_bytes: 2 * LARGE,
        is_marked_for_deletion: |value| value.ends_with(b"deleted"),
        ..Config::default()
    }
}

/// An engine that fails as on a full disk.
#[derive(Debug)]
struct RetryableEngine(MemoryEngine);

impl Engine for RetryableEngine {
    fn scan(&self, prefix: &[u8], visit: &mut ScanCallback<'_>) -> io::Result<()> {
        self.0.scan(prefix, visit)
    }

    fn commit(&mut self, batch: &Batch) -> io::Result<()> {
        assert!(batch.bytes() < 4 << 20, "a batch of {} bytes", batch.bytes());
        self.0.commit(batch)
    }

    fn can_retry_commit(&self) -> bool {
        true
    }

    fn disk_bytes(&self) -> u64 {
        0
    }
}

async fn member(network: &LocalNetwork, engine: impl Engine, config: RaftConfig) -> RaftStore {
    let id = config.id;
    let store = RaftStore::open(engine, config, network.transport(id)).await.unwrap();
    network.attach(id, store.inbox());
    store
}

/// Starts a group whose last member has `MEMORY`, and whose leader is the first and has more.
async fn group() -> Vec<RaftStore> {
    let network = LocalNetwork::default();
    let mut members = Vec::new();
    for (id, memory) in [(1, 100 * MEMORY), (2, 100 * MEMORY), (3, MEMORY)] {
        let config = RaftConfig { store: machine(memory), ..RaftConfig::member(id, 3) };
        members.push(member(&network, MemoryEngine::default(), config).await);
    }
    members[0].members().await.unwrap();
    members[0].transfer_leader(1).await.unwrap();
    members
}

/// Writes twice `QUOTA`, and returns the quota that lets the store's data grow by half.
async fn outgrow_quota(store: &dyn Store) -> u64 {
    for number in 0..40 {
        store.put(format!("/old/{number}"), vec![b'x'; LARGE]).await.unwrap();
    }
    let mut bytes = 0;
    for kv in store.list("/").await.unwrap().kvs {
        bytes += (kv.key.len() + kv.value.len() + 320) as u64;
    }
    bytes * 3 / 2
}

/// Creates keys until the store is full, and returns their number.
async fn fill(store: &dyn Store, prefix: &str, size: usize) -> u64 {
    for count in 0..10_000 {
        match store.put(format!("{prefix}{count}"), vec![b'x'; size]).await {
            Ok(_) => {}
            Err(Error::NoSpace { .. }) => return count,
            Err(error) => panic!("{error}"),
        }
    }
    panic!("the store takes any number of keys");
}

async fn quota(store: &dyn Store) -> u64 {
    store.status().await.unwrap().quota.unwrap().limit
}

/// Rewrites a large value through `writer`, while two watchers of `store` read nothing.
async fn check_write_loop(writer: &dyn Store, store: &dyn Store) {
    let mut tenant = store.watch(WatchRequest::prefix("/tenant/")).await.unwrap();
    let mut bystander = store.watch(WatchRequest::prefix("/bystander/").with_prev()).await.unwrap();

    for round in 0..300_u32 {
        writer.put("/tenant/large", vec![b'x'; LARGE]).await.unwrap();
        if round % 10 == 0 {
            writer.put("/bystander/small", round.to_string()).await.unwrap();
        }
        store.get("/").await.unwrap();
        let bytes = store.status().await.unwrap().bytes;
        assert!(bytes <= HISTORY + 5 * LARGE as u64, "{bytes} bytes after {round} writes");
    }
    assert!(store.status().await.unwrap().bytes > HISTORY / 2, "only the excess is compacted");

    let mut previous = None;
    for round in (0..300).step_by(10) {
        let event = bystander.next().await.unwrap().unwrap().events.remove(0);
        assert_eq!((&event.kv.value, event.prev), (&round.to_string().into(), previous));
        previous = Some(event.kv);
    }
    tenant.next().await.unwrap().unwrap();
    std::assert_matches!(tenant.next().await.unwrap(), Err(Error::Compacted { .. }));
}

#[tokio::test]
async fn history_limit_holds_in_memory_and_on_disk_and_spares_other_watchers() {
    let store = MemoryStore::with_config(machine(MEMORY)).unwrap();
    check_write_loop(&store, &store).await;

    let engine = MemoryEngine::default();
    let store = EmbeddedStore::with_engine(engine.clone(), machine(MEMORY)).await.unwrap();
    check_write_loop(&store, &store).await;
    let before = store.status().await.unwrap();
    drop(store);

    assert!(engine.disk_bytes() < QUOTA);
    let after = EmbeddedStore::with_engine(engine, machine(MEMORY)).await.unwrap().status().await.unwrap();
    assert_eq!((after.bytes, after.compacted, after.quota), (before.bytes, before.compacted, before.quota));
}

#[tokio::test(start_paused = true)]
async fn history_limit_of_the_smallest_raft_member_holds() {
    let members = group().await;
    check_write_loop(&members[0], &members[2]).await;
}

#[tokio::test]
async fn history_limit_does_not_apply_without_auto_compaction() {
    let config = Config { auto_compaction: AutoCompaction::Off, quota_bytes: MEMORY, ..machine(MEMORY) };
    let store = MemoryStore::with_config(config).unwrap();
    for _ in 0..100 {
        store.put("large", vec![b'x'; LARGE]).await.unwrap();
    }
    assert_eq!(store.status().await.unwrap().compacted, 0);
}

#[tokio::test]
async fn default_quota_limits_the_number_of_tiny_keys() {
    let store = MemoryStore::with_config(machine(MEMORY)).unwrap();
    assert_eq!(fill(&store, "/tenant/", 1).await, QUOTA / 2048);
    assert_eq!(store.status().await.unwrap().quota.unwrap().used, QUOTA);
    store.put("/tenant/0", "an update").await.unwrap();
}

#[tokio::test]
async fn full_store_keeps_its_reserve_for_other_owners_and_for_deletions() {
    let store = MemoryStore::with_config(machine(MEMORY)).unwrap();
    store.put("/pods/bystander/web", "pending").await.unwrap();
    let count = fill(&store, "/maps/tenant/", 10_000).await;

    let mut size = 10_000;
    while store.put("/maps/tenant/0", vec![b'x'; size + 1000]).await.is_ok() {
        size += 1000;
    }
    while store.put("/maps/tenant/0", vec![b'x'; size + 1]).await.is_ok() {
        size += 1;
    }
    let used = store.status().await.unwrap().quota.unwrap().used;
    assert!((QUOTA + MEMORY / 128..QUOTA + MEMORY / 128 + 1000).contains(&used), "{used}");

    for _ in 0..100 {
        store.put("/maps/tenant/0", vec![b'y'; size]).await.unwrap();
        store.put("/pods/bystander/web", vec![b'x'; 5000]).await.unwrap();
        store.put("/pods/bystander/web", "running").await.unwrap();
    }
    store.put("/pods/bystander/new", "").await.unwrap_err();

    for number in 1..count {
        store.put(format!("/maps/tenant/{number}"), "x".repeat(10_000) + "deleted").await.unwrap();
    }
    for number in 0..count {
        store.delete(format!("/maps/tenant/{number}")).await.unwrap();
    }
    store.put("/pods/bystander/new", vec![b'x'; LARGE]).await.unwrap();
}

#[tokio::test]
async fn default_quota_lets_older_data_grow_but_does_not_rise_with_restarts() {
    for existing in [0, 40] {
        let engine = MemoryEngine::default();
        let open = async |config| EmbeddedStore::with_engine(engine.clone(), config).await.unwrap();
        let old =
            open(Config { quota_bytes: 8 << 30, max_history_bytes: u64::MAX, ..Config::default() }).await;
        for number in 0..existing {
            old.put(format!("/old/{number}"), vec![b'x'; LARGE]).await.unwrap();
        }
        let expected = QUOTA.max(old.status().await.unwrap().bytes * 3 / 2);
        drop(old);

        for start in 0..3 {
            let store = open(machine(MEMORY)).await;
            assert_eq!(quota(&store).await, expected);
            assert_eq!(fill(&store, &format!("/{start}/"), LARGE + start).await >= 19, start == 0);
        }
    }
}

#[tokio::test]
async fn deletion_marks_are_bounded_and_fit_for_every_small_object() {
    let store =
        MemoryStore::with_config(Config { quota_bytes: QUOTA, quota_reserve_bytes: 0, ..machine(MEMORY) })
            .unwrap();
    let count = fill(&store, "/claims/tenant/", 100).await;
    for number in 0..count {
        store.put(format!("/claims/tenant/{number}"), "x".repeat(200) + "deleted").await.unwrap();
    }

    // A client that can remove the mark adds it again and again.
    store.put("/claims/tenant/0", "x".repeat(200)).await.unwrap();
    for size in (1000..2 * QUOTA as usize).step_by(1000) {
        if store.put("/claims/tenant/0", "x".repeat(size) + "deleted").await.is_err() {
            break;
        }
        store.put("/claims/tenant/0", "x".repeat(size + 7)).await.unwrap();
    }
    let used = store.status().await.unwrap().quota.unwrap().used;
    assert!(used.abs_diff(QUOTA + 256 * count) < 1100, "{used} bytes in {count} keys");
}

#[test]
fn default_quota_ignores_a_record_that_the_data_outgrew_during_a_rollback() {
    let mut state = MvccState::new(false);
    let record = (record_name(STANDALONE), Some(QUOTA.to_be_bytes().to_vec().into()));
    state.write_records(vec![record], u64::MAX).unwrap();

    // The quota and twice the reserve hold 33 values.
    for count in 1..=40 {
        let put = PutRequest::new(format!("/{count:02}"), vec![b'x'; LARGE]);
        state.apply(TxnRequest::of([put.into()])).unwrap();

        let expected = if count <= 33 { QUOTA } else { (state.bytes() - state.history_bytes()) * 3 / 2 };
        assert_eq!(Limits::new(&state, &machine(MEMORY), STANDALONE).own_quota(), expected, "{count} values");
    }
}

#[tokio::test(start_paused = true)]
async fn joining_raft_member_fits_its_quota_to_the_data_of_the_group() {
    let network = LocalNetwork::default();
    let config = RaftConfig { store: machine(100 * MEMORY), ..RaftConfig::single() };
    let first = member(&network, MemoryEngine::default(), config).await;
    let expected = outgrow_quota(&first).await;

    // The first joiner finds no record, and the second finds one that caps its quota.
    let record = |id, quota: u64| (record_name(id), Some(quota.to_be_bytes().to_vec().into()));
    let mut joined = Vec::new();
    for (id, records, expected) in [(2, vec![], expected), (3, vec![record(2, 2 * QUOTA)], 2 * QUOTA)] {
        if let Some(previous) = joined.pop() {
            RaftStore::close(previous).await;
        }
        first.write_records(records).await.unwrap();
        let learner = MemberInfo { learner: true, ..MemberInfo::new(id) };
        first.change_members(vec![MemberChange::Add(learner)]).await.unwrap();
        let config = RaftConfig { store: machine(MEMORY), ..RaftConfig::joining(id) };
        joined.push(member(&network, MemoryEngine::default(), config).await);

        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(quota(&first).await, expected);
        let records = first.records().await.unwrap();
        assert_eq!(records[&record_name(id)], expected.to_be_bytes().as_slice());
    }
}

#[tokio::test(start_paused = true)]
async fn raft_members_share_the_smallest_quota_while_that_member_stays() {
    let members = group().await;
    for number in 0..12 {
        members[0].put(format!("/a/{number}"), vec![b'x'; LARGE]).await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(fill(&members[0], "/b/", LARGE).await, 8);
    assert_eq!(quota(&members[1]).await, QUOTA);

    members[0].change_members(vec![MemberChange::Remove(3)]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(quota(&members[0]).await, 100 * QUOTA);
}

#[tokio::test(start_paused = true)]
async fn raft_member_resumes_after_a_shortage() {
    let engine = MemoryEngine::default();
    let store = member(&LocalNetwork::default(), RetryableEngine(engine.clone()), RaftConfig::single()).await;
    store.put("a", "1").await.unwrap();

    engine.break_with(Fault::Before);
    store.put("a", "2").await.unwrap_err();
    assert!(futures::poll!(store.failed()).is_pending());
    assert_eq!(store.leader(), None);

    engine.repair();
    tokio::time::sleep(Duration::from_secs(1)).await;
    store.put("a", "3").await.unwrap();
    assert_eq!(store.leader(), Some(1));
}

#[tokio::test]
async fn failed_sync_is_reported_as_final() {
    let engines = [MemoryEngine::default(), MemoryEngine::default()];
    let stores: [Arc<dyn Store>; 2] = [
        Arc::new(EmbeddedStore::with_engine(engines[0].clone(), Config::default()).await.unwrap()),
        Arc::new(member(&LocalNetwork::default(), engines[1].clone(), RaftConfig::single()).await),
    ];
    for (engine, store) in engines.iter().zip(stores) {
        store.put("a", "1").await.unwrap();
        engine.break_with(Fault::After);
        store.put("a", "2").await.unwrap_err();

        let error = tokio::time::timeout(Duration::from_secs(60), store.failed()).await.unwrap();
        assert_eq!(error.to_string(), "storage failed, writes are stopped: sync failed");
    }
}

#[tokio::test]
async fn concurrent_large_writes_are_committed_in_small_batches() {
    let engine = RetryableEngine(MemoryEngine::default());
    let store = EmbeddedStore::with_engine(engine, machine(100 * MEMORY)).await.unwrap();
    let value = bytes::Bytes::from(vec![b'x'; 900_000]);

    let writes = (0..40).map(|_| store.put("large", value.clone()));
    futures::future::try_join_all(writes).await.unwrap();
    assert_eq!(store.get("large").await.unwrap().unwrap().version, 40);
}
