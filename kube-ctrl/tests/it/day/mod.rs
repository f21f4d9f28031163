//! Simulates a day in a busy cluster: the real controllers and API server with simulated nodes, on one thread
//! with paused tokio time.

mod control_plane;
mod nodes;
mod outcome;
mod simulation;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use kube_ctrl::Clock;
use tokio::time::{Instant, sleep_until};

use control_plane::ControlPlane;
use outcome::SimulationOutcome;
use simulation::ClusterSimulation;

type SimulationError = Box<dyn std::error::Error + Send + Sync>;

const HOUR: Duration = Duration::from_secs(3600);
/// The time allowed for convergence after the last change. Work that is stuck on an unreachable node finishes
/// when the node returns.
const SETTLE_TIME: Duration = Duration::from_secs(900);

/// The duration of a simulation and the size of its cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SimulationSize {
    /// The number of simulated hours. The last hour has no rollouts or disruptions.
    pub(crate) hours: u32,
    /// The number of Deployments, each with one to three replicas.
    pub(crate) deployments: usize,
    /// The number of StatefulSets, each with one or two replicas.
    pub(crate) stateful_sets: usize,
    /// The number of CronJobs, each scheduled every six hours.
    pub(crate) cron_jobs: usize,
    /// The number of nodes. At most one at a time is unreachable or being drained.
    pub(crate) nodes: u16,
}

/// Runs one simulation, including a final idle hour, and verifies its outcome.
pub(crate) fn simulate_day(seed: u64, size: &SimulationSize) -> Result<SimulationOutcome, SimulationError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build()?;
    runtime.block_on(simulate(seed, *size))
}

async fn simulate(seed: u64, size: SimulationSize) -> Result<SimulationOutcome, SimulationError> {
    let begin = Instant::now();
    let clock = Clock::anchored("2026-01-01T00:00:00Z".parse()?);
    let control_plane = ControlPlane::start(clock, seed).await?;
    let day = Arc::new(ClusterSimulation::start(control_plane, size, seed).await?);
    day.create_workloads().await?;
    for hour in 0..size.hours - 1 {
        day.run_hour(hour).await?;
        sleep_until(begin + HOUR * (hour + 1)).await;
    }
    // Wait until 30 s after the latest time at which a CronJob can be due.
    sleep_until(begin + HOUR * size.hours + Duration::from_secs(30)).await;
    day.suspend_cron_jobs().await?;
    tokio::time::sleep(SETTLE_TIME).await;
    outcome::verify(&day).await
}
