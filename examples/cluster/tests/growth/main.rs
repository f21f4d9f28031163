//! Weeks of crash loops, CronJobs, rollouts and node restarts, after which nothing may have grown.
//!
//! This is a binary of its own because it counts the live bytes of the whole process: the tables of the kubelets, the controllers, the
//! scheduler, the API server and the store. `--nocapture` prints every sample.
#![expect(clippy::unwrap_used, reason = "tests report by panicking")]
#![expect(clippy::print_stderr, reason = "the samples show when a growth began")]

mod machine;
mod sample;
mod workload;

use std::time::Duration;

use kube_cluster::TestCluster;
use tokio::time::{Instant, sleep_until, timeout};

use machine::Machine;
use sample::Sample;

const MINUTE: Duration = Duration::from_secs(60);
/// One round of everything that happens; the period of the CronJobs too.
const CYCLE: Duration = Duration::from_secs(2 * 3600);
const CYCLES_A_DAY: u32 = 12;

/// Tests that ran side by side would count each other's memory.
static ALONE: parking_lot::Mutex<()> = parking_lot::Mutex::new(());

#[test]
fn nothing_grows_in_a_day() {
    let _alone = ALONE.lock();
    // Bounded caches, such as those of the event recorders, are still filling up.
    sample::assert_no_growth(&simulate(1), 100 << 10);
}

#[test]
#[ignore = "takes 40 minutes in a debug build"]
fn nothing_grows_in_a_month() {
    let _alone = ALONE.lock();
    sample::assert_no_growth(&simulate(30), 24 << 10);
}

/// Returns a sample from the end of each cycle.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn simulate(days: u32) -> Vec<Sample> {
    let (cluster, cycles) = (start().await, days * CYCLES_A_DAY);
    let mut machines = [Machine::boot(&cluster, 1).await, Machine::boot(&cluster, 2).await];
    workload::install(&cluster).await;
    let (start, mut samples) = (Instant::now(), Vec::with_capacity(cycles as usize));
    for number in 0..cycles {
        timeout(CYCLE, cycle(&cluster, &mut machines, number)).await.expect("the cycle ends in time");
        // Samples are taken between two runs of the CronJobs.
        sleep_until(start + CYCLE * (number + 1) - 5 * MINUTE).await;
        samples.push(Sample::take(&cluster, &machines).await);
        eprintln!("cycle {number}: {:?}", samples.last().unwrap());
    }
    workload::assert_active(&cluster, CYCLE * cycles).await;
    cluster.stop().await.unwrap();
    samples
}

async fn start() -> TestCluster {
    let api = |config: &mut kube_api::Config| {
        // The watch cache's history is bounded, but would take weeks to fill for a kind that changes rarely.
        (config.watch_ring_bytes, config.bookmark_interval) = (4 << 10, 3 * MINUTE);
    };
    let controllers = |config: &mut kube_ctrl::Config| {
        // Default heartbeats would take most of the test's time.
        (config.node_monitor_period, config.node_monitor_grace) = (5 * MINUTE, 25 * MINUTE);
    };
    let builder = TestCluster::builder().nodes(0);
    builder.with(|cluster| cluster.controller_config(controllers).api_config(api)).start().await.unwrap()
}

async fn cycle(cluster: &TestCluster, [stable, failing]: &mut [Machine; 2], number: u32) {
    workload::roll_out(cluster, number).await;
    workload::create_and_delete_namespace(cluster, number).await;
    // One kubelet runs throughout, since a restart would hide what it leaks. The other is down long enough to lose its pods.
    failing.power_cycle(cluster, 45 * MINUTE).await;
    for machine in [stable, failing] {
        machine.remove_image(&workload::image(number.wrapping_sub(2))).await;
    }
}
