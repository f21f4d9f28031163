//! etcdctl tests of endpoint status, members, alarms, and saving and restoring snapshots.

use kube_store::{Config, EmbeddedStore, RangeRequest, SnapshotCheck, Store, StoreExt};
use tokio::process::Command;

use super::EtcdctlFixture;
use crate::real_etcd::{RealEtcdProcess, free_urls, scratch};

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_endpoint_and_maintenance_commands_succeed() {
    let Some(server) = EtcdctlFixture::start().await else { return };
    assert!(server.ok(&["endpoint", "health"]).await.contains("is healthy"));
    let status = server.ok(&["endpoint", "status", "-w", "json"]).await;
    assert!(status.contains("\"version\":\"3.5."), "{status}");
    for format in ["simple", "table", "fields", "json"] {
        for subcommand in ["health", "status", "hashkv"] {
            // With `--cluster`, etcdctl discovers the endpoints from the member list.
            let output = server.ok(&["endpoint", subcommand, "--cluster", "-w", format]).await;
            assert!(output.contains(&server.endpoint), "{subcommand}, {format}: {output}");
        }
        assert!(server.ok(&["member", "list", "-w", format]).await.contains(&server.endpoint), "{format}");
    }
    assert!(server.ok(&["defrag"]).await.contains("Finished defragmenting"));
    assert!(server.ok(&["move-leader", "1"]).await.contains("Leadership transferred"));
    server.fails(&["move-leader", "2"], "bad leader transferee").await;
    server.stop().await;
}

