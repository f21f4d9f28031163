//! Creates the Deployments at fixed rates, and checks upstream's SLOs at each.

use std::num::NonZeroUsize;
use std::rc::Rc;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::harness::ScaleHarness;
use super::load::{self, LoadTestDeployment};
use crate::measurement::p99;
use crate::{Failure, Measurement, progress};

const CALL_SLO_SECONDS: f64 = 1.0;
const POD_START_SLO_SECONDS: f64 = 5.0;
/// Creation pauses at a backlog of this many seconds' pods, so that a rate that is too high fails its step only.
const MAX_BACKLOG_SECONDS: usize = 10;
const PODS_PER_REPORT: usize = 1_000;

struct Step {
    /// Pods per second.
    rate: usize,
    apps: Vec<LoadTestDeployment>,
}

#[derive(Clone, Copy)]
struct StepResult {
    call_p99_ms: f64,
    pod_start_p99_ms: f64,
    /// The seconds by which the last pod started after the step's planned end. A pod's latency counts from its
    /// creation, so only this shows controllers that create pods too slowly.
    overrun: f64,
}

impl StepResult {
    fn meets_slos(self) -> bool {
        self.call_p99_ms <= CALL_SLO_SECONDS * 1e3
            && self.pod_start_p99_ms <= POD_START_SLO_SECONDS * 1e3
            && self.overrun <= POD_START_SLO_SECONDS
    }
}

pub(super) async fn run(harness: &mut ScaleHarness) -> Result<(), Failure> {
    let mut highest = 0;
    for step in plan(load::apps(harness.size), &harness.options.rate) {
        let rate = step.rate;
        let result = measure(harness, step).await?;
        let held = result.meets_slos();

        harness.record(&format!("rate-{rate}-call-p99-ms"), result.call_p99_ms);
        harness.record(&format!("rate-{rate}-pod-start-p99-ms"), result.pod_start_p99_ms);
        harness.record(&format!("rate-{rate}-overrun-s"), result.overrun);
        harness.record_measurement(Measurement::rate(format!("rate-{rate}-slos-held"), held.into()));

        if held {
            highest = highest.max(rate);
        }
    }

    harness.record_measurement(Measurement::rate("highest-rate-within-slos", highest as f64));
    Ok(())
}

/// Divides the Deployments so that each rate lasts about equally long. A rate that gets none is left out.
fn plan(apps: Vec<LoadTestDeployment>, rates: &[NonZeroUsize]) -> Vec<Step> {
    let pods: usize = apps.iter().map(|app| app.replicas).sum();
    let sum_of_rates: usize = rates.iter().map(|rate| rate.get()).sum();
    let mut steps = Vec::from_iter(rates.iter().map(|rate| Step { rate: rate.get(), apps: Vec::new() }));

    let mut apps = apps.into_iter();
    let mut assigned = 0;
    let mut end = 0;
    for step in &mut steps {
        end += (pods * step.rate).div_ceil(sum_of_rates);
        while assigned < end
            && let Some(app) = apps.next()
        {
            assigned += app.replicas;
            step.apps.push(app);
        }
    }

    steps.retain(|step| !step.apps.is_empty());
    steps
}

async fn measure(harness: &mut ScaleHarness, step: Step) -> Result<StepResult, Failure> {
    let stats = Rc::clone(&harness.admin.stats);
    let first_call = stats.request_latencies.borrow().len();
    let first_pod = stats.pod_startup_latencies.borrow().len();

    let overrun = create(harness, step).await?;

    let calls = stats.request_latencies.borrow()[first_call..].to_vec();
    let pod_starts = stats.pod_startup_latencies.borrow()[first_pod..].to_vec();
    Ok(StepResult {
        call_p99_ms: p99(calls).unwrap_or(f64::NAN),
        pod_start_p99_ms: p99(pod_starts).unwrap_or(f64::NAN),
        overrun,
    })
}

/// Submits each Deployment when it is due, waits for all pods, and returns the overrun.
async fn create(harness: &mut ScaleHarness, Step { rate, apps }: Step) -> Result<f64, Failure> {
    let started = Instant::now();
    let lateness = |pods: usize| started.elapsed().as_secs_f64() - pods as f64 / rate as f64;
    let before = harness.observed.borrow().done("first");

    let mut requests = JoinSet::new();
    let mut requested = 0;
    for app in apps {
        let required = (before + requested).saturating_sub(rate * MAX_BACKLOG_SECONDS);
        harness.wait_until("the next Deployment's turn", |_| lateness(requested) >= 0.0).await?;
        harness.wait_until("pods to start", |state| state.done("first") >= required).await?;

        requested += app.replicas;
        if requested % PODS_PER_REPORT < app.replicas {
            progress::report(format!("{requested} pods requested at {rate} per second"));
        }

        // Waiting for the responses would make the rate depend on their latency.
        let admin = Rc::clone(&harness.admin);
        requests.spawn_local(async move { app.create(&admin).await });
    }

    requests.join_all().await;
    harness.wait_until("pods to start", |state| state.done("first") == before + requested).await?;
    Ok(lateness(requested).max(0.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_steps_share_all_pods_in_proportion() {
        let rates = [50, 100, 350].map(|rate| NonZeroUsize::new(rate).unwrap());
        let steps = plan(load::apps(1000), &rates);

        let pods = steps.iter().map(|step| step.apps.iter().map(|app| app.replicas).sum::<usize>());
        assert_eq!(Vec::from_iter(pods), [2_900, 5_800, 20_300]);
    }

    #[test]
    fn rate_step_fails_on_either_slo_or_overrun() {
        let limit = StepResult { call_p99_ms: 1000.0, pod_start_p99_ms: 5000.0, overrun: 5.0 };
        assert!(limit.meets_slos());
        assert!(!StepResult { call_p99_ms: 1001.0, ..limit }.meets_slos());
        assert!(!StepResult { pod_start_p99_ms: 5001.0, ..limit }.meets_slos());
        assert!(!StepResult { overrun: 5.1, ..limit }.meets_slos());
    }
}
