//! Disaster recovery tests: forcing a new cluster after quorum loss, and offline snapshot save and restore.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube_store::engine::{Batch, Engine, LogEngine};
use kube_store::internal::MemoryEngine;
use kube_store::raft::{LocalNetwork, MemberChange, MemberInfo, RaftConfig, RaftStore, force_new_cluster};
use kube_store::snapshot::History;
use kube_store::{
    Config, EmbeddedStore, Error, EtcdConfig, EtcdServer, LeaseRequest, Member, PutRequest, RangeRequest,
    SnapshotCheck, Store, StoreExt, TxnRequest, WatchRequest, snapshot,
};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

async fn open(network: &LocalNetwork, disk: &MemoryEngine, config: RaftConfig) -> RaftStore {
    let id = config.id;
    let member = RaftStore::open(disk.clone(), config, network.transport(id)).await.unwrap();
    network.attach(id, member.inbox());
    member
}

/// Returns the disks of three members that stopped right after a put of `color` was acknowledged.
async fn stopped_group() -> [MemoryEngine; 3] {
    let network = LocalNetwork::default();
    let disks = [(); 3].map(|()| MemoryEngine::default());
    let mut members = Vec::new();
    for (id, disk) in (1..).zip(&disks) {
        members.push(open(&network, disk, RaftConfig::member(id, 3)).await);
    }
    members[0].put("color", "green").await.unwrap();
    for member in members {
        member.close().await;
    }
    disks
}

#[tokio::test(start_paused = true)]
async fn force_new_cluster_keeps_data_and_accepts_new_members() {
    let [mut disk, ..] = stopped_group().await;
    let network = LocalNetwork::default();
    let alone = EmbeddedStore::with_engine(disk.clone(), Config::default()).await.unwrap_err();
    assert!(alone.to_string().contains("--force-new-cluster"), "{alone}");
    let removed: Vec<u64> =
        force_new_cluster(&mut disk, None).unwrap().iter().map(|member| member.id).collect();
    assert_eq!(removed, [2, 3]);

    let survivor = open(&network, &disk, RaftConfig::member(1, 3)).await;
    assert_eq!(survivor.get("color").await.unwrap().unwrap().value, "green");
    survivor.put("color", "red").await.unwrap();
    assert!(survivor.change_members(vec![MemberChange::Add(MemberInfo::new(2))]).await.is_err());
    let fourth = open(&network, &MemoryEngine::default(), RaftConfig::joining(4)).await;
    survivor.change_members(vec![MemberChange::Add(MemberInfo::new(4))]).await.unwrap();
    survivor.put("color", "blue").await.unwrap();
    assert_eq!(fourth.get("color").await.unwrap().unwrap().value, "blue");
}

/// Copies a running member's disk to `image`, as a power cut right after an acknowledged put of `color` leaves it.
/// Returns the put's revision.
async fn crash_after_put(image: &mut dyn Engine) -> i64 {
    let disk = MemoryEngine::default();
    let member = open(&LocalNetwork::default(), &disk, RaftConfig::member(1, 1)).await;
    member.put("color", "red").await.unwrap();
    let revision = member.put("color", "green").await.unwrap();

    let mut batch = Batch::default();
    let mut copy = |key: &[u8], value: &[u8]| {
        batch.put(key, |buffer| buffer.extend_from_slice(value));
        Ok(())
    };
    disk.scan(b"", &mut copy).unwrap();
    image.commit(&batch).unwrap();
    revision
}

#[tokio::test(start_paused = true)]
async fn offline_snapshot_has_writes_that_are_only_in_raft_log() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let mut image = LogEngine::open(&path("member")).unwrap();
    let acknowledged = crash_after_put(&mut image).await;

    let read_only = LogEngine::open_read_only(&path("member")).unwrap();
    snapshot::save(read_only, File::create_new(path("running")).unwrap(), History::Included).await.unwrap();
    snapshot::save(image, File::create_new(path("stopped")).unwrap(), History::Included).await.unwrap();

    for file in ["running", "stopped"].map(path) {
        let restored = EmbeddedStore::restore(file.with_extension("d"), &file, SnapshotCheck::Required).await;
        assert_eq!(restored.unwrap(), acknowledged);
    }
}

