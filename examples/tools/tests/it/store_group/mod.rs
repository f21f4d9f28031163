//! Fault injection tests of a three-member `kube-store` cluster under load, with each member in its own
//! network namespace.
//!
//! Each test re-executes itself in a new network namespace that holds the bridge between the members. The
//! host network is never touched, and all state disappears with the processes.

mod checker;
mod clock;
mod cluster;
mod disk;
mod fault_injection;
mod network;
mod workload;

use std::process::{Command, Stdio};

use test_support::{require_programs, require_root};

use self::cluster::StoreCluster;
use self::workload::{ReadWriteWatchWorkload, read_histories};

/// The environment variable that marks the re-executed test process inside its namespaces.
const IN_NAMESPACE_ENV: &str = "KUBE_STORE_GROUP_TEST";

/// The number of writes that must be acknowledged during a fault before it is healed.
const WRITES_PER_FAULT: usize = 100;

/// Runs `scenario` in new network and mount namespaces by re-executing the test binary for the named test.
fn run_in_namespaces(test: &str, scenario: impl Future<Output = ()>) {
    if std::env::var_os(IN_NAMESPACE_ENV).is_none() {
        return reexec_in_namespaces(&format!("store_group::{test}"));
    }
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(scenario);
}

fn reexec_in_namespaces(test: &str) {
    if !require_root() || !require_programs(&["ip", "nsenter", "unshare", "etcdctl", "mount", "nft", "tc"]) {
        return;
    }
    let output = Command::new("unshare")
        .args(["--net", "--mount", "--"])
        .arg(std::env::current_exe().unwrap())
        .args([test, "--exact", "--nocapture"])
        .env(IN_NAMESPACE_ENV, "1")
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    // Checks the pass count, because a filter that matches no test also exits successfully.
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && report.contains(" 1 passed;"),
        "{test} failed in its namespace: {report}"
    );
}

#[test]
fn acknowledged_writes_survive_crashes_and_partitions() {
    run_in_namespaces("acknowledged_writes_survive_crashes_and_partitions", async {
        let mut cluster = StoreCluster::start().await;
        let load = ReadWriteWatchWorkload::start(cluster.endpoints());
        kill_and_pause_members(&mut cluster, &load).await;
        partition_members(&cluster, &load).await;
        restart_members(&mut cluster, &load).await;
        replace_member(&mut cluster, &load).await;
        assert_consistent(&cluster, load).await;
    });
}

/// Stops the workload and checks its observations against the members' histories.
async fn assert_consistent(cluster: &StoreCluster, load: ReadWriteWatchWorkload) {
    let observations = load.stop().await;
    let result = observations.check(&read_histories(&cluster.endpoints()).await);
    result.unwrap_or_else(|violation| panic!("{violation}"));
}

#[test]
fn etcdctl_manages_membership_leadership_and_users() {
    run_in_namespaces("etcdctl_manages_membership_leadership_and_users", async {
        let mut cluster = StoreCluster::start().await;
        check_leadership_transfer(&cluster).await;
        check_learner_lifecycle(&mut cluster).await;
        check_auth_replication(&cluster).await;
    });
}

async fn check_leadership_transfer(cluster: &StoreCluster) {
    let leader = cluster.find_member(true).await;
    let follower = cluster.find_member(false).await;
    let from = cluster.member_id(leader).await;
    let to = cluster.member_id(follower).await;
    let output = cluster.etcdctl(leader, &["move-leader", &to]).await;
    assert_eq!(output.trim(), format!("Leadership transferred from {from} to {to}"));
    assert_eq!(cluster.find_member(true).await, follower);
}

