//! Differential tests: sends the same random requests to Debian's etcd and to this crate's server, and
//! requires identical responses, errors and revisions, field by field. Intentional differences are listed in
//! the documentation of `EtcdServer`, and are excluded or normalized only in the `NormalizingEtcdClient` and
//! `TrafficGenerator` modules.

mod accounts;
mod hashes;
mod lock_election;
mod members;
mod server_client;
mod snapshots;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use kube_store::internal::MemoryEngine;
use kube_store::raft::{BootstrapMode, LocalNetwork, MemberInfo, RaftConfig, RaftStore};
use kube_store::{AutoCompaction, Config, EtcdServer, Member, MemoryStore, ServerConfig};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::server_client::{NormalizedResponse, NormalizingEtcdClient};
use self::traffic::{BackingStoreKind, EtcdRequest, TrafficGenerator};
use crate::real_etcd::RealEtcdProcess;

/// The number of requests between comparisons of watch events.
const WATCH_CHECK_INTERVAL: usize = 40;

/// The number of requests between snapshot comparisons.
const SNAPSHOT_CHECK_INTERVAL: usize = 5 * WATCH_CHECK_INTERVAL;

/// The number of differences after which a run stops.
const MAX_DIFFERENCES: usize = 20;

/// The peer URL that the single member advertises.
const PEER_URL: &str = "http://127.0.0.1:9";

/// Starts this crate's server on an empty store, and returns its endpoint.
async fn serve(kind: BackingStoreKind) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let store = Config { auto_compaction: AutoCompaction::Off, ..Config::default() };
    let name = "default".to_owned();
    let peer_urls = vec![PEER_URL.to_owned()];
    let member = Member { name: name.clone(), peer_urls: peer_urls.clone(), ..Member::default() };
    let config = ServerConfig { member, bcrypt_cost: 4, ..ServerConfig::default() };
    let server = match kind {
        BackingStoreKind::Standalone => {
            EtcdServer::with_config(Arc::new(MemoryStore::with_config(store).unwrap()), config)
        }
        BackingStoreKind::Raft => {
            let bootstrap = BootstrapMode::New(vec![MemberInfo { name, peer_urls, ..MemberInfo::new(1) }]);
            let tick = Duration::from_millis(20);
            let raft = RaftConfig { bootstrap, tick, store, ..RaftConfig::member(1, 1) };
            let network = LocalNetwork::default();
            let store = RaftStore::open(MemoryEngine::default(), raft, network.transport(1)).await.unwrap();
            network.attach(1, store.inbox());
            EtcdServer::of_group(Arc::new(store), config)
        }
    };
    tokio::spawn(server.serve(listener, CancellationToken::new()));
    endpoint
}

async fn compare(seed: u64, calls: usize, kind: BackingStoreKind) {
    let Some(etcd) = RealEtcdProcess::start().await else { return };
    let mut theirs = NormalizingEtcdClient::connect_etcd(&etcd.endpoint).await;
    let mut ours = NormalizingEtcdClient::connect_ours(&serve(kind).await).await;
    let mut traffic = TrafficGenerator::new(seed, kind);
    let mut differences = Vec::new();
    for n in 0..calls {
        let was_free = traffic.is_unrestricted();
        let call = traffic.next();
        let is_due = n % WATCH_CHECK_INTERVAL == 0
            || matches!(call, EtcdRequest::Compact(_) | EtcdRequest::CancelWatch(_));
        if is_due && was_free {
            // Drain the watches first: in etcd, a lagging watch races with compaction and cancellation.
            traffic.revision = compare_watches(&mut ours, &mut theirs, n, &mut differences).await;
            for revision in [0, traffic.random_revision()] {
                compare_hashes(&mut ours, &mut theirs, revision, &mut differences).await;
            }
            if n % SNAPSHOT_CHECK_INTERVAL == 0 {
                snapshots::compare(&mut ours, &mut theirs, &mut differences).await;
            }
        }
        let (actual, expected) = tokio::join!(ours.call(call.clone()), theirs.call(call.clone()));
        if actual != expected && !is_duplicate_key_order_mismatch(&actual, &expected) {
            differences.push(format!("call {n}: {call:?}\nours: {actual:?}\netcd: {expected:?}"));
        }
        // After an auth difference, the servers may not even agree on the current user.
        let has_diverged = !differences.is_empty() && matches!(call, EtcdRequest::Auth(_));
        if has_diverged || differences.len() > MAX_DIFFERENCES {
            break;
        }
        traffic.observe(&call, actual.revision, actual.result.is_ok());
    }
    if traffic.is_unrestricted() && differences.is_empty() {
        compare_watches(&mut ours, &mut theirs, calls, &mut differences).await;
        snapshots::compare(&mut ours, &mut theirs, &mut differences).await;
    }
    assert!(differences.is_empty(), "seed {seed}, {kind:?}:\n{}", differences.join("\n\n"));
    assert!(traffic.revision > i64::try_from(calls / 10).unwrap(), "the traffic hardly wrote anything");
}