/// The throughput that etcdctl expects depends on the machine. A slow machine misses it although no request fails.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "etcdctl writes for a minute"]
async fn etcdctl_check_perf_and_datascale_pass() {
    let Some(server) = EtcdctlFixture::start().await else { return };
    let (_, text) = server.run(&["check", "perf", "--load", "s"], "").await;
    assert!(text.contains("PASS: Throughput"), "{text}");
    // `etcdctl check datascale` reads the server's memory usage before and after its writes.
    let scale = server.ok(&["check", "datascale", "--load", "s"]).await;
    assert!(scale.contains("PASS: Approximate system memory used"), "{scale}");
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_cannot_add_or_remove_members_of_standalone_server() {
    let Some(server) = EtcdctlFixture::start().await else { return };
    let members = server.ok(&["member", "list"]).await;
    assert!(members.contains(&server.endpoint) && members.contains("one"), "{members}");
    server.ok(&["member", "update", "1", "--peer-urls=http://127.0.0.1:2380"]).await;
    server.fails(&["member", "update", "2", "--peer-urls=http://127.0.0.1:2380"], "member not found").await;
    server.fails(&["member", "remove", "2"], "member not found").await;
    server.fails(&["member", "remove", "1"], "not enough started members").await;
    server.fails(&["member", "promote", "1"], "can only promote a learner member").await;
    server
        .fails(&["member", "add", "two", "--peer-urls=http://127.0.0.1:2380"], "Peer URLs already exists")
        .await;
    server.fails(&["member", "add", "two", "--peer-urls=http://127.0.0.1:2"], "only member").await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exceeding_quota_raises_nospace_alarm_until_disarmed() {
    let Some(server) = EtcdctlFixture::with_quota(20_000).await else { return };
    let value = "x".repeat(1000);
    let mut puts = 0;
    while server.run(&["put", &format!("k{puts}"), &value], "").await.0 {
        puts += 1;
    }
    assert!(puts > 10, "{puts}");
    assert_eq!(server.ok(&["alarm", "list"]).await, "memberID:1 alarm:NOSPACE \n");
    server.ok(&["del", "", "--prefix"]).await;
    let revision = server.store.revision().await.unwrap().to_string();
    server.ok(&["compaction", "--physical", &revision]).await;
    server.fails(&["put", "k", "1"], "database space exceeded").await;
    server.fails(&["lease", "grant", "10"], "database space exceeded").await;
    assert_eq!(server.ok(&["alarm", "disarm"]).await, "memberID:1 alarm:NOSPACE \n");
    server.ok(&["put", "k", "1"]).await;
    assert_eq!(server.ok(&["alarm", "list"]).await, "");
    server.stop().await;
}

/// Writes a history with every kind of data that a snapshot must preserve.
async fn write_history(store: &dyn Store) {
    for n in 0..500 {
        store.put(format!("/many/{n:04}"), vec![b'x'; n]).await.unwrap();
    }
    store.delete("/many/0007").await.unwrap();
    let grant = kube_store::LeaseRequest::Grant { id: 77, ttl: std::time::Duration::from_secs(3600) };
    store.lease(grant).await.unwrap();
    store.put_with(kube_store::PutRequest::new("/leased", "1").with_lease(77)).await.unwrap();
    store.compact(100).await.unwrap();
    store.put("/many/0001", "newer").await.unwrap();
    store.delete("/many/0002").await.unwrap();
}

/// Asserts that two stores have the same contents, at the current and at an earlier revision.
async fn assert_same(ours: &dyn Store, theirs: &dyn Store) {
    for revision in [0, 200] {
        let request = RangeRequest::default().at_revision(revision);
        let a = ours.range(request.clone()).await.unwrap();
        let b = theirs.range(request).await.unwrap();
        assert_eq!((a.revision, a.kvs), (b.revision, b.kvs));
    }
    let gone = theirs.range(RangeRequest::default().at_revision(99)).await.unwrap_err();
    assert!(matches!(gone, kube_store::Error::Compacted { .. }), "{gone}");
    let lease = kube_store::LeaseRequest::TimeToLive { id: 77 };
    let lease = theirs.lease(lease).await.unwrap();
    assert!(
        matches!(&lease, kube_store::LeaseResponse::TimeToLive { keys, .. } if keys == &["/leased"]),
        "{lease:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn upstream_etcd_restores_our_snapshot() {
    let Some(server) = EtcdctlFixture::start().await else { return };
    write_history(&*server.store).await;
    let dir = scratch();
    let file = dir.path().join("snapshot.db");
    let file = file.to_str().unwrap();
    server.ok(&["snapshot", "save", file]).await;
    let status = server.ok(&["snapshot", "status", file, "-w", "json"]).await;
    let revision = server.store.revision().await.unwrap();
    assert!(status.contains(&format!("\"revision\":{revision},")), "{status}");
    let urls = free_urls();
    let data = dir.path().join("data");
    let restored = Command::new("etcdctl")
        .env("ETCDCTL_API", "3")
        .args(["snapshot", "restore", file, "--data-dir", data.to_str().unwrap()])
        .args(["--initial-cluster", &format!("default={}", urls[1])])
        .args(["--initial-advertise-peer-urls", &urls[1]])
        .output()
        .await
        .unwrap();
    assert!(restored.status.success(), "{restored:?}");
    let Some(etcd) = RealEtcdProcess::start_in(&data, &urls).await else { return };
    assert_same(&*server.store, &etcd.store).await;
    let next = etcd.store.put("/after", "1").await.unwrap();
    assert_eq!(next, revision + 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_store_restores_upstream_etcd_snapshot() {
    let Some(etcd) = RealEtcdProcess::start().await else { return };
    write_history(&etcd.store).await;
    let dir = scratch();
    let file = dir.path().join("snapshot.db");
    let saved = Command::new("etcdctl")
        .env("ETCDCTL_API", "3")
        .args(["--endpoints", &etcd.endpoint, "snapshot", "save", file.to_str().unwrap()])
        .output()
        .await
        .unwrap();
    assert!(saved.status.success(), "{saved:?}");
    let data = dir.path().join("data");
    let revision = EmbeddedStore::restore(&data, &file, SnapshotCheck::Required).await.unwrap();
    assert_eq!(revision, etcd.store.revision().await.unwrap());
    let store = EmbeddedStore::open(&data, Config::default()).await.unwrap();
    assert_same(&etcd.store, &store).await;
    assert_eq!(store.put("/after", "1").await.unwrap(), revision + 1);
    let again = EmbeddedStore::restore(&data, &file, SnapshotCheck::Required).await;
    assert!(again.is_err(), "the folder is in use");

    let mut bytes = std::fs::read(&file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&file, &bytes).unwrap();
    let error = EmbeddedStore::restore(dir.path().join("new"), &file, SnapshotCheck::Required).await;
    assert!(matches!(error, Err(kube_store::Error::Corrupt { .. })), "{error:?}");
}