#[tokio::test(start_paused = true)]
async fn force_new_cluster_with_bump_keeps_log_and_forces_watchers_to_relist() {
    let mut disk = MemoryEngine::default();
    let acknowledged = crash_after_put(&mut disk).await;
    force_new_cluster(&mut disk, Some(&|_| 1000)).unwrap();

    let network = LocalNetwork::default();
    let survivor = open(&network, &disk, RaftConfig::member(1, 1)).await;
    let joined = open(&network, &MemoryEngine::default(), RaftConfig::joining(4)).await;
    survivor.change_members(vec![MemberChange::Add(MemberInfo::new(4))]).await.unwrap();

    for (member, written) in [(&survivor, 1), (&joined, 2)] {
        assert_eq!(member.get("color").await.unwrap().unwrap().mod_revision, acknowledged);
        let resumed = member.watch(WatchRequest::prefix("color").from_revision(acknowledged + 500)).await;
        assert!(matches!(resumed, Err(Error::Compacted { .. })));
        assert_eq!(member.put("more", "1").await.unwrap(), acknowledged + 1000 + written);
    }
}

#[test]
fn force_new_cluster_rejects_empty_disk() {
    assert!(matches!(force_new_cluster(&mut MemoryEngine::default(), None), Err(Error::Unavailable { .. })));
}

#[tokio::test]
async fn bump_revision_after_restore_forces_watchers_to_relist() {
    let dir = tempfile::tempdir().unwrap();
    let disk = MemoryEngine::default();
    let file = dir.path().join("snapshot");
    let restored = dir.path().join("restored");
    let store = EmbeddedStore::with_engine(disk.clone(), Config::default()).await.unwrap();
    for (key, value) in [("gone", "1"), ("color", "green"), ("color", "red")] {
        store.put(key, value).await.unwrap();
    }
    store.delete("gone").await.unwrap();
    drop(store);
    let saved = snapshot::save(disk, File::create_new(&file).unwrap(), History::Included).await.unwrap();
    snapshot::verify(&file).unwrap();
    EmbeddedStore::restore(&restored, &file, SnapshotCheck::Required).await.unwrap();
    let bumped = snapshot::bump_revision(&mut LogEngine::open(&restored).unwrap(), 1000).unwrap();
    assert_eq!(bumped, saved + 1000);

    for written in 1..=2 {
        let store = EmbeddedStore::open(&restored, Config::default()).await.unwrap();
        assert_eq!(store.get("color").await.unwrap().unwrap().value, "red");
        assert_eq!(store.get("gone").await.unwrap(), None);
        let resumed = store.watch(WatchRequest::prefix("color").from_revision(saved + 1)).await;
        assert!(matches!(resumed, Err(Error::Compacted { .. })));
        assert_eq!(store.put("more", "1").await.unwrap(), bumped + written);
    }
    File::options().write(true).open(&file).unwrap().set_len(4096 + 32).unwrap();
    assert!(matches!(snapshot::verify(&file), Err(Error::Corrupt { .. })));
}

#[tokio::test]
async fn snapshot_restores_when_compaction_revision_is_delete() {
    for later_writes in [0, 1] {
        let dir = tempfile::tempdir().unwrap();
        let disk = MemoryEngine::default();
        let file = dir.path().join("snapshot");
        let restored = dir.path().join("restored");
        let store = EmbeddedStore::with_engine(disk.clone(), Config::default()).await.unwrap();
        store.put("gone", "1").await.unwrap();
        store.delete("gone").await.unwrap();
        store.compact(store.head().await.unwrap()).await.unwrap();
        for _ in 0..later_writes {
            store.put("color", "green").await.unwrap();
        }
        drop(store);
        snapshot::save(disk, File::create_new(&file).unwrap(), History::Included).await.unwrap();
        let head = EmbeddedStore::restore(&restored, &file, SnapshotCheck::Required).await.unwrap();
        let store = EmbeddedStore::open(&restored, Config::default()).await.unwrap();
        let mut watch = store.watch(WatchRequest::prefix("next").from_revision(head)).await.unwrap();
        assert_eq!(store.put("next", "1").await.unwrap(), head + 1);
        assert_eq!(watch.next().await.unwrap().unwrap().events[0].kv.mod_revision, head + 1);
    }
}

