//! A leak test: simulates weeks of crash loops, CronJobs, rollouts and node restarts, and asserts that
//! resource usage does not grow.
//!
//! This is a separate test binary because it measures the heap of the whole process: the kubelets,
//! controllers, scheduler, API server and store. `--nocapture` prints every sample.
#![expect(clippy::unwrap_used, reason = "tests report by panicking")]
#![expect(clippy::print_stderr, reason = "the samples show when a growth began")]

mod machine;
mod sample;
mod workload;

use std::time::Duration;

use kube_cluster::TestCluster;
use tokio::time::{Instant, sleep_until, timeout};

use machine::SimulatedMachine;
use sample::UsageSample;

const MINUTE: Duration = Duration::from_secs(60);
/// The length of one workload cycle, which is also the period of the CronJobs.
const CYCLE: Duration = Duration::from_secs(2 * 3600);
const CYCLES_PER_DAY: u32 = 12;

/// Serializes the tests, which would otherwise measure each other's allocations.
static SERIAL_LOCK: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

#[test]
#[ignore = "takes minutes in a debug build"]
fn no_resource_leak_in_simulated_day() {
    let _guard = SERIAL_LOCK.lock();
    // The tolerance is higher because bounded caches, such as those of the event recorders, are still filling up.
    sample::assert_no_growth(&simulate(1), 100 << 10);
}

#[test]
#[ignore = "takes 40 minutes in a debug build"]
fn no_resource_leak_in_simulated_month() {
    let _guard = SERIAL_LOCK.lock();
    sample::assert_no_growth(&simulate(30), 24 << 10);
}

/// Runs the simulation, and returns one sample from the end of each cycle.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn simulate(days: u32) -> Vec<UsageSample> {
    let cluster = start_cluster().await;
    let cycles = days * CYCLES_PER_DAY;
    let mut machines = [SimulatedMachine::boot(&cluster, 1).await, SimulatedMachine::boot(&cluster, 2).await];
    workload::install(&cluster).await;
    let start = Instant::now();
    let mut samples = Vec::with_capacity(cycles as usize);
    for number in 0..cycles {
        timeout(CYCLE, run_cycle(&cluster, &mut machines, number)).await.expect("the cycle ends in time");
        // Samples are taken between two CronJob runs.
        sleep_until(start + CYCLE * (number + 1) - 5 * MINUTE).await;
        samples.push(UsageSample::take(&cluster, &machines).await);
        eprintln!("cycle {number}: {:?}", samples.last().unwrap());
    }
    workload::assert_active(&cluster, CYCLE * cycles).await;
    cluster.stop().await.unwrap();
    samples
}

async fn start_cluster() -> TestCluster {
    let api = |config: &mut kube_api::Config| {
        // Shrinks the watch cache history, which is bounded but would take weeks to fill for a resource that
        // rarely changes.
        config.watch_ring_bytes = 4 << 10;
        config.bookmark_interval = 3 * MINUTE;
    };
    let controllers = |config: &mut kube_ctrl::Config| {
        // The default heartbeat periods would dominate the test's run time.
        config.node_monitor_period = 5 * MINUTE;
        config.node_monitor_grace = 25 * MINUTE;
    };
    let builder = TestCluster::builder().nodes(0).history_limit(0);
    builder.with(|cluster| cluster.controller_config(controllers).api_config(api)).start().await.unwrap()
}

async fn run_cycle(cluster: &TestCluster, [stable, failing]: &mut [SimulatedMachine; 2], number: u32) {
    workload::roll_out(cluster, number).await;
    workload::create_and_delete_namespace(cluster, number).await;
    // One kubelet never restarts, because a restart would hide its leaks. The other is down long enough for
    // its pods to be evicted.
    failing.power_cycle(cluster, 45 * MINUTE).await;
    for machine in [stable, failing] {
        machine.remove_image(&workload::image(number.wrapping_sub(2))).await;
    }
}
