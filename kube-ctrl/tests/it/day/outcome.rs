//! Verifies the cluster's final state after a simulated day.

use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use kube::ResourceExt;
use kube::api::ListParams;
use tokio::time::sleep;

use super::control_plane::WriteCounts;
use super::simulation::ClusterSimulation;
use super::{HOUR, SimulationError, workloads};

/// The outcome of a successful simulation.
#[derive(Debug)]
pub(crate) struct SimulationOutcome {
    /// The replica count and image of each workload, and the last schedule time of each CronJob.
    pub(super) state: BTreeMap<String, String>,
    pub(super) pods: usize,
    /// The numbers of allowed and denied evictions.
    pub(crate) evictions: (u32, u32),
    pub(super) write_counts: WriteCounts,
}

impl PartialEq for SimulationOutcome {
    /// Compares the final state only, ignoring the eviction and write counts, which include retries.
    fn eq(&self, other: &Self) -> bool {
        (&self.state, self.pods) == (&other.state, other.pods)
    }
}

impl fmt::Display for SimulationOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (request, count) in &self.write_counts {
            writeln!(f, "{count:>8} {request}")?;
        }
        let (allowed, refused) = self.evictions;
        let writes: u64 = self.write_counts.values().sum();
        writeln!(f, "{} pods, {writes} writes, {allowed} evictions, {refused} refused", self.pods)
    }
}

/// Checks that the cluster has exactly the expected workloads, and that the controllers then stop writing.
pub(super) async fn verify(day: &ClusterSimulation) -> Result<SimulationOutcome, SimulationError> {
    let mut state = BTreeMap::new();
    let mut errors = std::mem::take(&mut day.expected.lock().violations);
    let mut check = |name: String, found: String, expected: String| {
        if found != expected {
            errors.push(format!("{name}: {found} instead of {expected}"));
        }
        state.insert(name, found);
    };
    for (name, found) in observed_workloads(day).await? {
        let expected =
            day.expected.lock().workloads.get(&name).map_or_else(String::new, |(replicas, version)| {
                describe_workload(*replicas as i32, *version)
            });
        check(name, found, expected);
    }
    for cron in day.api::<CronJob>().list(&ListParams::default()).await? {
        let name = cron.name_any();
        let last = cron.status.and_then(|status| status.last_schedule_time);
        let found = last.map_or_else(|| "never".to_owned(), |last| last.0.strftime("%d %H:%M").to_string());
        let expected = last_run(day, &name);
        check(name, found, expected);
    }
    let expected_pods: usize = day.expected.lock().workloads.values().map(|(replicas, _)| replicas).sum();
    let pods = day.api::<Pod>().list(&ListParams::default()).await?.items;
    let running = pods
        .iter()
        .filter(|pod| pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()) != Some("Never"))
        .count();
    if running != expected_pods {
        errors.push(format!("{running} pods instead of {expected_pods}"));
    }
    let write_counts = day.control_plane.write_counts();
    errors.extend(idle_writes(day, &write_counts).await);
    let evictions = day.expected.lock().evictions;
    if errors.is_empty() {
        Ok(SimulationOutcome { state, pods: pods.len(), evictions, write_counts })
    } else {
        Err(errors.join("\n").into())
    }
}

/// Sleeps for an idle hour and describes any controller writes during it.
async fn idle_writes(day: &ClusterSimulation, before: &WriteCounts) -> Vec<String> {
    sleep(HOUR).await;
    let after = day.control_plane.write_counts();
    let more = after.iter().filter(|(request, count)| before.get(*request) != Some(count));
    more.map(|(request, count)| {
        format!("in a quiet hour: {request}, {} times", count - before.get(request).unwrap_or(&0))
    })
    .collect()
}

fn describe_workload(replicas: i32, version: u32) -> String {
    format!("{replicas} of {}", workloads::image(version))
}

/// Describes each workload's replica count and image. The description matches the expected one only if all
/// replicas are updated and available.
async fn observed_workloads(day: &ClusterSimulation) -> Result<Vec<(String, String)>, SimulationError> {
    let params = ListParams::default();
    let mut found = Vec::new();
    for deployment in day.api::<Deployment>().list(&params).await? {
        let name = deployment.name_any();
        let generation = deployment.metadata.generation;
        let (Some(spec), Some(status)) = (deployment.spec.given(), deployment.status) else { continue };
        let counts = [status.replicas, status.updated_replicas, status.available_replicas];
        found
            .push((name, describe_rollout(counts, status.observed_generation == generation, &spec.template)));
    }
    for set in day.api::<StatefulSet>().list(&params).await? {
        let name = set.name_any();
        let generation = set.metadata.generation;
        let (Some(spec), Some(status)) = (set.spec.given(), set.status) else { continue };
        let counts = [Some(status.replicas), status.updated_replicas, status.available_replicas];
        found
            .push((name, describe_rollout(counts, status.observed_generation == generation, &spec.template)));
    }
    Ok(found)
}

fn describe_rollout(counts: [Option<i32>; 3], is_observed: bool, template: &PodTemplateSpec) -> String {
    let image =
        template.spec.as_ref().and_then(|spec| spec.containers.first()?.image.clone()).unwrap_or_default();
    match counts {
        [Some(all), updated, available] if is_observed && updated == Some(all) && available == Some(all) => {
            format!("{all} of {image}")
        }
        counts => format!("{counts:?} of {image}"),
    }
}

/// Returns the day, hour and minute at which a CronJob was last due.
fn last_run(day: &ClusterSimulation, name: &str) -> String {
    let Some((hour, minute)) = day.expected.lock().first_runs.get(name).copied() else {
        return String::new();
    };
    let last = (hour..day.hours()).step_by(6).next_back();
    last.map_or_else(|| "never".to_owned(), |hour| format!("01 {hour:02}:{minute:02}"))
}
