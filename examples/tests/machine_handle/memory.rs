//! Tests that a stopped machine gives its memory back.

use std::alloc::System;
use std::process::Command;

use kube_cluster::machine::Machine;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::fixture::MachineFixture;
use crate::{config, join_worker};

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const TEST_NAME: &str = "memory::stopped_machine_keeps_no_memory";
/// Set in the process that runs nothing but this test, because the others allocate too.
const ALONE: &str = "MACHINE_MEMORY_TEST";
const STARTS: usize = 4;
const MAX_BYTES_PER_START: usize = 16 << 10;

/// Starts a machine and a worker, runs a Deployment on them, and stops both.
async fn run_cluster(host: &MachineFixture, neighbor: &MachineFixture) {
    let first = Machine::start(config(host, "one")).await.unwrap();

    let worker = join_worker(host, config(neighbor, "two")).await;

    host.kubectl("create deployment web --image=web --replicas=4").unwrap();
    host.kubectl("expose deployment web --port=80").unwrap();
    host.kubectl("create ingress web --rule=web/=web:80").unwrap();
    host.kubectl("create quota web --hard=count/deployments.apps=9").unwrap();
    host.kubectl("rollout status deployment/web --timeout=300s").unwrap();

    worker.stop().await.unwrap();
    first.stop().await.unwrap();
}

#[tokio::test]
async fn stopped_machine_keeps_no_memory() {
    if std::env::var_os(ALONE).is_none() {
        let mut alone = Command::new(std::env::current_exe().unwrap());
        let output = alone.args(["--exact", TEST_NAME]).env(ALONE, "1").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        return assert!(text.contains(" 1 passed"), "{text}");
    }

    let Some(host) = MachineFixture::new().await else { return };
    host.shell("ip address add 192.0.2.11/24 dev eth0").unwrap();

    let mut in_use = Vec::new();
    for _ in 0..STARTS {
        run_cluster(&host.neighbor(), &host.neighbor()).await;

        let heap = HEAP.stats();
        in_use.push(heap.bytes_allocated - heap.bytes_deallocated);
    }
    eprintln!("bytes in use after each stop: {in_use:?}");

    // A table that is built at its first use adds to one start, and a leak to every one.
    let growth = in_use.windows(2).map(|pair| pair[1].saturating_sub(pair[0]));
    assert!(growth.min() < Some(MAX_BYTES_PER_START));
}