async fn check_learner_lifecycle(cluster: &mut StoreCluster) {
    let member = cluster.add_host();
    let url = cluster.peer_url(member);
    cluster
        .retry_etcdctl(0, &["member", "add", "new", "--learner", "--peer-urls", &url], "added to cluster")
        .await;
    let again = ["member", "add", "other", "--learner", "--peer-urls", "http://10.99.0.99:1"];
    let output = cluster.etcdctl(1, &again).await;
    assert!(output.contains("etcdserver: too many learner members in cluster"), "{output}");
    cluster.spawn(member);
    let id = cluster.member_id_by_url(1, &url).await;
    // Promotion succeeds only once the learner has caught up.
    cluster.retry_etcdctl(2, &["member", "promote", &id], "promoted in cluster").await;
    let output = cluster.etcdctl(2, &["member", "promote", &id]).await;
    assert!(output.contains("etcdserver: can only promote a learner member"), "{output}");
    cluster.wait_in_sync().await;
    cluster.retry_etcdctl(1, &["member", "remove", &id], "removed from cluster").await;
    assert!(
        cluster.wait_for_exit(member).await.success(),
        "as etcd's, a removed member has done what it had to"
    );
    let output = cluster.etcdctl(1, &["member", "remove", &id]).await;
    assert!(output.contains("etcdserver: member not found"), "{output}");
}

async fn check_auth_replication(cluster: &StoreCluster) {
    let all = cluster.endpoints()[..cluster::CLUSTER_SIZE].join(",");
    for (member, args) in [
        (0, "user add root:pw"),
        (1, "user grant-role root root"),
        (2, "user add u:pw"),
        (0, "role add r"),
        (1, "role grant-permission r readwrite --prefix=true /u/"),
        (2, "user grant-role u r"),
        (0, "auth enable"),
    ] {
        let args: Vec<&str> = args.split(' ').collect();
        let output = cluster.etcdctl(member, &args).await;
        assert!(!output.contains("Error"), "{args:?}: {output}");
    }
    for member in 0..cluster::CLUSTER_SIZE {
        cluster.retry_etcdctl(member, &["--user", "u:pw", "put", "/u/a", "1"], "OK").await;
        let output = cluster.etcdctl(member, &["--user", "u:pw", "put", "/other", "1"]).await;
        assert!(output.contains("etcdserver: permission denied"), "{output}");
    }
    // One auth token is valid on all members.
    let args = ["--endpoints", &all, "--user", "u:pw", "put", "/u/b", "1"];
    for _ in 0..cluster::CLUSTER_SIZE {
        assert_eq!(cluster::etcdctl(&args).await.trim(), "OK");
    }
}

/// Kills the leader and a follower in turn, then pauses each with SIGSTOP.
async fn kill_and_pause_members(cluster: &mut StoreCluster, load: &ReadWriteWatchWorkload) {
    for is_leader in [true, false] {
        let member = cluster.find_member(is_leader).await;
        cluster.kill(member).await;
        load.wait_for_writes(WRITES_PER_FAULT).await;
        cluster.spawn(member);
        cluster.wait_in_sync().await;
    }
    for is_leader in [true, false] {
        let member = cluster.find_member(is_leader).await;
        cluster.pause(member);
        load.wait_for_writes(WRITES_PER_FAULT).await;
        cluster.resume(member);
        cluster.wait_in_sync().await;
    }
}

async fn partition_members(cluster: &StoreCluster, load: &ReadWriteWatchWorkload) {
    for is_leader in [true, false] {
        let member = cluster.find_member(is_leader).await;
        cluster.partition(member);
        load.wait_for_writes(WRITES_PER_FAULT).await;
        cluster.reconnect(member);
        cluster.wait_in_sync().await;
    }
}

/// Performs a graceful rolling restart, then kills and restarts all members at once.
async fn restart_members(cluster: &mut StoreCluster, load: &ReadWriteWatchWorkload) {
    for member in 0..cluster::CLUSTER_SIZE {
        cluster.stop(member).await;
        cluster.spawn(member);
        cluster.wait_in_sync().await;
        load.wait_for_writes(WRITES_PER_FAULT).await;
    }
    for member in 0..cluster::CLUSTER_SIZE {
        cluster.kill(member).await;
    }
    (0..cluster::CLUSTER_SIZE).for_each(|member| cluster.spawn(member));
    cluster.wait_in_sync().await;
    load.wait_for_writes(WRITES_PER_FAULT).await;
}

/// Kills a follower, wipes its data, and replaces it with a new member.
async fn replace_member(cluster: &mut StoreCluster, load: &ReadWriteWatchWorkload) {
    let member = cluster.find_member(false).await;
    cluster.kill(member).await;
    cluster.replace(member).await;
    cluster.wait_in_sync().await;
    load.wait_for_writes(WRITES_PER_FAULT).await;
}
