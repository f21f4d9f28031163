//! How many replicas measurements ask for.

use super::AutoscalingConfig;
use super::metrics::Sample;
use super::quantity::milli;
use crate::pods::{self, Container, Pod};
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How far usage may be off before anything changes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Tolerance {
    pub(super) up: f64,
    pub(super) down: f64,
}

impl Tolerance {
    fn allows(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

/// What each pod should use.
#[derive(Clone, Debug)]
pub(super) enum Goal {
    /// So much, in thousandths.
    Average(i64),
    /// So many hundredths of what it requests.
    Utilization(i32, BTreeMap<String, i64>),
}

/// What pods use compared with what they should.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Usage {
    pub(super) ratio: f64,
    pub(super) utilization: Option<i32>,
    pub(super) average: i64,
}

impl Goal {
    fn usage(&self, values: &BTreeMap<&str, i64>) -> Result<Usage, String> {
        let count = i64::try_from(values.len()).unwrap_or(i64::MAX).max(1);
        let sum = |values: &BTreeMap<&str, i64>| {
            values.values().fold(0_i64, |sum, value| sum.saturating_add(*value))
        };
        match self {
            Self::Average(goal) => {
                let average = sum(values) / count;
                Ok(Usage { ratio: average as f64 / *goal as f64, utilization: None, average })
            }
            Self::Utilization(goal, requests) => {
                let requested = values
                    .keys()
                    .filter_map(|pod| requests.get(*pod))
                    .fold(0_i64, |sum, value| sum.saturating_add(*value));
                if requested == 0 {
                    return Err("no metrics returned matched known pods".into());
                }
                let percent = i32::try_from(sum(values).saturating_mul(100) / requested).unwrap_or(i32::MAX);
                let ratio = f64::from(percent) / f64::from(*goal);
                Ok(Usage { ratio, utilization: Some(percent), average: sum(values) / count })
            }
        }
    }

    /// What a pod that nobody has measured is taken to use, where the others use too little: enough for it not to speak for fewer.
    fn guess(&self, pod: &str) -> i64 {
        match self {
            Self::Average(goal) => *goal,
            Self::Utilization(goal, requests) => {
                requests.get(pod).copied().unwrap_or(0).saturating_mul(i64::from((*goal).max(100))) / 100
            }
        }
    }
}

/// Pods by what their measurements are worth.
#[derive(Debug, Default)]
struct Groups<'a> {
    ready: BTreeMap<&'a str, i64>,
    unready: Vec<&'a str>,
    missing: Vec<&'a str>,
}

fn group<'a>(
    pods: &'a [Arc<Pod>],
    samples: &BTreeMap<String, Sample>,
    of_cpu: Option<&AutoscalingConfig>,
    now: Timestamp,
) -> Groups<'a> {
    let mut groups = Groups::default();
    for pod in pods.iter().filter(|pod| !pods::is_terminating(pod) && pods::phase(pod) != "Failed") {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        match samples.get(name) {
            _ if pods::phase(pod) == "Pending" => groups.unready.push(name),
            None => groups.missing.push(name),
            Some(sample) if of_cpu.is_some_and(|config| is_starting(pod, *sample, config, now)) => {
                groups.unready.push(name)
            }
            Some(sample) => drop(groups.ready.insert(name, sample.value)),
        }
    }
    groups
}

fn is_starting(pod: &Pod, sample: Sample, config: &AutoscalingConfig, now: Timestamp) -> bool {
    let start = pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0);
    let (Some(start), Some(ready)) = (start, pods::condition(pod, "Ready")) else { return true };
    let changed = ready.last_transition_time.as_ref().map_or(start, |time| time.0);
    let is_unready = ready.status == "False";
    let age = |at: Timestamp| at.duration_since(start).try_into().unwrap_or(Duration::ZERO);
    if age(now) < config.cpu_initialization_period {
        return is_unready || sample.at.duration_since(changed) < sample.window;
    }
    is_unready && age(changed) < config.initial_readiness_delay
}

fn whole(replicas: f64) -> i32 {
    replicas.ceil().clamp(0.0, f64::from(i32::MAX)) as i32
}

