//! Tests of the etcd client: failover between members, TLS, and progress notifications from an etcd that
//! sends them too early.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{FutureExt, StreamExt, TryStreamExt};
use kube_store::{
    DeleteRequest, Error, EtcdConfig, EtcdServer, EtcdStore, InvalidRequest, KeyRange, Member, MemoryStore,
    Store, StoreExt, WatchRequest,
};
use test_support::require_programs;
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::http_and_tls::{TlsIdentity, config, identity};
use crate::instrumented_store::{InstrumentedStore, STUCK_KEY, connect, serve};
use crate::real_etcd::{free_urls, scratch};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, future).await.expect("in time")
}

/// Starts `count` servers on one store, and returns the URL and the shutdown token of each.
async fn start_servers(store: &Arc<MemoryStore>, count: usize) -> Vec<(String, CancellationToken)> {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let mut members = Vec::new();
    for _ in 0..count {
        // Use a loopback address that no other test uses, so that a stopped server's port stays free.
        let listener =
            TcpListener::bind((Ipv4Addr::new(127, 0, 7, NEXT.fetch_add(1, Relaxed)), 0)).await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let stop = CancellationToken::new();
        tokio::spawn(EtcdServer::new(store.clone(), Member::default()).serve(listener, stop.clone()));
        members.push((url, stop));
    }
    members
}