/// Compares the events that the watches have delivered, and returns the current revision.
async fn compare_watches(
    ours: &mut NormalizingEtcdClient,
    theirs: &mut NormalizingEtcdClient,
    n: usize,
    differences: &mut Vec<String>,
) -> i64 {
    let ((actual, revision), (expected, at)) =
        tokio::join!(ours.take_watch_responses(), theirs.take_watch_responses());
    assert_eq!(revision, at, "the revisions differ before call {n}: {differences:?}");
    let ids: std::collections::BTreeSet<_> = actual.keys().chain(expected.keys()).collect();
    for id in ids.into_iter().filter(|id| actual.get(id) != expected.get(id)) {
        let actual = actual.get(id);
        let expected = expected.get(id);
        differences.push(format!("watch {id} before call {n}:\nours: {actual:?}\netcd: {expected:?}"));
    }
    revision
}

/// Returns whether etcd rejects a request for a duplicate key while this crate's server, which checks that
/// last, rejects it for another reason.
fn is_duplicate_key_order_mismatch(actual: &NormalizedResponse, expected: &NormalizedResponse) -> bool {
    let is_duplicate_key = |error: &String| error.contains("duplicate key");
    actual.result.is_err() && expected.result.as_ref().is_err_and(is_duplicate_key)
}

/// Returns whether the installed etcd is version 3.4.
fn is_etcd_3_4() -> bool {
    crate::real_etcd::version().is_some_and(|version| version.starts_with("3.4."))
}

/// Compares `HashKV` results with retries: etcd keeps compacting after it responds, and when no key is left
/// its hash covers entries that are not yet removed.
async fn compare_hashes(
    ours: &mut NormalizingEtcdClient,
    theirs: &mut NormalizingEtcdClient,
    revision: i64,
    differences: &mut Vec<String>,
) {
    let actual = ours.hash(revision).await;
    // Newer etcd versions cache the hash that a revision had when it was compacted.
    if actual.result.as_ref().is_err_and(|error| error.contains("compacted")) && !is_etcd_3_4() {
        return;
    }
    let deadline = tokio::time::Instant::now() + Duration::from_secs(10);
    let mut expected = theirs.hash(revision).await;
    while expected != actual && tokio::time::Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
        expected = theirs.hash(revision).await;
    }
    if actual != expected {
        differences.push(format!("hash at {revision}:\nours: {actual:?}\netcd: {expected:?}"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn standalone_server_matches_etcd_on_random_traffic() {
    compare(1, test_support::sweep_size(600, 3_000), BackingStoreKind::Standalone).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn single_member_raft_server_matches_etcd_on_random_traffic() {
    compare(2, test_support::sweep_size(600, 3_000), BackingStoreKind::Raft).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes"]
async fn server_matches_etcd_on_long_random_traffic() {
    for seed in 1..4 {
        for kind in [BackingStoreKind::Standalone, BackingStoreKind::Raft] {
            compare(seed, 10_000, kind).await;
        }
    }
}
