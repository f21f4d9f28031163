//! Tests a store cluster under wall clock jumps and monotonic clock resets.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kube_store::{EtcdStore, LeaseRequest, LeaseResponse, PutRequest, Store, StoreExt};
use test_support::skip;

use super::cluster::{CLUSTER_SIZE, StoreCluster};
use super::workload::ReadWriteWatchWorkload;
use super::{WRITES_PER_FAULT, assert_consistent, run_in_namespaces};

const HOUR: i64 = 3600;

/// Compiles an `LD_PRELOAD` library that fakes the wall clock. Returns `None` if there is no working C compiler.
fn build_clock_shim(dir: &Path) -> Option<PathBuf> {
    let source = dir.join("clock.c");
    let library = dir.join("clock.so");
    std::fs::write(&source, include_str!("clock.c")).unwrap();
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).status();
    compiled.is_ok_and(|status| status.success()).then_some(library)
}

/// Sets the wall clock offset, in seconds, of all processes whose `FAKE_CLOCK` names this file.
fn set_clock_offset(file: &Path, seconds: i64) {
    // Writes in place, because the processes have the file memory-mapped.
    let clock = std::fs::OpenOptions::new().write(true).create(true).truncate(false).open(file).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&clock, &seconds.to_ne_bytes(), 0).unwrap();
}

/// A key attached to a ten-minute lease, for checking the remaining TTL.
struct LeasedKey {
    store: EtcdStore,
    id: i64,
}

const TTL: Duration = Duration::from_secs(600);

impl LeasedKey {
    async fn new(endpoint: String) -> Self {
        let store = EtcdStore::connect(endpoint).await.unwrap();
        let granted = store.lease(LeaseRequest::Grant { id: 0, ttl: TTL }).await.unwrap();
        let LeaseResponse::Granted { id, .. } = granted else { panic!("{granted:?}") };
        store.put_with(PutRequest::new("/leased", "x").with_lease(id)).await.unwrap();
        Self { store, id }
    }

    /// Asserts that the lease has not expired and that its remaining TTL does not exceed the granted TTL.
    async fn assert_alive(&self) {
        assert!(self.store.get("/leased").await.unwrap().is_some());
        let response = self.store.lease(LeaseRequest::TimeToLive { id: self.id }).await.unwrap();
        let LeaseResponse::TimeToLive { remaining, .. } = response else { panic!("{response:?}") };
        assert!(remaining <= TTL && remaining > TTL / 2, "{remaining:?}");
    }
}

/// Wall clock jumps on any member, forward or backward, do not affect leases, elections or reads.
#[test]
fn wall_clock_jumps_do_not_affect_leases_or_elections() {
    run_in_namespaces("clock::wall_clock_jumps_do_not_affect_leases_or_elections", async {
        let mut cluster = StoreCluster::start().await;
        let Some(library) = build_clock_shim(cluster.temp_dir()) else {
            return skip("needs a C compiler");
        };
        let clocks: Vec<PathBuf> =
            (0..CLUSTER_SIZE).map(|member| cluster.temp_dir().join(format!("clock{member}"))).collect();
        for (member, clock) in clocks.iter().enumerate() {
            set_clock_offset(clock, 0);
            let env = [("LD_PRELOAD", library.to_str().unwrap()), ("FAKE_CLOCK", clock.to_str().unwrap())];
            cluster.stop(member).await;
            cluster.set_launch_options(member, &[], &env);
            cluster.spawn(member);
            cluster.wait_in_sync().await;
        }
        let load = ReadWriteWatchWorkload::start(cluster.endpoints());
        let leader = cluster.find_member(true).await;
        let leased = LeasedKey::new(cluster.endpoints().swap_remove(leader)).await;
        let term = cluster.term(leader).await;
        for hours in [1, -1, 24 * 365, 0] {
            set_clock_offset(&clocks[leader], hours * HOUR);
            load.wait_for_writes(WRITES_PER_FAULT).await;
            for clock in &clocks {
                set_clock_offset(clock, -hours * HOUR);
            }
            load.wait_for_writes(WRITES_PER_FAULT).await;
            leased.assert_alive().await;
        }
        assert_eq!(cluster.term(leader).await, term, "nobody stood for election");
        assert_consistent(&cluster, load).await;
    });
}

/// A member restarts with a shifted monotonic clock, as after a reboot, which invalidates any monotonic
/// timestamps it has stored.
#[test]
fn monotonic_clock_reset_preserves_leases() {
    run_in_namespaces("clock::monotonic_clock_reset_preserves_leases", async {
        if !Path::new("/proc/self/ns/time").exists() {
            return skip("needs time namespaces");
        }
        let mut cluster = StoreCluster::start().await;
        let load = ReadWriteWatchWorkload::start(cluster.endpoints());
        let leased = LeasedKey::new(cluster.endpoints().swap_remove(0)).await;
        for (member, seconds) in [(2, "10000000"), (1, "-1000"), (2, "0")] {
            cluster.stop(member).await;
            cluster.set_launch_options(
                member,
                &["unshare", "--time", "--monotonic", seconds, "--boottime", seconds, "--"],
                &[],
            );
            cluster.spawn(member);
            cluster.wait_in_sync().await;
            load.wait_for_writes(WRITES_PER_FAULT).await;
            leased.assert_alive().await;
        }
        assert_consistent(&cluster, load).await;
    });
}