#[tokio::test]
async fn client_read_does_not_wait_for_reads_that_are_no_longer_polled() {
    let members = start_servers(&Arc::new(MemoryStore::new()), 1).await;
    let store = EtcdStore::open(EtcdConfig::new([members[0].0.clone()])).await.unwrap();
    store.put("a", "1").await.unwrap();

    let mut stalled = Vec::from_fn(8, |_| Box::pin(store.get("a")));
    for read in &mut stalled {
        assert!(futures::poll!(read).is_pending());
    }
    assert_eq!(with_timeout(store.get("a")).await.unwrap().unwrap().value, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_reports_message_above_grpc_limit_as_too_large() {
    let members = start_servers(&Arc::new(MemoryStore::new()), 1).await;
    let store = EtcdStore::open(EtcdConfig::new([members[0].0.clone()])).await.unwrap();
    let error = store.put("a", vec![0_u8; 3 << 20]).await.unwrap_err();
    assert!(
        matches!(error, Error::Invalid(InvalidRequest::TooLarge { found, limit }) if found > limit),
        "{error}"
    );
    store.put("a", "small").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn client_fails_over_to_next_endpoint() {
    let backend = Arc::new(MemoryStore::new());
    let members = start_servers(&backend, 3).await;
    let [dead_url, _] = free_urls();
    let urls = [dead_url].into_iter().chain(members.iter().map(|(url, _)| url.clone()));
    let store = EtcdStore::open(EtcdConfig::new(urls)).await.unwrap();
    let mut revision = store.put("a", "0").await.unwrap();
    for (number, (_, stop)) in members.iter().enumerate() {
        let mut watch = store.watch(WatchRequest::key("a").from_revision(revision)).await.unwrap();
        assert_eq!(watch.next().await.unwrap().unwrap().revision, revision);
        assert_eq!(store.get("a").await.unwrap().unwrap().value, number.to_string());
        stop.cancel();
        let ended = with_timeout(watch.next()).await.unwrap();
        assert!(matches!(ended, Err(Error::Unavailable { .. })), "{ended:?}");
        if number + 1 < members.len() {
            assert_eq!(with_timeout(store.get("a")).await.unwrap().unwrap().value, number.to_string());
            revision = with_timeout(store.put("a", (number + 1).to_string())).await.unwrap();
        }
    }
    let error = with_timeout(store.get("a")).await.unwrap_err().to_string();
    assert!(members.iter().all(|(url, _)| error.contains(url)), "all are named: {error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_reconnects_and_unread_watches_do_not_block() {
    let backend = Arc::new(MemoryStore::new());
    let (url, stop) = start_servers(&backend, 1).await.remove(0);
    let store = EtcdStore::connect(&url).await.unwrap();
    let mut watch = store.watch(WatchRequest::key("a")).await.unwrap();
    stop.cancel();
    assert!(with_timeout(watch.next()).await.unwrap().is_err());
    while with_timeout(store.get("a")).await.is_ok() {}
    let listener = TcpListener::bind(url.trim_start_matches("http://")).await.unwrap();
    tokio::spawn(EtcdServer::new(backend, Member::default()).serve(listener, CancellationToken::new()));
    let unread = try_join_all((0..8).map(|_| store.watch(WatchRequest::key("a")))).await.unwrap();
    for number in 0..4 {
        let value = vec![number; 1 << 20];
        with_timeout(store.put("a", value.clone())).await.unwrap();
        assert_eq!(with_timeout(store.get("a")).await.unwrap().unwrap().value, value);
    }
    for watch in unread {
        assert_eq!(with_timeout(watch.take(4).try_collect::<Vec<_>>()).await.unwrap().len(), 4);
    }
}

#[tokio::test]
async fn client_times_out_on_unresponsive_member() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let store = EtcdStore::connect(format!("http://{}", listener.local_addr().unwrap())).await.unwrap();
    tokio::time::pause();
    let error = with_timeout(store.put("a", "1")).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable { .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_mtls_verifies_both_certificates() {
    let server = identity();
    let client = identity();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (_sender, tls) = watch::channel(config(&server, &client));
    let serving = EtcdServer::new(Arc::new(MemoryStore::new()), Member::default());
    tokio::spawn(serving.serve_tls(listener, tls, CancellationToken::new()));
    let open = async |authority: &TlsIdentity, client_identity: Option<&TlsIdentity>| {
        let mut config = EtcdConfig::new([&url]);
        config.ca_pem = Some(authority.ca_pem.clone());
        config.identity_pem = client_identity.map(|client_identity| {
            (client_identity.certificate.clone(), client_identity.key.serialize_pem())
        });
        with_timeout(EtcdStore::open(config).await?.put("a", "1")).await
    };
    open(&server, Some(&client)).await.unwrap();
    assert!(open(&client, Some(&client)).await.is_err(), "the server is another one's");
    assert!(open(&server, None).await.is_err(), "the client is nobody");
}

/// A three-member cluster of Debian's etcd.
struct EtcdCluster {
    urls: Vec<String>,
    processes: Vec<Child>,
    _dirs: Vec<tempfile::TempDir>,
}

async fn start_etcd_cluster() -> Option<EtcdCluster> {
    if !require_programs(&["etcd"]) {
        return None;
    }
    let addresses: Vec<[String; 2]> = (0..3).map(|_| free_urls()).collect();
    let cluster: Vec<String> =
        addresses.iter().zip(0..).map(|([_, peer], at)| format!("m{at}={peer}")).collect();
    let mut processes = Vec::new();
    let mut dirs = Vec::new();
    for (at, [client, peer]) in addresses.iter().enumerate() {
        let dir = scratch();
        let process = Command::new("etcd")
            .args([
                "--name",
                &format!("m{at}"),
                "--data-dir",
                dir.path().to_str().unwrap(),
                "--log-level",
                "panic",
            ])
            .args(["--listen-client-urls", client, "--advertise-client-urls", client])
            .args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer])
            .args(["--initial-cluster", &cluster.join(",")])
            .stderr(std::process::Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        processes.push(process);
        dirs.push(dir);
    }
    let urls = addresses.into_iter().map(|[client, _]| client).collect();
    Some(EtcdCluster { urls, processes, _dirs: dirs })
}

/// A watch must fail on a member without a quorum, which serves no reads and would otherwise leave its
/// watchers waiting forever.
#[tokio::test(flavor = "multi_thread")]
async fn watch_fails_when_member_has_no_leader() {
    let Some(mut group) = start_etcd_cluster().await else { return };
    // Configure only the surviving member, because the client would fail over if that member were slow to start.
    let watching = async || {
        let store = EtcdStore::open(EtcdConfig::new(&group.urls[..1])).await?;
        store.put("a", "1").await?;
        store.watch(WatchRequest::key("a")).await
    };
    let mut watch = with_timeout(async {
        loop {
            match watching().await {
                Ok(watch) => break watch,
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    })
    .await;
    for process in &mut group.processes[1..] {
        process.kill().await.unwrap();
    }
    let ended = with_timeout(watch.next()).await.unwrap().unwrap_err();
    assert!(ended.to_string().contains("no leader"), "{ended}");
}

/// A progress notification follows all events up to its revision under load too. The conformance suite checks
/// only an idle store.
#[tokio::test(flavor = "multi_thread")]
async fn watch_progress_never_precedes_events_under_load() {
    let Some(etcd) = crate::real_etcd::RealEtcdProcess::start().await else { return };
    let store = &etcd.store;
    let mut watch = store.watch(WatchRequest::prefix("a/")).await.unwrap();
    let progress = watch.progress();
    let writer = store.clone();
    let writing = tokio::spawn(async move {
        for number in 0..300 {
            writer.put(format!("a/{}", number % 7), "").await.unwrap();
            writer.put("b", "").await.unwrap();
            progress.request();
        }
        writer.revision().await.unwrap()
    });
    let mut events = 0;
    let mut reported = 0;
    let mut last = 0;
    let mut end = None;
    let mut writing = std::pin::pin!(writing);
    while end.is_none_or(|end| last < end) {
        tokio::select! {
            written = &mut writing, if end.is_none() => end = Some(written.unwrap()),
            response = with_timeout(watch.next()) => {
                let response = response.unwrap().unwrap();
                assert!(response.events.is_empty() || response.revision > reported, "told after a report");
                events += response.events.len();
                last = response.revision;
                if response.events.is_empty() {
                    reported = last;
                }
            }
        }
    }
    assert_eq!(events, 300);
    assert!(reported > 0);
}

#[tokio::test]
async fn etcd_client_reads_go_on_after_stuck_reads_are_cancelled() {
    let address = serve(Arc::new(InstrumentedStore::default())).await;
    let store = EtcdStore::connect(format!("http://{address}")).await.unwrap();
    store.put("a", "1").await.unwrap();
    for number in 0..4 {
        assert!(store.get(format!("{STUCK_KEY}{number}")).now_or_never().is_none());
    }

    let read = with_timeout(store.get("a")).await;
    assert_eq!(read.unwrap().unwrap().value, "1");
}

#[tokio::test]
async fn delete_of_a_range_that_ends_before_all_keys_deletes_nothing() {
    let address = serve(Arc::new(MemoryStore::new())).await;
    let store = EtcdStore::with_channel(connect(&address).await);
    store.put("b", "kept").await.unwrap();

    for (start, end) in [("", ""), ("a", ""), ("", "\0"), ("a", "\0")] {
        let delete = DeleteRequest::new(KeyRange::Range(start.into(), end.into()));
        assert_eq!(store.delete_with(delete).await.unwrap().deleted, 0, "{start:?}..{end:?}");
    }
}