#[tokio::test]
async fn multi_page_snapshot_preserves_all_versions() {
    let dir = tempfile::tempdir().unwrap();
    let disk = MemoryEngine::default();
    let file = dir.path().join("snapshot");
    let restored = dir.path().join("restored");
    let store = EmbeddedStore::with_engine(disk.clone(), Config::default()).await.unwrap();
    for number in 0..3000 {
        let value = format!("{number} {}", "so alike that it is packed ".repeat(20));
        store.put(format!("{}", number * 7 % 2500), value).await.unwrap();
    }
    store.compact(2700).await.unwrap();
    let versions = async |store: &EmbeddedStore| {
        let at = |revision| store.range(RangeRequest::default().at_revision(revision));
        [at(2700).await, at(3001).await].map(|range| range.unwrap().kvs)
    };
    let written = versions(&store).await;
    drop(store);
    snapshot::save(disk, File::create_new(&file).unwrap(), History::Included).await.unwrap();
    EmbeddedStore::restore(&restored, &file, SnapshotCheck::Required).await.unwrap();
    assert_eq!(versions(&EmbeddedStore::open(&restored, Config::default()).await.unwrap()).await, written);
}

#[tokio::test]
async fn snapshot_without_history_keeps_keys_leases_and_records() {
    let dir = tempfile::tempdir().unwrap();
    let [running, stopped] = ["running", "stopped"].map(|name| dir.path().join(name));
    let disk = MemoryEngine::default();
    let store = Arc::new(EmbeddedStore::with_engine(disk.clone(), Config::default()).await.unwrap());
    let hour = Duration::from_secs(3600);

    store.lease(LeaseRequest::Grant { id: 7, ttl: hour }).await.unwrap();
    store.put("color", "outdated").await.unwrap();
    let puts = [PutRequest::new("gone", "outdated"), PutRequest::new("color", "red").with_lease(7)];
    store.txn(TxnRequest::of(puts.map(Into::into))).await.unwrap();
    store.put("large", vec![1; 100_000]).await.unwrap();
    store.delete("gone").await.unwrap();
    let metadata = store.metadata().unwrap();
    metadata.write_records(vec![("auth/note".into(), Some("1".into()))]).await.unwrap();
    let records = metadata.records().await.unwrap();
    let current = store.list("").await.unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = EtcdConfig::new([format!("http://{}", listener.local_addr().unwrap())]);
    tokio::spawn(EtcdServer::new(store, Member::default()).serve(listener, CancellationToken::new()));
    let timeout = Duration::from_secs(60);
    snapshot::download_without_history(&server, File::create_new(&running).unwrap(), timeout).await.unwrap();
    snapshot::save(disk, File::create_new(&stopped).unwrap(), History::Omitted).await.unwrap();

    for file in [running, stopped] {
        assert!(!String::from_utf8_lossy(&std::fs::read(&file).unwrap()).contains("outdated"));

        let restored = file.with_extension("restored");
        EmbeddedStore::restore(&restored, &file, SnapshotCheck::Required).await.unwrap();
        let store = EmbeddedStore::open(&restored, Config::default()).await.unwrap();
        assert_eq!(store.list("").await.unwrap(), current);
        assert_eq!(store.metadata().unwrap().records().await.unwrap(), records);
        store.lease(LeaseRequest::TimeToLive { id: 7 }).await.unwrap();
    }
}
