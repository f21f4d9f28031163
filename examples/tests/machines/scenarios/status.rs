//! `cluster status` finds the parts that do not work, and a deleted Node does not cost a machine its etcd member.

use std::time::Duration;

use test_support::{require_programs, require_root};

use crate::cluster::{BINARY, Backend, Cluster};
use crate::network::CONTROL_PLANES;
use crate::shell::{ensure, eventually, progress, sleep};

const ONE_MAY_FAIL: &str = "1 control plane machine may fail";
const NONE_MAY_FAIL: &str = "no control plane machine may fail";
/// Longer than a leader election and the grace period before a member's removal.
const REBOOT_TIME: Duration = Duration::from_secs(50);

#[test]
#[ignore = "takes minutes: .ci/long status"]
fn reports_parts_that_do_not_work() {
    if !require_root() || !require_programs(&["kubectl", "curl", "nft", "faketime"]) {
        return;
    }

    let mut cluster = Cluster::new(Backend {
        program: BINARY.into(),
        flags: String::new(),
        prepare: String::new(),
        boot: |_| (),
    });
    cluster.init();
    await_healthy(&cluster, &["store files   intact", "1 of 1 answer", NONE_MAY_FAIL]);

    for name in ["two", "three", "worker"] {
        cluster.join(name, "");
    }
    await_healthy(&cluster, &["4 of 4 answer", "4 of 4 agree", ONE_MAY_FAIL]);
    eventually(|| cluster.cli("worker", "status"));

    unreachable_kubelet(&cluster);
    wrong_clock(&cluster);
    missing_scheduler(&cluster);
    deleted_node_and_reboot(&mut cluster);
    damaged_store(&cluster);
    lost_machine(&mut cluster);
}

fn unreachable_kubelet(cluster: &Cluster) {
    let worker = cluster.machine("worker");
    let chain = "type filter hook input priority 0; tcp dport 10250 reject with tcp reset;";
    worker.run(&format!("nft 'table inet closed {{ chain input {{ {chain} }}; }}'")).unwrap();
    await_fault(cluster, &["node worker: the API server cannot reach", "3 of 4 answer", ONE_MAY_FAIL]);

    worker.run("nft delete table inet closed").unwrap();
    await_healthy(cluster, &[]);
}

fn wrong_clock(cluster: &Cluster) {
    let node = format!("sh -c 'echo $$ >cluster.pid; exec {BINARY} join --data-dir $PWD/data'");
    cluster.kill("worker");
    cluster.machine("worker").spawn("cluster", &format!("faketime -m --exclude-monotonic -f +90 {node}"));
    await_fault(cluster, &["node worker: the clock is", " s ahead of", "3 of 4 agree"]);

    cluster.kill("worker");
    cluster.start("worker");
    await_healthy(cluster, &["4 of 4 agree"]);
}

fn missing_scheduler(cluster: &Cluster) {
    let edit = |script: &str| {
        for name in CONTROL_PLANES {
            cluster
                .machine(name)
                .run(&format!("sed -i '{script}' data/manifests/kube-scheduler.yaml"))
                .unwrap();
        }
    };

    edit("/image:/s,localhost/,localhost/typo/,");
    await_fault(cluster, &["kube-scheduler is not ready", "the leader Lease kube-scheduler", NONE_MAY_FAIL]);

    edit("s,/typo/,/,");
    await_healthy(cluster, &[ONE_MAY_FAIL]);
}

fn deleted_node_and_reboot(cluster: &mut Cluster) {
    cluster.kubectl("one", "delete node three").unwrap();
    await_fault(cluster, &["etcd member three (", "(MemberWithoutNode)"]);
    eventually(|| cluster.machine("three").run("grep 'its etcd member is kept' cluster.log"));

    cluster.power_off("three");
    sleep(REBOOT_TIME);
    await_fault(cluster, &["etcd member three is unreachable", NONE_MAY_FAIL]);

    cluster.power_on("three");
    cluster.start("three");
    cluster.await_ready("three");
    await_healthy(cluster, &["4 of 4 answer", ONE_MAY_FAIL]);
}

/// Overwrites synced data in the oldest segment, and puts it back.
fn damaged_store(cluster: &Cluster) {
    let dd = |files: &str| {
        let script = format!("log=(data/store/*.log); dd {files} bs=4096 count=1 conv=notrunc");
        cluster.machine("one").run(&script).unwrap();
    };

    dd("if=$log skip=2 of=block");
    dd("if=/dev/urandom of=$log seek=2");
    await_fault(cluster, &["(StoreUnreadable)", NONE_MAY_FAIL]);

    dd("if=block of=$log seek=2");
    await_healthy(cluster, &["store files   intact"]);
}

/// The protection of a member ends when its Node is back.
fn lost_machine(cluster: &mut Cluster) {
    let uid = cluster.get("one", "node three", ".metadata.uid");
    assert_ne!(uid, "");
    eventually(|| {
        contains_all(cluster.get("one", "-n kube-system configmap etcd-members", ".data"), &[&uid])
    });

    cluster.power_off("three");
    eventually(|| cluster.kubectl("one", "delete node three --ignore-not-found"));
    await_healthy(cluster, &["3 of 3 answer", NONE_MAY_FAIL]);
}

#[track_caller]
fn await_healthy(cluster: &Cluster, expected: &[&str]) {
    eventually(|| contains_all(cluster.cli("one", "status")?, expected));
    progress("the cluster is healthy");
}

#[track_caller]
fn await_fault(cluster: &Cluster, expected: &[&str]) {
    progress(&eventually(|| match cluster.cli("one", "status") {
        Ok(output) => Err(format!("status has succeeded:\n{output}")),
        Err(output) => contains_all(output, expected),
    }));
}

fn contains_all(output: String, expected: &[&str]) -> Result<String, String> {
    ensure(expected.iter().all(|text| output.contains(text)), format!("expected {expected:?}:\n{output}"))?;
    Ok(output)
}
