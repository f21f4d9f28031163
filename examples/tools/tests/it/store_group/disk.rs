//! Tests a store cluster in which a member's disk fills up.

use kube_store::{EtcdStore, StoreExt};
use test_support::Deadline;

use super::cluster::{REQUEST_TIMEOUT, StoreCluster, run};
use super::workload::ReadWriteWatchWorkload;
use super::{WRITES_PER_FAULT, assert_consistent, run_in_namespaces};

/// The name of the file that fills the disk.
const BALLAST: &str = "ballast";

impl StoreCluster {
    /// Moves a member's data directory to a tmpfs of `mebibytes` MiB. The member must be stopped.
    fn move_to_small_disk(&self, member: usize, mebibytes: usize) {
        let data = self.data_dir(member);
        let backup = data.with_extension("aside");
        if backup.exists() {
            // The data directory is already on a tmpfs.
            return;
        }
        std::fs::rename(&data, &backup).unwrap();
        std::fs::create_dir(&data).unwrap();
        run(&format!("mount -t tmpfs -o size={mebibytes}m tmpfs {}", data.display()));
        run(&format!("cp -a {}/. {}", backup.display(), data.display()));
    }

    /// Fills a member's file system until writes fail with `ENOSPC`.
    fn fill_disk(&self, member: usize) {
        let mut ballast = std::fs::File::create(self.data_dir(member).join(BALLAST)).unwrap();
        let error = std::io::copy(&mut std::io::repeat(7), &mut ballast).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::StorageFull);
    }

    fn free_disk(&self, member: usize) {
        std::fs::remove_file(self.data_dir(member).join(BALLAST)).unwrap();
    }

    /// Writes large values through the other members until `member` rejects a write for lack of space, because
    /// its preallocated disk space must be used up first.
    async fn write_until_rejected(&mut self, member: usize) {
        let others: Vec<String> = self.endpoints();
        let others: Vec<&String> =
            others.iter().enumerate().filter(|(index, _)| *index != member).map(|(_, url)| url).collect();
        let deadline = Deadline::start();
        for n in 0.. {
            deadline.check();
            assert!(!self.has_exited(member));
            let response = self.etcdctl(member, &["--command-timeout=1s", "put", "/small", "x"]).await;
            if response.contains("etcdserver: server stopped") {
                return;
            }
            let put = async {
                let store = EtcdStore::connect(others[n % others.len()].as_str()).await.ok()?;
                store.put(format!("/large/{}", n % 4), vec![7; 256 << 10]).await.ok()
            };
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, put).await;
        }
    }
}

/// A member with a full disk rejects writes while the others keep serving. Once space is freed it goes on without a
/// restart, and no acknowledged write is lost.
#[test]
fn member_waits_on_full_disk_and_recovers() {
    run_in_namespaces("disk::member_waits_on_full_disk_and_recovers", async {
        let mut cluster = StoreCluster::start().await;
        let load = ReadWriteWatchWorkload::start(cluster.endpoints());
        for is_leader in [true, false] {
            let member = cluster.find_member(is_leader).await;
            cluster.stop(member).await;
            cluster.move_to_small_disk(member, 256);
            cluster.spawn(member);
            cluster.wait_in_sync().await;
            if is_leader {
                cluster.transfer_leadership(member).await;
            }
            cluster.fill_disk(member);
            cluster.write_until_rejected(member).await;
            load.wait_for_writes(WRITES_PER_FAULT).await;
            cluster.free_disk(member);
            cluster.wait_in_sync().await;
            load.wait_for_writes(WRITES_PER_FAULT).await;
        }
        assert_consistent(&cluster, load).await;
    });
}
