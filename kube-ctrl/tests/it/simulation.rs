//! Short runs of the cluster simulation; `sim ctrl` runs longer ones.

use super::day::{SimulationSize, simulate_day};
use test_support::sweep_size;

#[test]
fn simulated_busy_cluster_converges() {
    let sample = SimulationSize { hours: 5, deployments: 6, stateful_sets: 2, cron_jobs: 1, nodes: 3 };
    let full = SimulationSize { hours: 5, deployments: 40, stateful_sets: 10, cron_jobs: 20, nodes: 8 };

    let outcome = simulate_day(7, &sweep_size(sample, full)).unwrap();
    assert!(outcome.evictions.0 > 0, "{outcome}");
}

#[test]
fn simulation_is_deterministic_per_seed() {
    let deployments = sweep_size(3, 8);
    let size = SimulationSize { hours: 2, deployments, stateful_sets: 3, cron_jobs: 4, nodes: 3 };

    assert_eq!(simulate_day(3, &size).unwrap(), simulate_day(3, &size).unwrap());
}