/// The replicas that measurements of pods ask for, and what the pods use. `of_cpu`: it is processor time, and this says
/// which pods are still starting.
pub(super) fn of_pods(
    pods: &[Arc<Pod>],
    samples: &BTreeMap<String, Sample>,
    (goal, of_cpu): (&Goal, Option<&AutoscalingConfig>),
    (current, tolerance): (i32, Tolerance),
    now: Timestamp,
) -> Result<(i32, Usage), String> {
    if pods.is_empty() {
        return Err("no pods returned by selector while calculating replica count".into());
    }
    let Groups { ready, unready, missing } = group(pods, samples, of_cpu, now);
    if ready.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)".into());
    }
    let usage = goal.usage(&ready)?;
    let grows = usage.ratio > 1.0;
    if missing.is_empty() && (!grows || unready.is_empty()) {
        let replicas =
            if tolerance.allows(usage.ratio) { current } else { whole(usage.ratio * ready.len() as f64) };
        return Ok((replicas, usage));
    }
    let mut guessed = ready.clone();
    guessed.extend(missing.iter().map(|pod| (*pod, if grows { 0 } else { goal.guess(pod) })));
    guessed.extend(unready.iter().filter(|_| grows).map(|pod| (*pod, 0)));
    let ratio = goal.usage(&guessed)?.ratio;
    let replicas = whole(ratio * guessed.len() as f64);
    // What is only guessed must not turn the direction around.
    let turned =
        (grows && (ratio < 1.0 || replicas < current)) || (!grows && (ratio > 1.0 || replicas > current));
    Ok((if turned || tolerance.allows(ratio) { current } else { replicas }, usage))
}

/// The replicas that one value asks for, where so much is the goal for all together.
pub(super) fn of_total(pods: &[Arc<Pod>], value: i64, goal: i64, current: i32, tolerance: Tolerance) -> i32 {
    let ratio = value as f64 / goal as f64;
    let ready = pods.iter().filter(|pod| pods::phase(pod) == "Running" && pods::is_ready(pod)).count();
    match current {
        0 => whole(ratio),
        _ if tolerance.allows(ratio) => current,
        _ => whole(ratio * ready as f64),
    }
}

/// The replicas that one value asks for, where so much is the goal for each.
pub(super) fn of_share(value: i64, goal: i64, actual: i32, tolerance: Tolerance) -> i32 {
    let ratio = value as f64 / (goal as f64 * f64::from(actual));
    if tolerance.allows(ratio) { actual } else { whole(value as f64 / goal as f64) }
}

/// What each pod requests of a resource, or one of its containers.
pub(super) fn requests(
    pods: &[Arc<Pod>],
    resource: &str,
    container: Option<&str>,
) -> Result<BTreeMap<String, i64>, String> {
    let of = |pod: &Arc<Pod>| {
        let name = pod.metadata.name.clone().unwrap_or_default();
        Ok((name.clone(), request(pod, &name, resource, container)?))
    };
    pods.iter().map(of).collect()
}

fn request(pod: &Pod, name: &str, resource: &str, container: Option<&str>) -> Result<i64, String> {
    let Some(spec) = &pod.spec else { return Ok(0) };
    let whole = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    if let Some(whole) = whole.filter(|requests| container.is_none() && !requests.is_empty()) {
        let missing = || format!("missing pod-level request for {resource} in Pod {name}");
        return whole.get(resource).and_then(milli).ok_or_else(missing);
    }
    let sidecars =
        spec.init_containers.iter().flatten().filter(|init| init.restart_policy.as_deref() == Some("Always"));
    let all = spec.containers.iter().chain(sidecars);
    let wanted: Vec<&Container> =
        all.filter(|known| container.is_none_or(|name| name == known.name)).collect();
    if let Some(container) = container.filter(|_| wanted.is_empty()) {
        return Err(format!("container {container} not found in Pod {name}"));
    }
    let one = |known: &&Container| {
        let requests = known.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let missing = || format!("missing request for {resource} in container {} of Pod {name}", known.name);
        requests.and_then(|requests| requests.get(resource)).and_then(milli).ok_or_else(missing)
    };
    wanted.iter().map(one).sum()
}
